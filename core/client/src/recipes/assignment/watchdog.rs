//! [`Watchdog`]: notices that the program of a member doesn't confirm its orders, and reports that
//! to the group.
//!
//! A session stays open while its program hangs, and only the client knows which orders are
//! confirmed. Not here: what follows from a report; the recipe expels the member after the group's
//! time limit.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_model::{Code, SessionId, Zxid};
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep},
};

use super::{
    Assignment, Table, TableState,
    member::{Role, role_of},
};
use crate::{recipes::millis, types::sync::lock};

/// An order is reported as unconfirmed after this time, or after half of the group's limit. Other
/// numbers of such orders are reported no more often.
const LATE_AFTER: Duration = Duration::from_secs(10);

/// The pause between two checks.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// The id of a resource and a partition.
type Key = (u16, u32);

/// An order for a partition: its epoch, and whether it is a release. Later orders are greater.
type Stage = (u64, bool);

/// The task that watches one membership. Dropping this stops it.
#[derive(Debug)]
pub(super) struct Watchdog {
    /// The last order of each partition that was confirmed.
    confirmed: Arc<Mutex<BTreeMap<Key, Stage>>>,
    late: watch::Receiver<usize>,
    task: AbortHandle,
}

/// The membership that is watched.
#[derive(Debug)]
pub(super) struct Watched {
    pub(super) assignment: Assignment,
    pub(super) id: String,
    pub(super) number: u16,
    pub(super) token: Zxid,
    pub(super) session: SessionId,
    pub(super) table: Table,
}

impl Watchdog {
    pub(super) fn start(watched: Watched) -> Self {
        let confirmed = Arc::default();
        let (sender, late) = watch::channel(0);
        let task = tokio::spawn(watched.run(Arc::clone(&confirmed), sender)).abort_handle();
        Self { confirmed, late, task }
    }

    /// Records that the program has confirmed an order.
    pub(super) fn note_confirmed(&self, key: Key, stage: Stage) {
        let mut confirmed = lock(&self.confirmed);
        let known = confirmed.entry(key).or_default();
        *known = stage.max(*known);
    }

    /// Returns a receiver of the number of orders that are late.
    pub(super) fn late(&self) -> watch::Receiver<usize> {
        self.late.clone()
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Watched {
    async fn run(
        mut self,
        confirmed: Arc<Mutex<BTreeMap<Key, Stage>>>,
        late: watch::Sender<usize>,
    ) {
        let mut waiting: BTreeMap<Key, Instant> = BTreeMap::new();
        let mut reported = 0;
        let mut reported_at = Instant::now();

        loop {
            let (orders, limit) = {
                let state = self.table.see();
                (orders(&state, (self.number, self.token)), state.confirm_limit)
            };
            waiting = unconfirmed(&orders, &lock(&confirmed), &waiting);

            let late_after = limit.map_or(LATE_AFTER, |limit| LATE_AFTER.min(limit / 2));
            let count = waiting.values().filter(|since| since.elapsed() >= late_after).count();
            let waited = waiting.values().map(Instant::elapsed).max().unwrap_or_default();
            late.send_if_modified(|known| std::mem::replace(known, count) != count);

            let is_news = count != reported
                && (count == 0 || reported == 0 || reported_at.elapsed() >= LATE_AFTER);
            if is_news || limit.is_some_and(|limit| waited >= limit) {
                match self.report(count, waited).await {
                    Ok(()) => (reported, reported_at) = (count, Instant::now()),
                    // The membership is over, or the recipe is too old for reports.
                    Err(Code::NotOwner | Code::SessionExpired | Code::UnknownMethod) => return,
                    Err(_) => sleep(LATE_AFTER.min(late_after)).await,
                }
            }

            if waiting.is_empty() && reported == 0 && !self.table.changed().await {
                return;
            }
            sleep(CHECK_PAUSE).await;
        }
    }

    async fn report(&self, orders: usize, waited: Duration) -> Result<(), Code> {
        if orders > 0 {
            let group = self.assignment.group();
            tracing::warn!(group, member = self.id, orders, ?waited, "orders are not confirmed");
        }

        let args = self.assignment.args().map_err(|error| error.code())?;
        let args = args.with("id", self.id.as_str()).with("orders", orders);
        let call = self.assignment.instance.call("late", args.with("waited-ms", millis(waited)));
        call.of(self.session).await.map(drop).map_err(|error| error.code())
    }
}

/// Returns the orders that a table means for a member.
fn orders(state: &TableState, own: (u16, Zxid)) -> BTreeMap<Key, Stage> {
    let mut orders = BTreeMap::new();
    for stored in state.snapshot.resources.iter().filter(|_| state.token_of(own.0) == Some(own.1)) {
        for (partition, entry) in stored.partitions_of(own.0) {
            let stage = role_of(&entry, own).map(|role| (entry.epoch, role == Role::Releasing));
            orders.extend(stage.map(|stage| ((stored.id, partition), stage)));
        }
    }
    orders
}

/// Returns since when each partition has had an order that isn't confirmed.
fn unconfirmed(
    orders: &BTreeMap<Key, Stage>,
    confirmed: &BTreeMap<Key, Stage>,
    before: &BTreeMap<Key, Instant>,
) -> BTreeMap<Key, Instant> {
    let now = Instant::now();
    let open = orders.iter().filter(|(key, stage)| confirmed.get(key) < Some(stage));
    open.map(|(key, _)| (*key, before.get(key).copied().unwrap_or(now))).collect()
}
