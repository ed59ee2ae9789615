//! Runs a command while something is held, such as a lock. The command gets the fencing token, a
//! warning when the lock is about to be lost, and has exited before another client can have it.
//!
//! The command has its own process group, and what is held is released only after all processes of
//! the group have exited. Signals to this process are passed on to the group. The group gets
//! SIGTERM when what is held is about to be lost (no ping was confirmed for two thirds of the
//! session timeout) or was taken away. SIGKILL follows before the cluster can have granted it to
//! another client: a tenth of the timeout before the deadline, or, if it was taken away, a third of
//! the timeout after the SIGTERM. Between this process and the command there is a third one, the
//! keeper (`keeper.rs`). It knows the deadline, too, and kills the group itself if this process is
//! stopped, frozen or killed.
//!
//! The exit code is that of the first process of the group: its own, 128 and the signal's number if
//! a signal killed it, 126 if it can't be executed, 127 if it doesn't exist. Not here: processes
//! that leave the group.

use std::{
    ffi::OsString,
    fmt::Display,
    os::unix::process::ExitStatusExt,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use quorate_client::recipes::Loss;
use rustix::process::{Pid, Signal};
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    control::{self, now_ms},
    keeper::exit_code,
    process_group::ProcessGroup,
    signals::{Signals, is_stopping},
};
use crate::{
    Globals,
    exit::{Failure, Outcome},
};

/// How often to check whether the command may still run.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(50);

/// The name of the command that runs the keeper.
pub(crate) const KEEPER: &str = "keeper";

/// Something that is held while a command runs.
pub(crate) trait Lease {
    /// Returns why it was lost; `None` if it is still held.
    fn loss(&self) -> Option<Loss>;
    /// Returns for how long it is certainly still held.
    fn time_left(&self) -> Duration;
    /// Returns for how long it is held after each confirmation.
    fn timeout(&self) -> Duration;
}

/// A command with its variables and input.
#[derive(Clone, Debug)]
pub(super) struct Command {
    arguments: Vec<OsString>,
    variables: Vec<(&'static str, String)>,
    input: Option<Vec<u8>>,
}

impl Command {
    pub(super) fn new(arguments: &[OsString]) -> Self {
        Self { arguments: arguments.to_vec(), variables: Vec::new(), input: None }
    }

    pub(super) fn variable(mut self, name: &'static str, value: impl Display) -> Self {
        self.variables.push((name, value.to_string()));
        self
    }

    /// Sets the standard input. By default the command has that of this process.
    pub(super) fn input(mut self, input: Vec<u8>) -> Self {
        self.input = Some(input);
        self
    }
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ended {
    pub(super) exit_code: u8,
    /// Whether a signal has asked to stop all work while the command was running.
    pub(super) stop: bool,
}

/// Runs a command until no process of its group is running any more. It is killed if what is held
/// is lost.
///
/// Errors: Failed if no process can be started.
pub(super) async fn run(
    globals: &Globals,
    what: &str,
    lease: &impl Lease,
    command: Command,
    signals: &mut Signals,
) -> Outcome<Ended> {
    let failed = |error| Failure::failed(format!("the command cannot be started: {error}"));
    let listener = control::Listener::bind().map_err(failed)?;

    let mut child = tokio::process::Command::new(std::env::current_exe()?);
    child.arg(KEEPER).arg("--").args(&command.arguments).envs(command.variables);
    child.env(control::VARIABLE, listener.name());
    child.process_group(0).stdin(if command.input.is_some() {
        Stdio::piped()
    } else {
        Stdio::inherit()
    });
    let mut child = child.spawn().map_err(failed)?;
    // Taken out, because waiting for the process would close it.
    let pipe = child.stdin.take();

    let pid = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
    let pid = pid.ok_or_else(|| Failure::failed("the keeper of the command has no process id"))?;
    let not_started = |status| Ended { exit_code: exit_code(status), stop: false };
    let mut keeper = tokio::select! {
        keeper = listener.accept(pid) => keeper.map_err(failed)?,
        ended = child.wait() => return Ok(not_started(ended?)),
    };
    keeper.set_deadline(deadline_ms(lease, None)).await;
    let Some(group) = keeper.group().await else { return Ok(not_started(child.wait().await?)) };
    let mut group = ProcessGroup::new(group);

    let feed = async {
        if let (Some(mut pipe), Some(input)) = (pipe, command.input) {
            // A command may exit without reading all of its input.
            let _ = pipe.write_all(&input).await;
        }
        std::future::pending::<()>().await
    };
    tokio::pin!(feed);

    let mut tick = interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut warned = None::<Instant>;
    let mut killed = false;
    let mut stop = false;
    let mut kill = |group: &ProcessGroup| {
        group.send(Signal::KILL);
        if !std::mem::replace(&mut killed, true) {
            globals.output().remark(&format!(
                "quorate: {what} is lost: {}; the command is killed",
                reason(lease)
            ));
        }
    };

    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            signal = signals.next() => {
                group.send(signal);
                stop |= is_stopping(signal);
            }
            () = &mut feed => {}
            _ = tick.tick() => {
                match (required_action(lease, warned.map(|at| at.elapsed())), warned) {
                    (Action::Continue, _) | (Action::Terminate, Some(_)) => {}
                    (Action::Terminate, None) => {
                        warned = Some(Instant::now());
                        let why = reason(lease);
                        globals.output().remark(&format!(
                            "quorate: {what} is being lost: {why}; the command gets SIGTERM"
                        ));
                        group.send(Signal::TERM);
                    }
                    (Action::Kill, _) => kill(&group),
                }
                keeper.set_deadline(deadline_ms(lease, warned.map(|at| at.elapsed()))).await;
            }
        }
    };

    let Some(end) = keeper.end().await else {
        // Something else has killed the keeper, so this process has to stop the command.
        while group.is_running() {
            group.send(Signal::KILL);
            sleep(CHECK_EVERY).await;
        }
        return Ok(Ended { exit_code: exit_code(status), stop });
    };

    let status = ExitStatus::from_raw(end.status);
    if status.signal() == Some(Signal::KILL.as_raw())
        && required_action(lease, None) == Action::Kill
    {
        // The keeper was faster, or this process was stopped. This call only prints the reason.
        kill(&group);
    }
    Ok(Ended { exit_code: exit_code(status), stop: stop || end.interrupted })
}

/// Returns why what is held is lost, or is about to be.
pub(crate) fn reason(lease: &impl Lease) -> String {
    lease.loss().map_or_else(|| "the cluster does not answer".into(), |loss| loss.to_string())
}

/// Returns the deadline for the keeper: when the command must have exited if the cluster doesn't
/// answer any more. `warned`: how long ago the command got SIGTERM.
pub(crate) fn deadline_ms(lease: &impl Lease, warned: Option<Duration>) -> u64 {
    let time_left = u64::try_from(time_to_kill(lease, warned).as_millis()).unwrap_or(u64::MAX);
    now_ms().saturating_add(time_left)
}

/// What has to happen to the command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// The command may continue.
    Continue,
    /// The command should exit now.
    Terminate,
    /// The command must be killed now.
    Kill,
}

/// Returns whether the command has to stop. `warned`: how long ago it got SIGTERM.
pub(crate) fn required_action(lease: &impl Lease, warned: Option<Duration>) -> Action {
    if time_to_kill(lease, warned).is_zero() {
        Action::Kill
    } else if lease.loss().is_some() || lease.time_left() <= lease.timeout() / 3 {
        Action::Terminate
    } else {
        Action::Continue
    }
}

/// Returns how long the command may still run if the cluster doesn't answer any more.
fn time_to_kill(lease: &impl Lease, warned: Option<Duration>) -> Duration {
    let timeout = lease.timeout();
    match lease.loss() {
        Some(Loss::Taken(_)) => (timeout / 3).saturating_sub(warned.unwrap_or_default()),
        Some(_) => Duration::ZERO,
        None => lease.time_left().saturating_sub(timeout / 10),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed(Option<Loss>, u64);

    impl Lease for Fixed {
        fn loss(&self) -> Option<Loss> {
            self.0.clone()
        }

        fn time_left(&self) -> Duration {
            Duration::from_millis(self.1)
        }

        fn timeout(&self) -> Duration {
            Duration::from_secs(9)
        }
    }

    #[test]
    fn the_command_is_warned_in_time_and_killed_before_the_deadline() {
        let one_second = Some(Duration::from_secs(1));
        let after_limit = Some(Duration::from_secs(4));
        assert_eq!(required_action(&Fixed(None, 8_000), None), Action::Continue);
        assert_eq!(required_action(&Fixed(None, 3_000), None), Action::Terminate);
        assert_eq!(required_action(&Fixed(None, 900), one_second), Action::Kill);
        assert_eq!(
            required_action(&Fixed(None, 8_000), one_second),
            Action::Continue,
            "the connection is back"
        );
        assert_eq!(required_action(&Fixed(Some(Loss::Session), 0), None), Action::Kill);
        let taken = Fixed(Some(Loss::Taken("x".into())), 0);
        assert_eq!(required_action(&taken, None), Action::Terminate);
        assert_eq!(required_action(&taken, one_second), Action::Terminate, "time to end");
        assert_eq!(required_action(&taken, after_limit), Action::Kill);
    }
}
