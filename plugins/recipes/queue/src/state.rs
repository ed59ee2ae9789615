//! One queue in the tree: its settings, and the moves of its items between its folders.
//!
//! Not here: the arguments of the methods (`methods.rs`), and the hooks (`lib.rs`).

use quorate_guest::{
    Args, Child, Failure, Json, Lifetime, SessionId, agenda, budget, calls, context, events, key,
    line, object, timers, tree,
};

use crate::{
    ADMIT_FUEL, AGENDA, BATCH_MAX_BYTES, DATA_FUEL, DEAD_LETTERS, DEDUP_KEYS, DELAY_ENDS,
    DELIVERY_ENDS, FRESH_FUEL, IN_FLIGHT, ITEM_FUEL, ITEM_WRITES, ITEMS, OPAQUE, PRIORITY_MAX,
    PUTTERS, READY, SESSION_ENDED, TAKERS, WAITING_BYTE_FUEL, data_of, number, pack, stale, text,
    too_many, unpack,
};

/// A queue and its settings.
pub(crate) struct QueueState {
    pub(crate) base: String,
    pub(crate) max: u64,
    pub(crate) visibility: u64,
    pub(crate) attempts: u64,
    pub(crate) dead_max: u64,
    /// The delay after an item's first failure, and the longest one, in ms.
    pub(crate) retry_delay_first: u64,
    pub(crate) retry_delay_max: u64,
}

impl QueueState {
    pub(crate) fn find(name: &str) -> Result<QueueState, Failure> {
        let base = format!("q/{name}");
        let none = || {
            Failure::not_found(format!(
                "there is no queue `{name}`; `put`, `take` or `configure` makes it"
            ))
        };

        let settings = Json::stored(&tree::find(&base)?.ok_or_else(none)?.data)?;
        let or = |field, default| settings.get(field).as_u64().unwrap_or(default);
        Ok(QueueState {
            base,
            max: or("max", 100_000),
            visibility: or("visibility-ms", 30_000),
            attempts: or("attempts", 5),
            dead_max: or("dead-max", 1000),
            retry_delay_first: or("retry-delay-ms", 0),
            retry_delay_max: or("retry-delay-max-ms", 300_000),
        })
    }

    /// Returns the delay after this many failed attempts, in ms. It doubles with each one. Up to a
    /// quarter is added at random, so that items which have failed together don't return together.
    pub(crate) fn retry_delay(&self, attempts: u64) -> u64 {
        // The first delay is below 2^32, so this doesn't overflow.
        let delay = self.retry_delay_first << attempts.saturating_sub(1).min(30);
        let jitter = context::random() % (delay / 4 + 1);
        (delay + jitter).min(self.retry_delay_max)
    }

    /// Returns the number of dead letters that were dropped because of `dead-max`. It is the data
    /// of their folder.
    pub(crate) fn dead_dropped(&self) -> Result<u64, Failure> {
        let data = tree::get(&self.folder(DEAD_LETTERS))?.data;
        Ok(if data.is_empty() { 0 } else { Json::stored(&data)?.as_u64().unwrap_or(0) })
    }

    pub(crate) fn folder(&self, folder: &str) -> String {
        [&self.base, "/", folder].concat()
    }

    pub(crate) fn path(&self, folder: &str, name: &str) -> String {
        [&self.base, "/", folder, "/", name].concat()
    }

    pub(crate) fn count(&self, folder: &str) -> Result<u64, Failure> {
        Ok(tree::exists(&self.folder(folder))?.map_or(0, |stat| u64::from(stat.num_children)))
    }

    pub(crate) fn make_ready(&self, id: &str, priority: u64, attempts: u64) -> Result<(), Failure> {
        let name = format!("{:03}-{id}", PRIORITY_MAX.saturating_sub(priority));
        let data = Json::from(attempts).encode();
        tree::create(&self.path(READY, &name), &data, Lifetime::Persistent)?;
        Ok(())
    }

    /// Adds the end of a delay or of a visibility timeout to the agenda.
    pub(crate) fn schedule(&self, what: &str, id: &str, due: u64) -> Result<String, Failure> {
        agenda::add(
            &self.folder(AGENDA),
            due,
            id,
            &object([("what", what.into()), ("id", id.into())]).encode(),
        )
    }

    /// Returns the number for the next id that begins with `entry`. One log entry can add the items
    /// of several puts.
    fn next_number(&self, entry: &str) -> Result<u64, Failure> {
        let added = tree::children(&self.folder(ITEMS), Some(entry), 1000)?;
        let last = added.last().and_then(|id| id.strip_prefix(entry)?.parse::<u64>().ok());
        Ok(last.map_or(0, |last| last + 1))
    }

    /// Adds all items of a put. Returns their ids.
    pub(crate) fn admit(&self, items: &[Json]) -> Result<Json, Failure> {
        let mut ids = Vec::new();
        let mut duplicates = 0u64;
        let entry = format!("{:020}-", context::zxid());
        for (item, at) in items.iter().zip(self.next_number(&entry)?..) {
            let id = format!("{entry}{at:03}");
            let dedup = item.get("dedup").as_text().map(|dedup| self.path(DEDUP_KEYS, dedup));
            if let Some(known) = dedup.as_ref().map_or(Ok(None), |dedup| tree::find(dedup))? {
                ids.push(String::from_utf8_lossy(&known.data).into_owned().into());
                duplicates += 1;
                continue;
            }

            if let Some(dedup) = dedup {
                tree::create(&dedup, id.as_bytes(), Lifetime::Persistent)?;
            }

            let known = object(["priority", "dedup"].map(|field| (field, item.get(field).clone())));
            let body = pack(&known, data_of(item));
            tree::create(&self.path(ITEMS, &id), &body, Lifetime::Persistent)?;
            match number(item, "delay-ms") {
                0 => self.make_ready(&id, number(item, "priority"), 0)?,
                delay => drop(self.schedule(DELAY_ENDS, &id, context::now_ms() + delay)?),
            }
            ids.push(id.into());
        }

        Ok(object([("ids", ids.into()), ("duplicates", duplicates.into())]))
    }

    /// Returns the first items that are ready, as many as the request allows and fit into one
    /// answer and into the run's budget: their znodes in the folder of ready items, and the answer
    /// for the taker. Returns `None` if no item is ready, so that the taker has to wait for one.
    pub(crate) fn first_ready(
        &self,
        request: &Json,
    ) -> Result<Option<(Vec<Child>, Json)>, Failure> {
        let ready = tree::scan(&self.folder(READY), None, number(request, "max") as u32)?;
        let due = context::now_ms() + number(request, "visibility-ms");

        let mut taken = Vec::new();
        let mut items = Vec::new();
        let mut bytes = 0;
        for child in ready {
            // The items are moved into flight afterwards.
            let count = taken.len() as u32 + 1;
            if count > 1 && !budget::allows(DATA_FUEL + ITEM_FUEL * u64::from(count), 3 * count) {
                break;
            }

            let id = &child.name[4..];
            let stored = tree::get(&self.path(ITEMS, id))?.data;
            bytes += stored.len();
            if bytes > BATCH_MAX_BYTES && !items.is_empty() {
                break;
            }

            let (body, data) = unpack(&stored)?;
            items.push(object([
                ("id", id.into()),
                ("token", context::zxid().into()),
                ("data", Json::Raw(data.into())),
                ("priority", number(&body, "priority").into()),
                ("attempts", (Json::stored(&child.node.data)?.as_u64().unwrap_or(0) + 1).into()),
                ("due-ms", due.into()),
            ]));
            taken.push(child);
        }
        Ok((!taken.is_empty()).then(|| (taken, object([("items", items.into())]))))
    }

    /// Moves ready items into flight, for this session.
    pub(crate) fn start_delivery(
        &self,
        taken: &[Child],
        session: SessionId,
        request: &Json,
    ) -> Result<(), Failure> {
        for child in taken {
            let id = &child.name[4..];
            tree::delete(&self.path(READY, &child.name), None)?;
            let attempts = Json::stored(&child.node.data)?.as_u64().unwrap_or(0) + 1;
            let due = self.schedule(
                DELIVERY_ENDS,
                id,
                context::now_ms() + number(request, "visibility-ms"),
            )?;
            let delivery = object([("attempts", attempts.into()), ("due", due.into())]);
            tree::create(
                &self.path(IN_FLIGHT, id),
                &delivery.encode(),
                Lifetime::Ephemeral(session),
            )?;
        }
        Ok(())
    }

    /// Returns an item's delivery, if it belongs to the caller's session and has this token.
    pub(crate) fn delivery(&self, id: &str, token: u64) -> Result<Option<Json>, Failure> {
        key("id", id)?;
        let session = context::session()?;
        let found = tree::find(&self.path(IN_FLIGHT, id))?;
        let found = found
            .filter(|node| node.stat.czxid == token && node.stat.ephemeral_owner == Some(session));
        found.map(|node| Json::stored(&node.data)).transpose()
    }

    pub(crate) fn named_delivery(&self, args: &mut Args) -> Result<(String, Json), Failure> {
        let id = args.key("id")?;
        let token = args.number("token", 0..=u64::MAX)?;
        let delivery = self.delivery(&id, args.need("token", token)?)?;
        Ok((id, delivery.ok_or_else(stale)?))
    }

    /// Handles an entry of the agenda: the end of a delay, or of a visibility timeout.
    pub(crate) fn handle_due(&self, key: &str, due: &Json) -> Result<(), Failure> {
        let id = text(due, "id");
        if due.get("ended").as_bool() == Some(true) {
            return self.requeue(id, number(due, "attempts"), 0, SESSION_ENDED.into()).map(drop);
        }
        if text(due, "what") == DELAY_ENDS {
            let (body, _) = unpack(&tree::get(&self.path(ITEMS, id))?.data)?;
            return self.make_ready(id, number(&body, "priority"), number(due, "attempts"));
        }

        let Some(node) = tree::find(&self.path(IN_FLIGHT, id))? else { return Ok(()) };
        tree::delete(&self.path(IN_FLIGHT, id), None)?;
        if let Some(session) = node.stat.ephemeral_owner {
            let notice = object([
                ("lost", "queue".into()),
                ("key", key.into()),
                ("id", id.into()),
                ("token", node.stat.czxid.into()),
                ("reason", "its visibility timeout is over".into()),
            ]);
            events::notify(session, &notice);
        }

        let attempts = number(&Json::stored(&node.data)?, "attempts");
        self.requeue(id, attempts, 0, "its visibility timeout was over".into()).map(drop)
    }

    /// Makes an item ready again after this many attempts, at once or after a delay, or makes it a
    /// dead letter. Returns whether it is dead. The znode of its delivery and the delivery's entry
    /// in the agenda must have been deleted before.
    pub(crate) fn requeue(
        &self,
        id: &str,
        attempts: u64,
        delay: u64,
        why: Json,
    ) -> Result<bool, Failure> {
        if attempts < self.attempts && delay > 0 {
            let what = object([
                ("what", DELAY_ENDS.into()),
                ("id", id.into()),
                ("attempts", attempts.into()),
            ]);
            agenda::add(&self.folder(AGENDA), context::now_ms() + delay, id, &what.encode())?;
            return Ok(false);
        }

        let stored = tree::get(&self.path(ITEMS, id))?.data;
        let (body, data) = unpack(&stored)?;
        if attempts < self.attempts {
            self.make_ready(id, number(&body, "priority"), attempts)?;
            return Ok(false);
        }

        self.forget(id, &body)?;
        events::emit(
            self.base.split('/').nth(1).unwrap_or_default(),
            &object([("event", "dead".into()), ("id", id.into()), ("reason", why.clone())]),
        );
        if self.dead_max > 0 {
            let mut dead_letter = body;
            dead_letter.set("attempts", attempts);
            dead_letter.set("reason", why);
            tree::create(
                &self.path(DEAD_LETTERS, id),
                &pack(&dead_letter, data),
                Lifetime::Persistent,
            )?;
            if self.count(DEAD_LETTERS)? <= self.dead_max {
                return Ok(true);
            }
            let oldest = tree::children(&self.folder(DEAD_LETTERS), None, 1)?;
            oldest
                .iter()
                .try_for_each(|oldest| tree::delete(&self.path(DEAD_LETTERS, oldest), None))?;
        }

        tree::set(
            &self.folder(DEAD_LETTERS),
            &Json::from(self.dead_dropped()? + 1).encode(),
            None,
        )?;
        Ok(true)
    }

    /// Deletes the body and the dedup key of an item.
    pub(crate) fn forget(&self, id: &str, body: &Json) -> Result<(), Failure> {
        tree::delete(&self.path(ITEMS, id), None)?;
        match body.get("dedup").as_text() {
            Some(dedup) => Ok(tree::delete(&self.path(DEDUP_KEYS, dedup), None)?),
            None => Ok(()),
        }
    }

    pub(crate) fn dead_letter(&self, args: &mut Args) -> Result<(String, Vec<u8>), Failure> {
        let id = args.key("id")?;
        let none = || Failure::not_found(format!("there is no dead letter `{id}`"));
        let dead_letter = tree::find(&self.path(DEAD_LETTERS, &id))?.ok_or_else(none)?.data;
        Ok((id, dead_letter))
    }

    /// Gives ready items to waiting takers, and adds waiting puts while there is room. A timer
    /// continues if this is too much for one entry.
    pub(crate) fn serve(&self) -> Result<(), Failure> {
        // Takers are also served if putters have to wait for the timer, so that neither side holds
        // up the other.
        let putters_served = self.serve_putters()?;
        let takers_served = self.serve_takers()?;
        if !(putters_served && takers_served) {
            timers::set(&self.base, context::now_ms(), b"")?;
        }
        Ok(())
    }

    /// Adds waiting puts while there is room. Returns `false` if the run's budget has ended before
    /// that.
    fn serve_putters(&self) -> Result<bool, Failure> {
        let putters = [self.folder(PUTTERS)];
        while let Some(head) = line::head_znode(&putters[0])? {
            let size = head.node.data.len() as u64;
            let is_fresh = context::fuel_left() >= FRESH_FUEL;
            if !is_fresh && !budget::allows(ITEM_FUEL + WAITING_BYTE_FUEL * size, 1) {
                return Ok(false);
            }
            let putter = line::waiter_with(&head.name, &head.node.data, OPAQUE)?;
            let items = putter.request().get("items").as_list().unwrap_or_default();
            let count = items.len() as u64;

            // After a change of `max`, a put can have more items than the queue will ever have room
            // for.
            let never = count > self.max;
            if !never && self.count(ITEMS)? + count > self.max {
                break;
            }
            if !is_fresh && !budget::allows(ADMIT_FUEL * count + 4 * size, 1 + 3 * count as u32) {
                return Ok(false);
            }

            line::leave(&putter.name, &putters)?;
            if never {
                calls::complete(putter.call, Err(too_many(items.len(), self.max)));
            } else if line::find(&putters[0], &putter.owner)
                .is_some_and(|parked| parked.id == putter.call)
            {
                calls::complete(putter.call, Ok(self.admit(items)?));
            }
        }
        Ok(true)
    }

    /// Gives ready items to waiting takers. Returns `false` if the run's budget has ended before
    /// that.
    fn serve_takers(&self) -> Result<bool, Failure> {
        let takers = [self.folder(TAKERS)];
        while let Some(taker) = line::head(&takers[0])? {
            if !budget::allows(ITEM_FUEL + DATA_FUEL, ITEM_WRITES) {
                return Ok(self.count(READY)? == 0);
            }
            let Some((taken, reply)) = self.first_ready(taker.request())? else { break };

            line::leave(&taker.name, &takers)?;
            if calls::complete(taker.call, Ok(reply)) {
                self.start_delivery(&taken, taker.owner.session, taker.request())?;
            }
        }
        Ok(true)
    }
}
