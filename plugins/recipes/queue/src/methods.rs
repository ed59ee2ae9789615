//! The methods that change a queue: each takes its arguments, checks them, and builds its reply.
//!
//! Not here: queries and hooks (`lib.rs`).

use quorate_guest::{
    Args, Failure, Json, Lifetime, Outcome, Owner, TreeError, agenda, budget, context, key, line,
    object, timers, tree,
};

use crate::{
    ADMIT_FUEL, AGENDA, BATCH_MAX, BATCH_MAX_BYTES, CHECK_FUEL, DEAD_LETTERS, DELAY_MAX_MS,
    DELIVERY_ENDS, FOLDERS, IN_FLIGHT, ITEM_MAX_BYTES, ITEMS, PRIORITY_MAX, PUTTERS, TAKERS,
    WAITING_MAX_BYTES, data_of, number, pack, stale, state::QueueState, text, too_many, unpack,
};

/// Adds items, or waits until the queue has room for them.
pub(crate) fn put(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let owner = owner(args)?;
    let wait = args.wait()?;
    let items = match args.json("items") {
        None => vec![item(args)?],
        Some(Json::List(list)) if (1..=BATCH_MAX).contains(&list.len()) => {
            // Several items may have more than the documented size, as they always could, as long
            // as the fuel lasts.
            if !budget::allows(CHECK_FUEL * list.len() as u64, 0) {
                return Err(too_large_together(list.iter().map(|item| data_of(item).len()).sum()));
            }
            let read = |item: Json| {
                let mut args = args.of(item)?;
                let item = self::item(&mut args)?;
                args.finish().map(|()| item)
            };
            list.into_iter().map(read).collect::<Result<Vec<_>, _>>()?
        }
        Some(_) => {
            return Err(Failure::bad_arguments(format!(
                "`items` is a list of 1 to {BATCH_MAX} items"
            )));
        }
    };

    let bytes: usize = items.iter().map(|item| data_of(item).len()).sum();
    if bytes > BATCH_MAX_BYTES {
        return Err(Failure::bad_arguments(format!(
            "items too large: {bytes} bytes together, limit {BATCH_MAX_BYTES}"
        )));
    }
    if items.len() as u64 > queue.max {
        return Err(too_many(items.len(), queue.max));
    }
    let is_oversized = items.len() > 1 && bytes > WAITING_MAX_BYTES;
    if is_oversized && !budget::allows(ADMIT_FUEL * items.len() as u64 + 4 * bytes as u64, 0) {
        return Err(too_large_together(bytes));
    }

    // A put can be repeated while it waits.
    let putters = [queue.folder(PUTTERS)];
    if let Some(old) = line::find(&putters[0], &owner) {
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    if queue.count(ITEMS)? + items.len() as u64 <= queue.max
        && line::head_name(&putters[0])?.is_none()
    {
        let reply = queue.admit(&items)?;
        queue.serve()?;
        return Ok(reply.into());
    }

    let deadline = wait.deadline(|| format!("the queue is full: limit {} items", queue.max))?;
    if bytes > WAITING_MAX_BYTES {
        return Err(Failure::would_block(format!(
            "the queue is full, and a put of {bytes} bytes cannot wait: limit {WAITING_MAX_BYTES}; try again later"
        )));
    }
    let name = line::join(&putters, &owner, &object([("items", items.into())]))?;
    Ok(line::park(&putters, &owner, &name, deadline))
}

/// Takes the arguments of one item of a put.
fn item(args: &mut Args) -> Result<Json, Failure> {
    let data = args.bounded("data", ITEM_MAX_BYTES)?;
    let data = args.need("data", data)?;
    let dedup = args.text("dedup")?;
    if let Some(dedup) = &dedup {
        key("dedup", dedup)?;
    }
    Ok(object([
        ("data", data),
        ("priority", args.number("priority", 0..=PRIORITY_MAX)?.unwrap_or(0).into()),
        ("delay-ms", args.number("delay-ms", 0..=DELAY_MAX_MS)?.into()),
        ("dedup", dedup.into()),
    ]))
}

/// Delivers the first ready items to the caller, or waits for one.
pub(crate) fn take(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let owner = owner(args)?;
    let wait = args.wait()?;
    let max = args.number("max", 1..=BATCH_MAX as u64)?.unwrap_or(1);
    let visibility = args.number("visibility-ms", 1..=DELAY_MAX_MS)?.unwrap_or(queue.visibility);
    let request = object([("max", max.into()), ("visibility-ms", visibility.into())]);
    let takers = [queue.folder(TAKERS)];
    if let Some(old) = line::find(&takers[0], &owner) {
        return line::take_over(&old, wait.deadline(|| "it waits already".into())?);
    }

    if line::head_name(&takers[0])?.is_none() {
        if let Some((taken, reply)) = queue.first_ready(&request)? {
            queue.start_delivery(&taken, owner.session, &request)?;
            return Ok(reply.into());
        }
    }

    let deadline = wait.deadline(|| "nothing is ready".into())?;
    let name = line::join(&takers, &owner, &request)?;
    Ok(line::park(&takers, &owner, &name, deadline))
}

/// Deletes items whose deliveries have succeeded.
pub(crate) fn ack(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let items = match args.json("items") {
        Some(Json::List(list)) if (1..=BATCH_MAX).contains(&list.len()) => list,
        Some(_) => {
            return Err(Failure::bad_arguments(format!(
                "`items` is a list of 1 to {BATCH_MAX} items"
            )));
        }
        None => {
            let id = args.key("id")?;
            let token = args.number("token", 0..=u64::MAX)?;
            vec![object([("id", id.into()), ("token", args.need("token", token)?.into())])]
        }
    };

    let mut acked = 0u64;
    let mut gone = Vec::new();
    for item in &items {
        let id = text(item, "id");
        let Some(delivery) = queue.delivery(id, number(item, "token"))? else {
            gone.push(Json::from(id));
            continue;
        };
        tree::delete(&queue.path(IN_FLIGHT, id), None)?;
        agenda::strike(&queue.folder(AGENDA), text(&delivery, "due"))?;
        let (body, _) = unpack(&tree::get(&queue.path(ITEMS, id))?.data)?;
        queue.forget(id, &body)?;
        acked += 1;
    }

    if acked == 0 {
        return Err(stale());
    }
    queue.serve()?;
    let stale = (!gone.is_empty()).then_some(gone);
    Ok(object([("acked", acked.into()), ("stale", stale.into())]).into())
}

/// Ends a delivery without success. The item is retried later, or becomes a dead letter.
pub(crate) fn nack(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let (id, delivery) = queue.named_delivery(args)?;
    let delay = args.number("delay-ms", 0..=DELAY_MAX_MS)?;
    let reason = args.meta("reason")?.unwrap_or_else(|| "nack".into());
    let unused = args.flag("unused")?;

    tree::delete(&queue.path(IN_FLIGHT, &id), None)?;
    agenda::strike(&queue.folder(AGENDA), text(&delivery, "due"))?;
    let attempts = number(&delivery, "attempts").saturating_sub(u64::from(unused));
    let delay = delay.unwrap_or_else(|| if unused { 0 } else { queue.retry_delay(attempts) });
    let dead = queue.requeue(&id, attempts, delay, reason)?;
    queue.serve()?;
    Ok(object([("dead", dead.into())]).into())
}

/// Restarts a delivery's visibility timeout.
pub(crate) fn extend(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let (id, mut delivery) = queue.named_delivery(args)?;
    let due = args.number("visibility-ms", 1..=DELAY_MAX_MS)?.unwrap_or(queue.visibility);
    let due = context::now_ms() + due;

    agenda::strike(&queue.folder(AGENDA), text(&delivery, "due"))?;
    delivery.set("due", queue.schedule(DELIVERY_ENDS, &id, due)?);
    tree::set(&queue.path(IN_FLIGHT, &id), &delivery.encode(), None)?;
    Ok(object([("due-ms", due.into())]).into())
}

/// Changes the settings that are given, and returns all.
pub(crate) fn configure(
    queue: &QueueState,
    name: &str,
    args: &mut Args,
) -> Result<Outcome, Failure> {
    let mut settings = object([]);
    for (field, range, current) in [
        ("max", 1..=10_000_000, queue.max),
        ("visibility-ms", 1..=DELAY_MAX_MS, queue.visibility),
        ("attempts", 1..=1_000_000, queue.attempts),
        ("dead-max", 0..=10_000, queue.dead_max),
        ("retry-delay-ms", 0..=DELAY_MAX_MS, queue.retry_delay_first),
        ("retry-delay-max-ms", 0..=DELAY_MAX_MS, queue.retry_delay_max),
    ] {
        settings.set(field, args.number(field, range)?.unwrap_or(current));
    }

    tree::set(&queue.base, &settings.encode(), None)?;
    QueueState::find(name)?.serve()?;
    Ok(settings.into())
}

/// Makes a dead letter a ready item again.
pub(crate) fn revive(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let (id, stored) = queue.dead_letter(args)?;
    let (dead_letter, data) = unpack(&stored)?;
    tree::delete(&queue.path(DEAD_LETTERS, &id), None)?;
    let known = object([("priority", dead_letter.get("priority").clone())]);
    tree::create(&queue.path(ITEMS, &id), &pack(&known, data), Lifetime::Persistent)?;
    queue.make_ready(&id, number(&known, "priority"), 0)?;
    queue.serve()?;
    Ok(object([]).into())
}

/// Deletes a dead letter.
pub(crate) fn drop_dead_letter(queue: &QueueState, args: &mut Args) -> Result<Outcome, Failure> {
    let (id, _) = queue.dead_letter(args)?;
    tree::delete(&queue.path(DEAD_LETTERS, &id), None)?;
    Ok(object([]).into())
}

/// Deletes a queue that is empty.
pub(crate) fn delete(queue: &QueueState, name: &str) -> Result<Outcome, Failure> {
    for folder in FOLDERS {
        match tree::delete(&queue.folder(folder), None) {
            Err(TreeError::NotEmpty) => {
                return Err(Failure::conflict(format!(
                    "the queue `{name}` is in use: it has items, dead letters or waiting clients; \
                     `purge` removes the items"
                )));
            }
            other => other?,
        }
    }

    tree::delete(&queue.base, None)?;
    timers::cancel(&queue.folder(AGENDA));
    Ok(object([]).into())
}

/// Returns the caller's holder id. Without one, it gets an id for this call, which can't be
/// repeated then.
fn owner(args: &mut Args) -> Result<Owner, Failure> {
    let holder = args.text("holder")?.unwrap_or_else(|| format!("call-{}", context::zxid()));
    Owner::new(context::session()?, &holder)
}

fn too_large_together(bytes: usize) -> Failure {
    Failure::limit(format!(
        "items too large: {bytes} bytes together, limit {WAITING_MAX_BYTES}; put fewer at a time"
    ))
}
