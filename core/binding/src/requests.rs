//! Requests by name: recipes, administration and rare operations on znodes.
//!
//! Arguments are one JSON object. Times are in ms and their names end in `_ms`. Results are JSON:
//! ids, zxids and fencing tokens are text, because many languages lose digits of large numbers.
//! Data, metadata and reasons are any JSON.
//!
//! Not here: the administrative requests (`admin.rs`), which need the feature `admin`.

use std::{future::ready, time::Duration};

use futures::{FutureExt, Stream, StreamExt, future::BoxFuture};
use quorate_client::{
    Client as CoreClient, QuotaLimits,
    model::Zxid,
    recipes::{
        JsonText, Payload, assignment::Order, barrier::Barrier, counter, election::Election, group,
        lock::Lock, queue, semaphore::Semaphore,
    },
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    call::Call,
    client::{Client, Connection, state_name},
    job::Job,
    lease::Lease,
    stream::Batches,
    values::{Failure, Result},
};

#[cfg(feature = "admin")]
mod access;
#[cfg(feature = "admin")]
mod admin;
mod args;
mod assignment;

pub(crate) use args::Args;
pub(crate) use assignment::{assignment, joining, problem_to_json};

/// A handler of one request: takes the arguments, returns JSON.
type Handler = for<'a> fn(&'a Connection, &'a Args) -> BoxFuture<'a, Result<String>>;

/// Applies the options that are among the arguments.
macro_rules! with_options {
    ($builder:expr, $args:ident, $($name:literal $read:ident $apply:ident),* $(,)?) => {{
        let mut builder = $builder;
        $(if let Some(value) = $args.$read($name)? { builder = builder.$apply(value); })*
        builder
    }};
}

/// Selects another instance of the recipe, if the arguments name one.
fn with_instance<T>(recipe: T, args: &Args, on: impl FnOnce(T, &str) -> T) -> Result<T> {
    Ok(match args.optional_text("instance")? {
        Some(instance) => on(recipe, &instance),
        None => recipe,
    })
}

fn lock(client: &CoreClient, args: &Args) -> Result<Lock> {
    let lock = match args.texts("keys")? {
        Some(keys) => client.lock_all(keys),
        None => client.lock(args.text("key")?),
    };
    let lock = with_instance(lock, args, Lock::on)?;
    let lock = with_options!(lock, args, "timeout_ms" duration timeout, "meta" payload meta);
    Ok(if args.flag("shared")? { lock.shared() } else { lock })
}

fn semaphore(client: &CoreClient, args: &Args) -> Result<Semaphore> {
    let semaphore = with_instance(client.semaphore(args.text("key")?), args, Semaphore::on)?;
    Ok(with_options!(
        semaphore, args,
        "permits" optional_number permits,
        "limit" optional_number limit,
        "timeout_ms" duration timeout,
        "meta" payload meta,
    ))
}

pub(crate) fn election(client: &CoreClient, args: &Args) -> Result<Election> {
    let election = with_instance(client.election(args.text("key")?), args, Election::on)?;
    Ok(with_options!(
        election, args,
        "id" optional_text id,
        "priority" optional_number priority,
        "timeout_ms" duration timeout,
        "data" payload data,
    ))
}

fn barrier(client: &CoreClient, args: &Args) -> Result<Barrier> {
    let barrier = with_instance(client.barrier(args.text("key")?), args, Barrier::on)?;
    Ok(with_options!(barrier, args, "timeout_ms" duration timeout))
}

pub(crate) fn queue(client: &CoreClient, args: &Args) -> Result<queue::Queue> {
    let queue = with_instance(client.queue(args.text("key")?), args, queue::Queue::on)?;
    let queue = with_options!(
        queue, args,
        "visibility_ms" duration visibility,
        "timeout_ms" duration timeout,
        "time_limit_ms" duration time_limit,
    );
    Ok(if args.flag("across_sessions")? { queue.across_sessions() } else { queue })
}

fn items(args: &Args) -> Result<Vec<queue::Item>> {
    let item = |args: Args| {
        let item = queue::Item::new(args.required_payload("data")?);
        Ok(with_options!(
            item, args,
            "priority" optional_number priority,
            "delay_ms" duration delay,
            "dedup" optional_text dedup,
        ))
    };
    args.objects("items")?.into_iter().map(item).collect()
}

fn group(client: &CoreClient, args: &Args) -> Result<group::Group> {
    with_instance(client.group(args.text("group")?), args, group::Group::on)
}

fn member(client: &CoreClient, args: &Args) -> Result<group::Joining> {
    let member = group(client, args)?.member(args.text("id")?);
    let member = with_options!(
        member, args,
        "tags" texts tags,
        "grace_ms" duration grace,
        "meta" payload meta,
    );
    Ok(if args.flag("takeover")? { member.takeover() } else { member })
}

fn counter(client: &CoreClient, args: &Args) -> Result<counter::Counter> {
    with_instance(client.counter(args.text("key")?), args, counter::Counter::on)
}

fn shared_value(client: &CoreClient, args: &Args) -> Result<counter::Shared> {
    with_instance(client.shared_value(args.text("key")?), args, counter::Shared::on)
}

pub(crate) fn to_json(result: &impl Serialize) -> String {
    serde_json::to_string(result).expect("results have text as keys")
}

/// A request: its name, and how its result is made.
macro_rules! request {
    (|$client:ident, $args:ident| $result:expr) => {
        |$client: &Connection, $args: &Args| async move { Ok(to_json(&$result)) }.boxed()
    };
}

macro_rules! requests {
    ($names:ident, $table:ident, $($name:literal => $handler:expr),* $(,)?) => {
        const $names: &[&str] = &[$($name),*];
        const $table: &[(&str, Handler)] = &[$(($name, $handler)),*];
    };
}
use {request, requests, with_options};

requests! { RECIPE_NAMES, RECIPE_REQUESTS,
    "ensure_path" => request!(|client, args| client.ensure_path(&args.text("path")?).await?),
    "delete_tree" => request!(|client, args| client.delete_tree(args.text("path")?).await?),
    "count" => request!(|client, args| client.count(args.text("path")?).await?),
    "ephemerals" => request!(|client, args| client.ephemerals(args.text("path")?).await?),
    "identities" => request!(|client, _args| {
        let identities = client.who_am_i().await?;
        identities.iter().map(ToString::to_string).collect::<Vec<_>>()
    }),
    "sync" => request!(|client, _args| client.sync().await?.0.to_string()),
    "reopen" => request!(|client, _args| client.reopen().await?),
    "quota" => request!(|client, args| {
        let quota = client.quota(args.text("path")?).await?;
        let QuotaLimits { count, bytes, count_hard, bytes_hard } = quota.limits;
        json!({
            "count": quota.count,
            "bytes": quota.bytes,
            "limits": {
                "count": count,
                "bytes": bytes,
                "count_hard": count_hard,
                "bytes_hard": bytes_hard,
            },
        })
    }),
    "set_quota" => request!(|client, args| {
        let limits = QuotaLimits {
            count: args.optional_number("count")?,
            bytes: args.optional_number("bytes")?,
            count_hard: args.optional_number("count_hard")?,
            bytes_hard: args.optional_number("bytes_hard")?,
        };
        client.set_quota(&args.text("path")?, limits).await?
    }),

    "lock.holders" => request!(|client, args| lock(client, args)?.holders_as::<JsonText>().await?),
    "lock.waiters" => request!(|client, args| lock(client, args)?.waiters_as::<JsonText>().await?),
    "lock.break" => request!(|client, args| {
        let reason = args.payload("reason")?.unwrap_or_default();
        let token = args.optional_number("token")?.map(Zxid);
        lock(client, args)?.take_away_as::<JsonText>(reason, token).await?
    }),

    "semaphore.state" => request!(|client, args| semaphore(client, args)?.state().await?),
    "semaphore.resize" => request!(|client, args| {
        semaphore(client, args)?.resize(args.number("to")?).await?
    }),
    "semaphore.delete" => request!(|client, args| semaphore(client, args)?.delete().await?),
    "semaphore.holders" => request!(|client, args| {
        semaphore(client, args)?.holders_as::<JsonText>().await?
    }),
    "semaphore.waiters" => request!(|client, args| {
        semaphore(client, args)?.waiters_as::<JsonText>().await?
    }),

    "election.leader" => request!(|client, args| {
        election(client, args)?.leader_as::<JsonText>().await?
    }),
    "election.candidates" => request!(|client, args| {
        election(client, args)?.candidates_as::<JsonText>().await?
    }),
    "election.depose" => request!(|client, args| {
        let reason = args.payload("reason")?.unwrap_or_default();
        let token = args.optional_number("token")?.map(Zxid);
        election(client, args)?.depose_as::<JsonText>(reason, token).await?
    }),

    "barrier.wait" => request!(|client, args| {
        barrier(client, args)?.wait(args.number("parties")?).await?
    }),
    "barrier.close" => request!(|client, args| {
        barrier(client, args)?.close(args.flag("ephemeral")?).await?
    }),
    "barrier.open" => request!(|client, args| barrier(client, args)?.open().await?),
    "barrier.pass" => request!(|client, args| barrier(client, args)?.pass().await?),
    "barrier.set_latch" => request!(|client, args| {
        barrier(client, args)?.set_latch(args.number("count")?).await?
    }),
    "barrier.count_down" => request!(|client, args| {
        barrier(client, args)?.count_down(args.optional_number("by")?.unwrap_or(1)).await?
    }),
    "barrier.wait_for_latch" => request!(|client, args| {
        barrier(client, args)?.wait_for_latch().await?
    }),
    "barrier.state" => request!(|client, args| barrier(client, args)?.state().await?),

    "queue.put" => request!(|client, args| queue(client, args)?.put_all(items(args)?).await?),
    "queue.try_put" => request!(|client, args| {
        queue(client, args)?.try_put_all(items(args)?).await?
    }),
    "queue.stats" => request!(|client, args| queue(client, args)?.all_stats().await?),
    "queue.configure" => request!(|client, args| {
        let settings = queue::Configure {
            max: args.optional_number("max")?,
            visibility: args.duration("visibility_ms")?,
            attempts: args.optional_number("attempts")?,
            dead_max: args.optional_number("dead_max")?,
        };
        let retry_delay = queue::RetryDelay {
            first: args.duration("retry_delay_ms")?,
            max: args.duration("retry_delay_max_ms")?,
        };
        // The visibility is a setting of the queue here, not of this caller.
        let queue = with_instance(client.queue(args.text("key")?), args, queue::Queue::on)?;
        queue.configure_all(settings, retry_delay).await?
    }),
    "queue.dead_letters" => request!(|client, args| {
        queue(client, args)?.dead_letters_as::<JsonText>().await?
    }),
    "queue.revive" => request!(|client, args| {
        queue(client, args)?.revive(&args.text("id")?).await?
    }),
    "queue.revive_all" => request!(|client, args| queue(client, args)?.revive_all().await?),
    "queue.peek" => request!(|client, args| {
        let max = args.optional_number("max")?.unwrap_or(10);
        queue(client, args)?.peek_as::<JsonText>(usize::try_from(max).unwrap_or(usize::MAX)).await?
    }),
    "queue.purge" => request!(|client, args| queue(client, args)?.purge().await?),
    "queue.discard" => request!(|client, args| {
        queue(client, args)?.discard(&args.text("id")?).await?
    }),
    "queue.delete" => request!(|client, args| queue(client, args)?.delete().await?),

    "counter.add" => request!(|client, args| {
        let min = args.optional_signed("min")?;
        let max = args.optional_signed("max")?;
        let min = min.unwrap_or(i64::MIN);
        let max = max.unwrap_or(i64::MAX);
        counter(client, args)?.add_within(args.signed("delta")?, min, max).await?
    }),
    "counter.get" => request!(|client, args| counter(client, args)?.get().await?),
    "counter.set" => request!(|client, args| {
        counter(client, args)?.set(args.signed("value")?).await?
    }),
    "counter.compare_and_set" => request!(|client, args| {
        let expected = args.optional_signed("expected")?;
        match counter(client, args)?.compare_and_set(expected, args.signed("value")?).await? {
            Ok(()) => json!({"swapped": true}),
            Err(actual) => json!({"swapped": false, "actual": actual}),
        }
    }),
    "counter.delete" => request!(|client, args| counter(client, args)?.delete().await?),
    "value.get" => request!(|client, args| shared_value(client, args)?.get_as::<JsonText>().await?),
    "value.set" => request!(|client, args| {
        shared_value(client, args)?
            .set(args.required_payload("value")?, args.optional_number("version")?)
            .await?
    }),
    "value.delete" => request!(|client, args| {
        shared_value(client, args)?.delete(args.optional_number("version")?).await?
    }),
    "bucket.take" => request!(|client, args| {
        let period = args.duration("period_ms")?.unwrap_or(Duration::from_secs(1));
        let bucket = client.bucket(
            args.text("key")?,
            args.number("capacity")?,
            args.number("refill")?,
            period,
        );
        let bucket = with_instance(bucket, args, counter::Bucket::on)?;
        match bucket.take(args.optional_number("tokens")?.unwrap_or(1)).await? {
            Ok(left) => json!({"allowed": true, "left": left}),
            Err(wait) => json!({"allowed": false, "retry_ms": wait.as_millis() as u64}),
        }
    }),
    "ids.reserve" => request!(|client, args| {
        let count = args.optional_number("count")?.unwrap_or(1);
        let mut ids = with_instance(client.ids(args.text("key")?, count), args, counter::Ids::on)?;
        json!({"first": ids.next().await?.to_string(), "count": count})
    }),

    "group.members" => request!(|client, args| match args.optional_text("tag")? {
        Some(tag) => group(client, args)?.members_with_as::<JsonText>(&tag).await?,
        None => group(client, args)?.members_as::<JsonText>().await?,
    }),
    "group.update" => request!(|client, args| member(client, args)?.update().await?),
    "group.expel" => request!(|client, args| {
        group(client, args)?
            .expel(&args.text("id")?, args.payload("reason")?.unwrap_or_default())
            .await?
    }),
}

#[cfg(not(feature = "admin"))]
mod admin {
    use super::Handler;

    pub(super) const ADMIN_NAMES: &[&str] = &[];
    pub(super) const ADMIN_REQUESTS: &[(&str, Handler)] = &[];
}
#[cfg(not(feature = "admin"))]
mod access {
    use super::Handler;

    pub(super) const ACCESS_NAMES: &[&str] = &[];
    pub(super) const ACCESS_REQUESTS: &[(&str, Handler)] = &[];
}

/// The names that [`Client::request`] takes: those of recipes and znodes, then those of the
/// administration.
pub const REQUESTS: [&[&str]; 4] =
    [RECIPE_NAMES, assignment::ASSIGNMENT_NAMES, admin::ADMIN_NAMES, access::ACCESS_NAMES];

/// The names that [`Client::acquire`] takes.
pub const LEASES: &[&str] = &["lock", "semaphore", "election", "barrier", "group", "assignment"];

/// The names that [`Client::lease_request`] takes.
pub const LEASE_REQUESTS: &[&str] = &[
    "lock.downgrade",
    "semaphore.renew",
    "election.proclaim",
    "election.hand_over",
    "assignment.confirm",
    "assignment.fence",
    "assignment.owned",
    "assignment.report_load",
    "assignment.drain_own",
];

/// The names that [`Client::observe`] takes.
pub const STREAMS: &[&str] = &["states", "notices", "lock", "semaphore", "election", "group"];

fn missing(name: &'static str) -> impl FnOnce() -> Failure {
    move || Failure::argument(name, "is missing")
}

pub(crate) fn unknown(name: &str, expected: &[&str]) -> Failure {
    Failure::argument(
        "name",
        &format!("{name:?} is unknown; expected one of {}", expected.join(", ")),
    )
}

impl Client {
    /// Makes a request by its name in [`REQUESTS`], with a JSON object of arguments. Returns JSON.
    pub fn request(&self, name: &str, args: &str) -> Call<String> {
        self.start(|core| {
            let own = RECIPE_REQUESTS.iter().chain(assignment::ASSIGNMENT_REQUESTS);
            let mut all = own.chain(admin::ADMIN_REQUESTS).chain(access::ACCESS_REQUESTS);
            let (_, handler) = all
                .find(|(known, _)| *known == name)
                .ok_or_else(|| unknown(name, &REQUESTS.concat()))?;
            let core = core.clone();
            let args = Args::read(args)?;
            Ok(async move { handler(&core, &args).await })
        })
    }

    /// Waits for a lease by its name in [`LEASES`]. With `"try": true` it doesn't wait, and returns
    /// `None` if the lease is taken. A barrier is entered with `parties`; its lease is released
    /// when all parties leave.
    pub fn acquire(&self, name: &str, args: &str) -> Call<Option<Lease>> {
        self.start(|core| {
            if !LEASES.contains(&name) {
                return Err(unknown(name, LEASES));
            }
            Ok(acquire(CoreClient::clone(core), name.to_owned(), Args::read(args)?))
        })
    }

    /// Makes a request that belongs to a lease, by its name in [`LEASE_REQUESTS`]. Returns JSON.
    pub fn lease_request(&self, lease: &Lease, name: &str, args: &str) -> Call<String> {
        let request = || {
            let core = self.connection()?;
            let args = Args::read(args)?;
            Ok(match name {
                "lock.downgrade" => {
                    let lock = lock(core, &args)?;
                    lease.request(move |guard| async move { lock.downgrade(guard).await }.boxed())
                }
                "semaphore.renew" => {
                    let semaphore = semaphore(core, &args)?;
                    let time = args.duration("lease_ms")?;
                    let time = time.ok_or_else(missing("lease_ms"))?;
                    lease.request(move |guard| {
                        async move { semaphore.renew(guard, time).await }.boxed()
                    })
                }
                "election.proclaim" => {
                    let election = election(core, &args)?;
                    let data = args.required_payload("data")?;
                    lease.request(move |guard| {
                        async move { election.proclaim(guard, data).await }.boxed()
                    })
                }
                "election.hand_over" => {
                    let election = election(core, &args)?;
                    let to = args.text("to")?;
                    lease.request(move |guard| {
                        async move { election.hand_over(guard, &to).await.map(drop) }.boxed()
                    })
                }
                "assignment.confirm" => {
                    let orders: Option<Vec<Order>> =
                        args.optional("orders", "a list of orders as they were received")?;
                    let orders = orders.ok_or_else(missing("orders"))?;
                    // A member that has left has no orders.
                    lease.member_request(
                        || Ok("false".into()),
                        move |member| {
                            async move {
                                Ok(to_json(&(member.confirm_all(&orders).await? == orders.len())))
                            }
                            .boxed()
                        },
                    )
                }
                "assignment.fence" => {
                    let resource = args.text("resource")?;
                    let partition = assignment::partition(&args)?;
                    let epoch = Zxid(args.number("epoch")?);
                    lease.member_request(
                        || Err(Failure::released()),
                        move |member| {
                            async move {
                                let (path, token) =
                                    member.fence(&resource, partition, epoch).await?;
                                Ok(to_json(&json!({"path": path, "token": token.0.to_string()})))
                            }
                            .boxed()
                        },
                    )
                }
                "assignment.owned" => {
                    let resource = args.text("resource")?;
                    lease.member_request(|| Err(Failure::released()), move |member| {
                        let to_value = |(partition, epoch): (u32, Zxid)| {
                            json!({"partition": partition, "epoch": epoch.0.to_string()})
                        };
                        let owned = member.try_owned(&resource);
                        let owned = owned
.map(|owned| owned.into_iter().map(to_value).collect::<Vec<_>>());
                        ready(owned.map(|owned| to_json(&owned))).boxed()
                    })
                }
                "assignment.report_load" => assignment::report_load(lease, &args)?,
                "assignment.drain_own" => assignment::drain_own(lease),
                _ => return Err(unknown(name, LEASE_REQUESTS)),
            })
        };

        request().unwrap_or_else(|failure| Call::finished(Err(failure)))
    }

    /// Waits for items of a queue, `max` at most. With `"try": true` it doesn't wait.
    pub fn take_jobs(&self, args: &str) -> Call<Vec<Job>> {
        self.start(|core| {
            let args = Args::read(args)?;
            let queue = queue(core, &args)?;
            let max = args.optional_number("max")?.unwrap_or(1) as usize;
            let wait = !args.flag("try")?;
            Ok(async move {
                let jobs =
                    if wait { queue.take_batch(max).await? } else { queue.try_take(max).await? };
                Ok(jobs.into_iter().map(Job::new).collect())
            })
        })
    }

    /// Follows a stream by its name in [`STREAMS`]. The first item is the current state, and each
    /// item is JSON.
    ///
    /// Errors: `BadArguments`.
    pub fn observe(&self, name: &str, args: &str) -> Result<Batches<String>> {
        let _runtime = crate::runtime().enter();
        let core = self.connection()?;
        let args = Args::read(args)?;
        Ok(match name {
            "states" => batches(core.states().map(Ok), |state| state_name(*state)),
            "notices" => batches(notices(core), Value::clone),
            "lock" => batches(lock(core, &args)?.observe_as::<JsonText>(), Clone::clone),
            "semaphore" => batches(semaphore(core, &args)?.observe_as::<JsonText>(), Clone::clone),
            "election" => batches(election(core, &args)?.observe_as::<JsonText>(), Clone::clone),
            "group" => batches(group(core, &args)?.observe_as::<JsonText>(), Clone::clone),
            _ => return Err(unknown(name, STREAMS)),
        })
    }
}

async fn acquire(core: CoreClient, name: String, args: Args) -> Result<Option<Lease>> {
    let wait = !args.flag("try")?;
    let mut rejoined = false;
    let guard = match (name.as_str(), wait) {
        ("lock", true) => Some(lock(&core, &args)?.acquire().await?),
        ("lock", false) => lock(&core, &args)?.try_acquire().await?,
        ("semaphore", true) => Some(semaphore(&core, &args)?.acquire().await?),
        ("semaphore", false) => match args.duration("lease_ms")? {
            Some(time) => semaphore(&core, &args)?.try_lease(time).await?,
            None => semaphore(&core, &args)?.try_acquire().await?,
        },
        ("election", true) => Some(election(&core, &args)?.campaign().await?),
        ("election", false) => election(&core, &args)?.try_campaign().await?,
        ("barrier", _) => Some(barrier(&core, &args)?.enter(args.number("parties")?).await?),
        ("assignment", _) => {
            return Ok(Some(Lease::of_member(assignment::joining(&core, &args)?.join().await?)));
        }
        _ => {
            let (guard, before) = member(&core, &args)?.join().await?;
            rejoined = before;
            Some(guard)
        }
    };

    Ok(guard.map(|guard| Lease::new(guard, rejoined)))
}

fn batches<T: Send + 'static, J: Serialize + 'static>(
    stream: impl Stream<Item = quorate_client::Result<T>> + Send + 'static,
    to_value: fn(&T) -> J,
) -> Batches<String> {
    Batches::new(
        stream.map(move |item| item.map(|item| to_json(&to_value(&item))).map_err(Failure::from)),
    )
}

/// What recipes have sent to this session.
fn notices(
    core: &CoreClient,
) -> impl Stream<Item = quorate_client::Result<Value>> + Send + 'static + use<> {
    futures::stream::unfold(core.notices(), |mut notices| async move {
        let notice = notices.next().await?;
        let payload = notice.payload.map(|payload| Payload::bytes(payload).to_value());
        let value = json!({
            "instance": notice.instance,
            "zxid": notice.zxid.0.to_string(),
            "payload": payload,
        });
        Some((Ok(value), notices))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique() {
        for names in [REQUESTS.concat(), LEASES.to_vec(), LEASE_REQUESTS.to_vec(), STREAMS.to_vec()]
        {
            let mut unique = names.clone();
            unique.sort_unstable();
            unique.dedup();
            assert_eq!(unique.len(), names.len(), "{names:?}");
        }
    }
}
