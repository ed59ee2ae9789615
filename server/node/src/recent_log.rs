//! The newest events of the log, kept in memory for `quorate debug bundle`.
//!
//! Warnings and errors are also kept separately, so that ordinary events don't displace them. Not
//! here: which events are logged (`server/src/cli/logs.rs`).

use std::{
    collections::VecDeque,
    io,
    sync::{Mutex, PoisonError},
};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Maximum size of each of the two lists, in bytes.
const BYTES_MAX: usize = 512 << 10;

/// The events of this process, as lines of JSON.
pub static RECENT: RecentLog = RecentLog { all: Lines::new(), warnings: Lines::new() };

/// The newest events.
#[derive(Debug)]
pub struct RecentLog {
    all: Lines,
    warnings: Lines,
}

impl RecentLog {
    /// Returns all newest events, the oldest of them first.
    pub fn all(&self) -> String {
        self.all.text()
    }

    /// Returns the newest warnings and errors, the oldest of them first. Slow requests are among
    /// them.
    pub fn warnings(&self) -> String {
        self.warnings.text()
    }
}

#[derive(Debug)]
struct Lines(Mutex<Kept>);

#[derive(Debug)]
struct Kept {
    lines: VecDeque<String>,
    bytes: usize,
}

impl Lines {
    const fn new() -> Self {
        Self(Mutex::new(Kept { lines: VecDeque::new(), bytes: 0 }))
    }

    fn add(&self, line: String) {
        // A panic can't leave inconsistent data here, so a poisoned lock is safe to use.
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.bytes += line.len();
        kept.lines.push_back(line);
        while kept.bytes > BYTES_MAX
            && let Some(oldest) = kept.lines.pop_front()
        {
            kept.bytes -= oldest.len();
        }
    }

    fn text(&self) -> String {
        let kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.lines.iter().map(String::as_str).collect()
    }
}

/// Receives one event.
#[derive(Debug)]
pub struct EventWriter {
    log: &'static RecentLog,
    is_warning: bool,
}

impl io::Write for EventWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(event);
        if self.is_warning {
            self.log.warnings.add(line.clone().into_owned());
        }
        self.log.all.add(line.into_owned());
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for &'static RecentLog {
    type Writer = EventWriter;

    fn make_writer(&self) -> Self::Writer {
        EventWriter { log: self, is_warning: false }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self::Writer {
        EventWriter { log: self, is_warning: *event.level() <= Level::WARN }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn old_events_are_dropped_and_warnings_stay() {
        static LOG: RecentLog = RecentLog { all: Lines::new(), warnings: Lines::new() };
        let log = &LOG;
        EventWriter { log, is_warning: true }.write_all(b"disk is slow\n").expect("in memory");
        assert_eq!(log.all(), "disk is slow\n");
        let event = format!("{}\n", "x".repeat(999));
        for _ in 0..BYTES_MAX / 1_000 + 1 {
            log.make_writer().write_all(event.as_bytes()).expect("in memory");
        }
        assert!(
            log.all().len() <= BYTES_MAX && !log.all().contains("slow"),
            "{} bytes",
            log.all().len()
        );
        assert_eq!(log.warnings(), "disk is slow\n");
    }
}
