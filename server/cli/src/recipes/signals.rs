//! The signals that this process handles itself, to pass them on to its command or to close its
//! session.
//!
//! A signal that was ignored when this process started stays ignored, here and in the command, so
//! `nohup` works. SIGKILL and SIGSTOP can't be handled. SIGTSTP, SIGTTIN, SIGTTOU and SIGCONT keep
//! their default behaviour, and `keeper.rs` follows them.

use std::{fs, future::poll_fn, io, task::Poll};

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::Outcome;

/// Signals by which users, shells and service managers ask a program to exit.
const STOPPING: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

/// Signals with a meaning only for the command. They would kill this process if it didn't handle
/// them.
const OTHERS: [Signal; 7] = [
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::POWER,
];

/// Receives signals, instead of the default behaviour.
pub(crate) struct Signals {
    all: Vec<(Signal, tokio::signal::unix::Signal)>,
}

impl Signals {
    /// Begins to handle every signal that can be passed on and isn't ignored.
    pub(crate) fn install() -> io::Result<Self> {
        let ignored = ignored(&fs::read_to_string("/proc/self/status").unwrap_or_default());
        let handled = STOPPING.into_iter().chain(OTHERS).chain([Signal::WINCH]);
        let handled = handled.filter(|handled| ignored & (1 << (handled.as_raw() - 1)) == 0);
        let all =
            handled.map(|handled| Ok((handled, signal(SignalKind::from_raw(handled.as_raw()))?)));
        Ok(Self { all: all.collect::<io::Result<_>>()? })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut all = self.all.iter_mut();
            let came = all.find_map(|(signal, stream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            });
            came.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for the next signal that ends a process without a command.
    pub(crate) async fn ending(&mut self) -> Signal {
        loop {
            match self.next().await {
                // The size of the terminal window has changed, which is no reason to exit.
                Signal::WINCH => {}
                signal => return signal,
            }
        }
    }
}

/// Runs `work` unless a signal ends this process first. Then `work` is dropped, which removes
/// temporary files.
///
/// Errors: those of `work`; Failed if signals can't be handled.
pub async fn unless_signalled<T>(work: impl Future<Output = Outcome<T>>) -> Outcome<T> {
    let mut signals = Signals::install()?;
    let signal = tokio::select! {
        done = work => return done,
        signal = signals.ending() => signal,
    };
    std::process::exit(exit_code(signal).into())
}

/// Whether a signal asks to stop all work, and not only the current command.
pub(crate) fn is_stopping(signal: Signal) -> bool {
    STOPPING.contains(&signal)
}

/// Returns the exit code of a process that was killed by a signal, like a shell.
pub(crate) fn exit_code(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(255)
}

/// Returns the ignored signals from `/proc/<pid>/status`, one bit for each.
fn ignored(status: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    line.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_signals_are_read() {
        assert_eq!(ignored("Name:\tquorate\nSigIgn:\t0000000000001001\nSigCgt:\t0\n"), 0x1001);
        assert_eq!(ignored(""), 0);
    }

    #[test]
    fn exit_codes_are_those_of_shells() {
        assert_eq!((exit_code(Signal::INT), exit_code(Signal::TERM)), (130, 143));
    }
}
