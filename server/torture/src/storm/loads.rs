//! [`Worker`]: one client that uses one recipe without pause, through its typed API, and records
//! the results.
//!
//! A call may fail for a temporary reason. If a recipe traps, is suspended, or can't decode its own
//! client's call, the test fails. Not here: whether the results are consistent (`evidence.rs`).

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use quorate_client::{
    Client,
    model::{Acl, Code, Create, Retry, SessionId, Step},
    recipes::{Guard, json, queue::Item as Put},
    step,
};
use tokio::time::sleep;

use super::evidence::{Entry, Evidence, Sum};
use crate::{load::Progress, random::Random};

/// Pause after a failed call, so that a cluster without a leader does not get requests in a tight
/// loop.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);

/// Maximum wait for something that other clients hold.
const WAIT: Duration = Duration::from_secs(20);

/// Maximum wait for other clients at a barrier; they may have ended.
const SHORT_WAIT: Duration = Duration::from_secs(2);

/// How long an item that was taken stays invisible to others.
const VISIBILITY: Duration = Duration::from_secs(5);

/// Number of permits of the semaphore.
pub(crate) const PERMITS: u64 = 3;

/// Parent of the logs with guarded writes, one for each lock or similar object.
pub(crate) const LOGS: &str = "/storm";

/// Two locks; some clients acquire both.
const LOCKS: [&str; 2] = ["lock-a", "lock-b"];

/// The names of all logs.
pub(crate) const HELD: [&str; 6] =
    ["lock-a", "lock-b", "semaphore", "election", "group", "barrier"];

/// The recipe that a worker uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Lock,
    Semaphore,
    Election,
    Queue,
    Counter,
    Group,
    Barrier,
}

/// All standard recipes.
pub(crate) const KINDS: [Kind; 7] = [
    Kind::Lock,
    Kind::Semaphore,
    Kind::Election,
    Kind::Queue,
    Kind::Counter,
    Kind::Group,
    Kind::Barrier,
];

/// The result of a call.
#[derive(Debug)]
pub(crate) enum Outcome<T> {
    Done(T),
    /// The call was not applied, for this reason.
    Not(Code),
    Unknown,
}

/// Converts a result. Errors that must never occur are returned as errors; temporary errors and
/// answers of the recipe are not.
pub(crate) fn outcome<T>(result: quorate_client::Result<T>) -> Result<Outcome<T>> {
    let error = match result {
        Ok(value) => return Ok(Outcome::Done(value)),
        Err(error) => error,
    };
    match error.code() {
        Code::Trapped
        | Code::OutOfFuel
        | Code::RecipeFailed
        | Code::Suspended
        | Code::Inactive
        | Code::UnknownInstance
        | Code::UnknownMethod
        | Code::Unsupported
        | Code::BadArguments
        | Code::LimitExceeded
        | Code::MarshallingError
        | Code::DataInconsistency
        | Code::DigestSplit
        | Code::NoAuth
        | Code::ClientClosed => Err(error).context("a recipe fails"),
        code @ (Code::GuardFailed
        | Code::StaleFence
        | Code::NotOwner
        | Code::NotFound
        | Code::Conflict
        | Code::WouldBlock
        | Code::DeadlinePassed
        | Code::BadVersion) => Ok(Outcome::Not(code)),
        code if error.retry() == Retry::Safe => Ok(Outcome::Not(code)),
        _ => Ok(Outcome::Unknown),
    }
}

/// Creates and configures the objects that the workers use.
pub(crate) async fn prepare(client: &Client) -> Result<()> {
    for name in HELD {
        client.ensure_path(&format!("{LOGS}/{name}")).await?;
    }
    client.semaphore("s").resize(PERMITS).await?;
    let settings = quorate_client::recipes::queue::Configure {
        // A small limit, so that clients that put items sometimes have to wait.
        max: Some(30),
        visibility: Some(VISIBILITY),
        attempts: Some(4),
        dead_max: Some(10_000),
    };
    client.queue("q").configure(settings).await?;
    Ok(())
}

/// One client with one recipe.
pub(crate) struct Worker {
    pub(crate) kind: Kind,
    pub(crate) id: u32,
    pub(crate) client: Client,
    pub(crate) random: Random,
    pub(crate) progress: Arc<Progress>,
    pub(crate) evidence: Arc<Mutex<Evidence>>,
    /// Number of writes and items so far, so that each gets a unique name.
    pub(crate) count: u64,
}

pub(crate) fn lock_ignoring_poison<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Describes a grant that a client holds.
struct Hold<'a> {
    logs: &'a [&'a str],
    owner: String,
    exclusive: bool,
    weight: u64,
}

impl Worker {
    /// Works until no more cycles are allowed.
    pub(crate) async fn run(mut self) -> Result<()> {
        let done =
            self.work().await.with_context(|| format!("client {} of the {:?}", self.id, self.kind));
        self.client.close().await;
        done
    }

    async fn work(&mut self) -> Result<()> {
        while self.progress.begin().await {
            loop {
                let done = match self.kind {
                    Kind::Lock => self.lock().await,
                    Kind::Semaphore => self.semaphore().await,
                    Kind::Election => self.election().await,
                    Kind::Queue => self.queue().await,
                    Kind::Counter => self.counter().await,
                    Kind::Group => self.group().await,
                    Kind::Barrier => self.barrier().await,
                };
                if done? {
                    self.progress.acknowledged();
                    break;
                }
                if self.progress.stopped() {
                    return Ok(());
                }
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    fn chance(&mut self, of: u64) -> bool {
        self.random.below(of) == 0
    }

    fn next(&mut self) -> u64 {
        self.count += 1;
        u64::from(self.id) * 1_000_000_000 + self.count
    }

    fn evidence(&self) -> MutexGuard<'_, Evidence> {
        lock_ignoring_poison(&self.evidence)
    }

    /// Writes to the logs, if the guard is still valid.
    async fn write(
        &mut self,
        guard: (&[String], u64),
        hold: &Hold<'_>,
    ) -> Result<(Entry, Outcome<()>)> {
        let (paths, token) = guard;
        let Hold { logs, owner, exclusive, weight } = hold;
        ensure!(
            !paths.is_empty(),
            "a grant of the {:?} has no path that a guard can look at",
            self.kind
        );

        let entry = Entry {
            token,
            owner: owner.clone(),
            exclusive: *exclusive,
            weight: *weight,
            number: self.next(),
        };

        let mut steps: Vec<Step> = paths
            .iter()
            .map(|path| step::guard(path, quorate_client::model::Zxid(token)))
            .collect();
        steps.extend(logs.iter().map(|log| {
            Step::Create(Create {
                path: format!("{LOGS}/{log}/n-"),
                data: Some(entry.to_string().into()),
                acl: Acl::open(),
                sequential: true,
                ..Create::default()
            })
        }));
        Ok((entry, outcome(self.client.multi(steps).await.map(drop))?))
    }

    /// Writes to the logs and records that. Returns whether the guard was still valid.
    async fn write_guarded(&mut self, guard: &Guard, hold: &Hold<'_>) -> Result<bool> {
        let (entry, outcome) = self.write((guard.paths(), guard.token().0), hold).await?;
        let Outcome::Done(()) = outcome else { return Ok(false) };
        let mut evidence = self.evidence();
        for log in hold.logs {
            evidence.written.entry((*log).to_owned()).or_default().insert(entry.clone());
        }
        Ok(true)
    }

    /// Writes with the token of a grant that was certainly released: the write must be refused.
    async fn write_stale(&mut self, paths: &[String], token: u64, hold: &Hold<'_>) -> Result<()> {
        let (entry, outcome) = self.write((paths, token), hold).await?;
        match outcome {
            Outcome::Done(()) => {
                bail!("`{entry}` was written under a token that had been released")
            }
            Outcome::Not(_) => self.evidence().refused += 1,
            Outcome::Unknown => drop(self.evidence().stale.insert(entry)),
        }
        Ok(())
    }

    /// Releases a grant, with a call or by dropping the guard. After a confirmed release, sometimes
    /// checks that the old token is refused.
    async fn release(&mut self, guard: Guard, hold: &Hold<'_>) -> Result<bool> {
        if self.chance(6) {
            return Ok(true);
        }
        let paths = guard.paths().to_vec();
        let token = guard.token().0;
        let Outcome::Done(()) = outcome(guard.release().await)? else { return Ok(false) };
        if self.chance(3) {
            self.write_stale(&paths, token, hold).await?;
        }
        Ok(true)
    }

    async fn lock(&mut self) -> Result<bool> {
        let both = self.chance(5);
        let index = self.random.below(2) as usize;
        let logs: &[&str] = if both { &LOCKS } else { &LOCKS[index..=index] };
        let shared = self.chance(4);
        let mut lock = self
            .client
            .lock_all(logs.iter().copied())
            .timeout(WAIT)
            .meta(json!({"client": self.id}));
        if shared {
            lock = lock.shared();
        }

        let guard = if self.chance(8) {
            match outcome(lock.try_acquire().await)? {
                Outcome::Done(Some(guard)) => guard,
                Outcome::Done(None) => return Ok(true),
                _ => return Ok(false),
            }
        } else {
            let Outcome::Done(guard) = outcome(lock.acquire().await)? else { return Ok(false) };
            guard
        };

        let owner = self.next().to_string();
        let mut hold = Hold { logs, owner, exclusive: !shared, weight: 1 };
        let mut is_held = self.write_guarded(&guard, &hold).await?;

        if !shared && self.chance(4) {
            // If the outcome is unknown, the client may hold the lock in either mode, so it writes
            // no more.
            match outcome(lock.downgrade(&guard).await)? {
                Outcome::Done(()) => hold.exclusive = false,
                _ => return Ok(false),
            }
        }

        if self.chance(8) {
            let other = self.client.lock(logs[0]);
            // Takes the lock from its current holder; if that is this client, its next write fails.
            outcome(other.take_away("the storm", None).await)?;
        }

        is_held &= self.write_guarded(&guard, &hold).await?;
        Ok(self.release(guard, &hold).await? && is_held)
    }

    async fn semaphore(&mut self) -> Result<bool> {
        let weight = 1 + self.random.below(2);
        let semaphore = self.client.semaphore("s").permits(weight).limit(PERMITS).timeout(WAIT);
        let guard = if self.chance(4) {
            match outcome(semaphore.try_lease(Duration::from_millis(300)).await)? {
                Outcome::Done(Some(guard)) => guard,
                Outcome::Done(None) => return Ok(true),
                _ => return Ok(false),
            }
        } else {
            let Outcome::Done(guard) = outcome(semaphore.acquire().await)? else {
                return Ok(false);
            };
            guard
        };

        let owner = self.next().to_string();
        let hold = Hold { logs: &["semaphore"], owner, exclusive: false, weight };
        let is_held =
            self.write_guarded(&guard, &hold).await? && self.write_guarded(&guard, &hold).await?;
        Ok(self.release(guard, &hold).await? && is_held)
    }

    async fn election(&mut self) -> Result<bool> {
        let election =
            self.client.election("e").id(format!("c-{}", self.id)).priority(self.random.below(3));
        let election = election.data(json!({"client": self.id})).timeout(WAIT);
        let Outcome::Done(guard) = outcome(election.campaign().await)? else { return Ok(false) };

        let owner = self.next().to_string();
        let hold = Hold { logs: &["election"], owner, exclusive: true, weight: 1 };
        let mut is_held = self.write_guarded(&guard, &hold).await?;
        if self.chance(4) {
            is_held &= matches!(
                outcome(election.proclaim(&guard, json!({"at": self.count})).await)?,
                Outcome::Done(())
            );
        }
        is_held &= self.write_guarded(&guard, &hold).await?;

        if self.chance(3)
            && let Outcome::Done(candidates) = outcome(election.candidates().await)?
            && let Some(next) = candidates.first()
            && let Outcome::Done(leader) = outcome(election.hand_over(&guard, &next.holder).await)?
        {
            ensure!(
                leader.holder == next.holder,
                "handed over to {}, {} leads",
                next.holder,
                leader.holder
            );
            ensure!(
                leader.token > guard.token(),
                "handed over by {}, {} follows",
                guard.token(),
                leader.token
            );
            self.write_stale(guard.paths(), guard.token().0, &hold).await?;
            return Ok(is_held);
        }

        Ok(self.release(guard, &hold).await? && is_held)
    }

    async fn queue(&mut self) -> Result<bool> {
        let names: Vec<String> =
            (0..1 + self.random.below(3)).map(|_| self.next().to_string()).collect();
        let puts: Vec<Put> = names
            .iter()
            .map(|name| {
                let put =
                    Put::new(name.as_str()).priority(self.random.below(3)).dedup(name.as_str());
                if self.random.below(5) == 0 { put.delay(Duration::from_millis(200)) } else { put }
            })
            .collect();

        self.evidence().items.extend(names.iter().map(|name| (name.clone(), Default::default())));
        let queue = self.client.queue("q").timeout(SHORT_WAIT).visibility(VISIBILITY);
        let put = match outcome(queue.put_all(puts).await)? {
            Outcome::Done(put) => {
                ensure!(
                    put.duplicates == 0 && put.ids.len() == names.len(),
                    "{names:?} was put as {put:?}"
                );
                Some(true)
            }
            Outcome::Not(_) => Some(false),
            Outcome::Unknown => None,
        };
        for name in &names {
            self.evidence().items.entry(name.clone()).or_default().put = put;
        }

        let Outcome::Done(jobs) = outcome(queue.take_batch(4).await)? else { return Ok(false) };
        for job in jobs {
            let name = job.data().as_str().context("an item that no client has put")?.to_owned();
            {
                let mut evidence = self.evidence();
                let item = evidence
                    .items
                    .get_mut(&name)
                    .with_context(|| format!("item {name} was never put"))?;
                item.ids.insert(job.id().to_owned());
            }

            if self.chance(10) {
                outcome(job.extend().await)?;
            }
            match self.random.below(10) {
                0 => drop(job),
                1 | 2 => {
                    let delay = Duration::from_millis(self.random.below(100));
                    outcome(job.nack("the storm", delay).await)?;
                }
                _ => {
                    let acked = outcome(job.ack().await)?;
                    let mut evidence = self.evidence();
                    let item = evidence.items.entry(name).or_default();
                    match acked {
                        Outcome::Done(()) => item.acked += 1,
                        Outcome::Not(_) => {}
                        Outcome::Unknown => item.maybe_acked += 1,
                    }
                }
            }
        }
        Ok(put == Some(true))
    }

    /// Records an addition to a sum.
    fn sum<T>(&self, key: &str, what: u64, outcome: &Outcome<T>) {
        let mut evidence = self.evidence();
        let Sum { sure, maybe } = evidence.sums.entry(key.to_owned()).or_default();
        match outcome {
            Outcome::Done(_) => *sure += what,
            Outcome::Not(_) => {}
            Outcome::Unknown => *maybe += what,
        }
    }

    async fn counter(&mut self) -> Result<bool> {
        match self.random.below(4) {
            0 => {
                // A new id source sends a request each time.
                let Outcome::Done(first) = outcome(self.client.ids("i", 3).next().await)? else {
                    return Ok(false);
                };
                for id in first..first + 3 {
                    ensure!(self.evidence().ids.insert(id), "id {id} was given out twice");
                }
                Ok(true)
            }
            1 => {
                let value = self.client.shared_value("v");
                let Outcome::Done(now) = outcome(value.get().await)? else { return Ok(false) };
                let was = now.value.and_then(|value| value.as_u64()).unwrap_or(0);
                let set = outcome(value.set(was + 1, Some(now.version)).await)?;
                self.sum("value", 1, &set);
                Ok(matches!(set, Outcome::Done(_) | Outcome::Not(Code::Conflict)))
            }
            2 => {
                let bucket = self.client.bucket("b", 10, 5, Duration::from_millis(100));
                Ok(matches!(outcome(bucket.take(1).await)?, Outcome::Done(_)))
            }
            _ => {
                let what = 1 + self.random.below(9);
                let added = outcome(self.client.counter("n").add(what as i64).await)?;
                self.sum("number", what, &added);
                Ok(matches!(added, Outcome::Done(_)))
            }
        }
    }

    async fn group(&mut self) -> Result<bool> {
        let group = self.client.group("g");
        let mut member = group.member("one").meta(json!({"client": self.id})).tags(["storm"]);
        match self.random.below(4) {
            0 => member = member.grace(Duration::from_millis(500)),
            1 => member = member.takeover(),
            _ => {}
        }

        // Half of the workers join under a name of their own, the others compete for the same
        // member.
        let own = self.chance(2);
        if own {
            member = group.member(format!("w-{}", self.id)).grace(Duration::from_millis(500));
        }

        let (guard, _) = match outcome(member.join().await)? {
            Outcome::Done(joined) => joined,
            Outcome::Not(Code::Conflict) => return Ok(true),
            _ => return Ok(false),
        };

        if own {
            outcome(member.meta(json!({"at": self.count})).update().await)?;
            return Ok(if self.chance(2) {
                guard.keep();
                true
            } else {
                matches!(outcome(guard.release().await)?, Outcome::Done(()))
            });
        }

        // One session is one member, however often it joins.
        let SessionId(session) = guard.session();
        let hold =
            Hold { logs: &["group"], owner: format!("s{session}"), exclusive: true, weight: 1 };
        let is_held = self.write_guarded(&guard, &hold).await?;
        Ok(self.release(guard, &hold).await? && is_held)
    }

    async fn barrier(&mut self) -> Result<bool> {
        let barrier = self.client.barrier("b").timeout(SHORT_WAIT);

        // The choice depends on the common progress, so that the workers usually choose the same
        // part at the same time.
        match self.progress.acked() / 4 % 4 {
            0 => Ok(matches!(outcome(barrier.wait(2).await)?, Outcome::Done(()))),
            1 => {
                // An ephemeral gate has a grant without a guard; it opens when its session ends.
                outcome(barrier.close(true).await)?;
                outcome(barrier.open().await)?;
                Ok(matches!(outcome(barrier.pass().await)?, Outcome::Done(()) | Outcome::Not(_)))
            }
            2 => {
                outcome(barrier.set_latch(2).await)?;
                outcome(barrier.count_down(1).await)?;
                outcome(barrier.count_down(1).await)?;
                Ok(matches!(
                    outcome(barrier.wait_for_latch().await)?,
                    Outcome::Done(()) | Outcome::Not(_)
                ))
            }
            _ => {
                self.evidence().parties.entry(self.id).or_default().0 += 1;
                let guard = match outcome(barrier.enter(2).await)? {
                    Outcome::Done(guard) => guard,
                    Outcome::Not(Code::Conflict) => return Ok(true),
                    _ => return Ok(false),
                };
                self.evidence().parties.entry(self.id).or_default().1 += 1;
                let owner = self.next().to_string();
                let hold = Hold { logs: &["barrier"], owner, exclusive: false, weight: 1 };
                let is_held = self.write_guarded(&guard, &hold).await?
                    && self.write_guarded(&guard, &hold).await?;
                Ok(self.release(guard, &hold).await? && is_held)
            }
        }
    }
}
