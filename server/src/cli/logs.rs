//! Structured logs on standard error, with one subscriber for the process.
//!
//! The format `json` writes an object per line, with the event's fields (`session`, `xid`, `zxid`,
//! `node`) at the top level; `pretty` writes a line for people. The filter has the syntax of
//! `tracing`. Each call site can only log a limited number of events per second, because logging
//! blocks the calling thread, which may be the apply thread: if ten thousand sessions expire at
//! once, writes must not have to wait for the log. Suppressed events are counted; [`held_back`]
//! returns their number.
//!
//! Not here: log files and rotation, which are left to the process supervisor. No event contains
//! secrets.

use std::{
    collections::HashMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use quorate_cli::exit::{Failure, Outcome};
use quorate_node::{
    config::{Log, log_filter},
    recent_log::RECENT,
};
use tracing::{Event, Metadata, Subscriber, callsite::Identifier};
use tracing_subscriber::{
    Layer,
    layer::{Context, Filter, SubscriberExt},
    util::SubscriberInitExt,
};

/// Starts logging. Call it once, before the first event.
///
/// Errors: Usage for an invalid filter.
pub fn start(log: &Log) -> Outcome {
    let filter =
        log_filter::read(&log.level).map_err(|why| Failure::usage(format!("log.level: {why}")))?;

    let layer = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let limit = SiteLimit::default();
    // For `quorate debug bundle`.
    let recent = tracing_subscriber::fmt::layer().with_writer(&RECENT);
    let recent = recent.json().flatten_event(true).with_current_span(true).with_span_list(false);
    let layer = if log.format == "json" {
        let layer = layer.json().flatten_event(true).with_current_span(true).with_span_list(false);
        layer.and_then(recent).with_filter(limit).boxed()
    } else {
        // See https://no-color.org.
        let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let has_colours = !is_plain && std::io::IsTerminal::is_terminal(&std::io::stderr());
        layer.with_ansi(has_colours).and_then(recent).with_filter(limit).boxed()
    };

    let started = tracing_subscriber::registry().with(filter).with(layer).try_init();
    started.map_err(|error| Failure::failed(format!("logging cannot be started: {error}")))
}

/// Events of one call site per second; further ones are suppressed.
const PER_SITE_AND_SECOND: u32 = 100;

static HELD_BACK: AtomicU64 = AtomicU64::new(0);

/// Returns how many events were suppressed since the last call.
pub fn held_back() -> u64 {
    HELD_BACK.swap(0, Ordering::Relaxed)
}

/// The number of events of each call site in the current second.
#[derive(Debug, Default)]
struct SiteLimit(Mutex<HashMap<Identifier, (Option<Instant>, u32)>>);

impl SiteLimit {
    fn admits(&self, site: Identifier, now: Instant) -> bool {
        // A panic can't leave inconsistent data here, so a poisoned lock is safe to use.
        let mut sites = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (since, count) = sites.entry(site).or_default();
        if since.is_none_or(|since| now - since >= Duration::from_secs(1)) {
            (*since, *count) = (Some(now), 0);
        }
        *count += 1;
        *count <= PER_SITE_AND_SECOND
    }
}

impl<S: Subscriber> Filter<S> for SiteLimit {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        let admitted = self.admits(event.metadata().callsite(), Instant::now());
        if !admitted {
            HELD_BACK.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_site_logs_a_limited_number_of_events_in_each_second() {
        let limit = SiteLimit::default();
        let site =
            tracing::callsite!(name: "site", kind: tracing::metadata::Kind::EVENT, fields: a);
        let site = tracing::callsite::Callsite::metadata(site).callsite();
        let start = Instant::now();
        let admitted =
            (0..PER_SITE_AND_SECOND + 50).filter(|_| limit.admits(site.clone(), start)).count();
        assert_eq!(admitted, PER_SITE_AND_SECOND as usize);
        assert!(limit.admits(site, start + Duration::from_secs(1)));
    }
}
