//! One stream of the service Watch, with any number of watches.
//!
//! A watch is a position in the history; no events are queued. In each round, every watch that is
//! behind sends about 1 MiB from the hub's view. Progress is reported only between rounds, and only
//! for watches that aren't behind, so it never overtakes an event. Not here: finding the watches
//! that a change affects (`hub.rs`).

use std::{collections::BTreeMap, future::ready, mem, time::Duration};

use bytes::Bytes;
use quorate_etcd_proto::{
    Answer, Events, Status,
    etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_create_request::FilterType,
        watch_request::RequestUnion,
    },
    event_len,
};
use quorate_keys::{Change, Error, KeyRange, Keys, Revision};
use tokio::{
    task::yield_now,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};

use crate::{
    body::{Batch, Sink},
    call::Call,
    hub::Subscription,
    requests::Requests,
};

/// A watch's turn ends with the first complete revision that brings its events to this size.
const TURN_BYTES: usize = 1 << 20;

/// It also ends after this many changes of any key. A larger revision yields the thread as often.
const TURN_CHANGES: usize = 4_096;

/// The size of a fragment, unless one event is larger. etcd's clients accept 2 MiB.
const FRAGMENT_BYTES: usize = 1_536 << 10;

/// The watches of one stream. Each needs about 300 bytes besides its range.
const WATCHES_MAX: usize = 100_000;

/// How often the permissions of idle watches are checked. Others are checked before their events.
const PERMISSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The id in an answer to a progress request, and in a refusal.
const NO_WATCH: i64 = -1;

struct Watch {
    range: KeyRange,
    /// The first revision that it hasn't sent.
    next: Revision,
    /// The lowest revision that may be reported as its progress.
    progress_from: Revision,
    puts: bool,
    deletions: bool,
    with_previous: bool,
    fragments: bool,
    notifies_progress: bool,
    /// Whether it has sent no event since the last periodic notification was due.
    is_idle: bool,
}

struct Stream {
    call: Call,
    /// Flushed after each round.
    output: Batch,
    subscription: Subscription,
    watches: BTreeMap<i64, Watch>,
    /// The watches that may have events to send, and the revision at which to look for them.
    behind: BTreeMap<i64, Revision>,
    next_id: i64,
    /// The revision that all watches must reach before a progress request is answered.
    requested_progress: Option<Revision>,
    notifications_are_due: bool,
}

/// Serves a stream until the client cancels it. It continues after the client has closed its half.
pub(crate) async fn serve(call: Call, mut requests: Requests, sink: Sink) -> Result<(), Status> {
    let mut notifications = ticks(call.shared.options.progress_interval);
    let mut permission_checks = ticks(PERMISSION_CHECK_INTERVAL);
    let mut stream = Stream {
        subscription: call.shared.hub.subscribe(),
        call,
        output: Batch::new(sink),
        watches: BTreeMap::new(),
        behind: BTreeMap::new(),
        next_id: 0,
        requested_progress: None,
        notifications_are_due: false,
    };

    let mut is_reading = true;
    loop {
        tokio::select! { biased;
            _ = notifications.tick() => stream.notifications_are_due = true,
            _ = permission_checks.tick() => {
                stream.cancel_forbidden(stream.watches.keys().copied().collect()).await?;
            }
            request = requests.next::<WatchRequest>(), if is_reading => match request? {
                Some(request) => stream.handle(request).await?,
                None => is_reading = false,
            },
            () = stream.subscription.changed() => {}
            () = ready(()), if !stream.behind.is_empty() => yield_now().await,
        }
        stream.run_round().await?;
        stream.output.flush().await?;
    }
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Stream {
    async fn handle(&mut self, request: WatchRequest) -> Result<(), Status> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                self.cancel(request.watch_id, String::new()).await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                let starts = self.watches.values().map(|watch| watch.progress_from);
                let revision = self.call.backend().keys().revision();
                self.requested_progress = starts.max().map(|start| start.max(revision));
                Ok(())
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Status> {
        // The bytes are copied, because a slice would keep the whole buffer of the stream.
        let key = if request.key.is_empty() { &[0] } else { &request.key[..] };
        let range = KeyRange {
            key: Bytes::copy_from_slice(key),
            end: Bytes::copy_from_slice(&request.range_end),
        };
        let admitted = self.admit(&request, &range).await;

        let keys = self.call.backend().keys();
        let revision = keys.revision();
        let boundary = keys.boundary();
        drop(keys);
        let mut created = self.response(revision, NO_WATCH);
        created.created = true;
        let id = match admitted {
            Ok(id) => id,
            Err(cancel_reason) => {
                let refusal = WatchResponse { canceled: true, cancel_reason, ..created };
                return self.output.add(&refusal).await;
            }
        };

        let start = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        let filters = |filter: FilterType| request.filters.contains(&filter.into());
        let watch = Watch {
            range: range.clone(),
            next: start,
            progress_from: request.start_revision.max(revision),
            puts: !filters(FilterType::Noput),
            deletions: !filters(FilterType::Nodelete),
            with_previous: request.prev_kv,
            fragments: request.fragment,
            notifies_progress: request.progress_notify,
            is_idle: true,
        };
        self.watches.insert(id, watch);
        self.subscription.add(id, range);
        self.behind.insert(id, start);

        self.output.add(&WatchResponse { watch_id: id, ..created }).await?;
        if start < boundary { self.cancel_compacted(id, boundary).await } else { Ok(()) }
    }

    /// Returns the id of a new watch, or the reason why it is refused.
    async fn admit(
        &mut self,
        request: &WatchCreateRequest,
        range: &KeyRange,
    ) -> Result<i64, String> {
        if request.start_revision < 0 {
            return Err(Error::Compacted.to_string());
        }
        let permitted = self.call.rights().await.and_then(|rights| rights.check_read(range));
        permitted.map_err(|error| self.denial(error))?;

        if range.is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if self.watches.len() >= WATCHES_MAX {
            return Err(format!("too many watches on one stream: limit {WATCHES_MAX}"));
        }
        if request.watch_id != 0 {
            if self.watches.contains_key(&request.watch_id) {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
            }
            return Ok(request.watch_id);
        }

        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    /// Reports a missing permission, and returns the reason as etcd's Go client expects it.
    fn denial(&self, error: Error) -> String {
        let status = Status::from(error);
        self.call.report_denial(&status);
        format!("rpc error: code = {:?} desc = {}", status.code, status.message)
    }

    fn response(&self, revision: Revision, watch_id: i64) -> WatchResponse {
        WatchResponse { header: Some(self.call.header(revision)), watch_id, ..Default::default() }
    }

    /// Removes a watch. Returns whether it has existed.
    fn remove(&mut self, id: i64) -> bool {
        self.subscription.remove(id);
        self.behind.remove(&id);
        self.watches.remove(&id).is_some()
    }

    async fn cancel(&mut self, id: i64, cancel_reason: String) -> Result<(), Status> {
        if !self.remove(id) {
            return Ok(());
        }
        let response = self.response(self.call.backend().keys().revision(), id);
        self.output.add(&WatchResponse { canceled: true, cancel_reason, ..response }).await
    }

    async fn cancel_compacted(
        &mut self,
        id: i64,
        compact_revision: Revision,
    ) -> Result<(), Status> {
        self.remove(id);
        let response = self.response(0, id);
        self.output.add(&WatchResponse { canceled: true, compact_revision, ..response }).await
    }

    /// Cancels those of the watches whose range the caller may no longer read.
    async fn cancel_forbidden(&mut self, ids: Vec<i64>) -> Result<(), Status> {
        if ids.is_empty() {
            return Ok(());
        }

        let rights = self.call.rights().await;
        for id in ids {
            let permitted = match (&rights, self.watches.get(&id)) {
                (Ok(rights), Some(watch)) => rights.check_read(&watch.range),
                (Err(error), Some(_)) => Err(error.clone()),
                (_, None) => Ok(()),
            };
            if let Err(error) = permitted {
                self.cancel(id, self.denial(error)).await?;
            }
        }
        Ok(())
    }

    /// Gives each watch that is behind a turn, and then reports progress.
    async fn run_round(&mut self) -> Result<(), Status> {
        let (view, notes) = self.subscription.take(self.requested_progress.unwrap_or(0));
        let revision = view.revision();
        for (id, noted) in notes {
            if let Some(watch) = self.watches.get(&id) {
                self.behind.entry(id).or_insert(noted.max(watch.next));
            }
        }
        // A watch that begins after the view gets a note when its time has come.
        self.behind.retain(|_, from| *from <= revision);

        let ids: Vec<i64> = self.behind.keys().copied().collect();
        self.subscription.report_behind(ids.len());
        self.cancel_forbidden(ids.clone()).await?;

        #[cfg(feature = "mutants")]
        if crate::mutants::is_on(crate::mutants::Mutant::EarlyProgress) {
            let behind = mem::take(&mut self.behind);
            self.report_progress(revision).await?;
            self.behind = behind;
        }

        // The view is given up before a wait for the client, which may take any time. The turns
        // that follow read the same revisions from a newer view.
        let mut view = Some(view);
        for id in ids {
            let view = view.take().unwrap_or_else(|| self.call.backend().keys());
            self.take_turn(id, view, revision).await?;
        }
        drop(view);

        self.subscription.report_behind(self.behind.len());
        self.report_progress(revision).await
    }

    /// Sends a watch's next events, up to the revision `last`.
    async fn take_turn(&mut self, id: i64, view: Keys, last: Revision) -> Result<(), Status> {
        let (Some(watch), Some(from)) = (self.watches.get_mut(&id), self.behind.remove(&id)) else {
            return Ok(());
        };
        let read = watch.read(&view, from, last).await;
        let boundary = view.boundary();
        drop(view);
        let Ok(changes) = read else { return self.cancel_compacted(id, boundary).await };

        if watch.next <= last {
            self.behind.insert(id, watch.next);
        }
        watch.is_idle &= changes.is_empty();

        let header = self.call.header(last);
        let mut rest = &changes[..];
        while !rest.is_empty() {
            let (now, later) = rest.split_at(watch.message_length(rest));
            let events = Events {
                watch_id: id,
                changes: now.into(),
                with_previous: watch.with_previous,
                fragment: !later.is_empty(),
            };
            self.output.add_answer(Answer::events(self.output.format(), &header, events)).await?;
            rest = later;
        }
        Ok(())
    }

    /// Sends the notifications that are due. Watches that aren't behind have reached `revision`.
    async fn report_progress(&mut self, revision: Revision) -> Result<(), Status> {
        if self.behind.is_empty() && self.requested_progress.is_some_and(|least| least <= revision)
        {
            // A watch that was created after the request may begin later.
            let starts = self.watches.values().map(|watch| watch.progress_from);
            self.requested_progress = starts.max().filter(|start| *start > revision);
            if self.requested_progress.is_none() {
                self.output.add(&self.response(revision, NO_WATCH)).await?;
            } else {
                self.subscription.wake();
            }
        }

        if !mem::take(&mut self.notifications_are_due) {
            return Ok(());
        }
        let mut idle = Vec::new();
        for (id, watch) in &mut self.watches {
            let has_arrived = watch.progress_from <= revision && !self.behind.contains_key(id);
            if mem::replace(&mut watch.is_idle, true) && watch.notifies_progress && has_arrived {
                idle.push(*id);
            }
        }
        for id in idle {
            self.output.add(&self.response(revision, id)).await?;
        }
        Ok(())
    }
}

impl Watch {
    /// Returns the events of one turn, and moves the position behind them.
    ///
    /// Errors: `from` is compacted.
    async fn read(
        &mut self,
        view: &Keys,
        from: Revision,
        last: Revision,
    ) -> Result<Vec<Change>, Error> {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut current = from;
        self.next = last + 1;

        for (seen, change) in view.changes_from(from)?.enumerate() {
            let revision = change.version.mod_revision();
            let is_enough = bytes >= TURN_BYTES || seen >= TURN_CHANGES;
            if revision > last || (revision > current && is_enough) {
                self.next = self.next.min(revision);
                break;
            }
            current = revision;

            let is_wanted = if change.version.is_deletion() { self.deletions } else { self.puts };
            #[cfg(feature = "mutants")]
            if crate::mutants::is_on(crate::mutants::Mutant::SkippedEvent) && revision % 61 == 0 {
                continue;
            }
            if is_wanted && self.range.contains(change.version.key()) {
                bytes += event_len(&change, self.with_previous);
                events.push(change);
            }
            if (seen + 1).is_multiple_of(TURN_CHANGES) {
                yield_now().await;
            }
        }
        Ok(events)
    }

    /// Returns how many of the events belong into the next message.
    fn message_length(&self, events: &[Change]) -> usize {
        if !self.fragments {
            return events.len();
        }

        let mut bytes = 0;
        let fitting = events.iter().take_while(|change| {
            bytes += event_len(change, self.with_previous);
            bytes <= FRAGMENT_BYTES
        });
        fitting.count().max(1)
    }
}
