//! The keeper: the process between a `quorate` process such as `lock run` (below: the parent) and
//! its command.
//!
//! The parent has the session, so if anything stops or kills the parent, the command must not
//! continue to run. That is why the keeper is a process in its own group, which signals to the
//! parent or to the command don't reach. Its tasks:
//!
//! - It exits when no process of the command's group is running any more, not when the first one
//!   exits.
//! - It kills the whole group when the parent has exited, and at the last deadline that the parent
//!   has sent, even if the parent is frozen.
//! - It does the job control that a shell expects. The command has the terminal while it needs it,
//!   and then the shell gets it back. Ctrl-Z stops the command and the parent together, and so does
//!   stopping the parent; when the parent continues, the command does, too.
//!
//! Not here: processes that have left the group, as daemons do; signals to the parent, which it
//! passes on itself.

use std::{
    ffi::OsString,
    io,
    os::unix::process::{CommandExt, ExitStatusExt},
    process::{self, ExitStatus},
    time::{Duration, Instant},
};

use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpgid, getppid, kill_process_group, waitpid,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{MissedTickBehavior, interval},
};

use super::{
    control::{self, End, ToParent, now_ms},
    process_group::{self, ProcessGroup},
    signals::Signals,
    terminal::Terminal,
};
use crate::exit::{Exit, Failure, Outcome};
use crate::parent;

/// How often the keeper checks the deadline, the parent and the processes of the group.
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// A job of a shell stops at once. A job without a shell doesn't stop at all, and then the command
/// must continue.
const STOPS_WITHIN: Duration = Duration::from_millis(500);

/// Arguments of `keeper`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Example: quorate keeper -- true")]
pub struct KeeperArgs {
    /// The command to run.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Returns the exit code of a process, like a shell.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(255);
    u8::try_from(code).unwrap_or(255)
}

/// Runs a command, and exits with its exit code.
///
/// Errors: Failed if the parent that started this process has exited; CannotRun, NoCommand.
pub async fn keep(args: KeeperArgs) -> Outcome {
    let (program, arguments) =
        args.command.split_first().ok_or_else(|| Failure::usage("no command"))?;
    let mut command = process::Command::new(program);
    command.args(arguments).env_remove(parent::PARENT_VARIABLE).env_remove(control::VARIABLE);

    // Handled, so that they don't kill the keeper. The command starts with the default handlers.
    let signals = Signals::install()?;
    let Ok(name) = std::env::var(control::VARIABLE) else {
        return keep_alone(command, signals).await;
    };

    command.env(control::COMMAND_VARIABLE, &name);
    let parent = ToParent::connect(&name).await;
    let parent = parent.map_err(|error| {
        Failure::failed(format!("the process that started this one is gone: {error}"))
    })?;
    let end = keep_for(parent, command, signals).await?;
    process::exit(exit_code(ExitStatus::from_raw(end.status)).into())
}

fn started(command: &mut process::Command) -> Outcome<Pid> {
    let child = command.spawn().map_err(|error| {
        let exit =
            if error.kind() == io::ErrorKind::NotFound { Exit::NoCommand } else { Exit::CannotRun };
        Failure::new(exit, format!("{}: {error}", command.get_program().display()))
    })?;
    let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    pid.ok_or_else(|| Failure::failed("the command has no process id"))
}

async fn keep_for(
    mut connection: ToParent,
    mut command: process::Command,
    mut signals: Signals,
) -> Outcome<End> {
    let mut children = signal(SignalKind::child())?;
    let parent =
        getppid().ok_or_else(|| Failure::failed("the process that started this one is gone"))?;
    let job = getpgid(Some(parent)).map_err(io::Error::from)?;
    let child = started(command.process_group(0))?;
    // This fails if the parent was killed just now. The keeper must stay, and kill the command.
    let _ = connection.started(child).await;

    let mut keeper = Keeper {
        parent,
        job,
        terminal: Terminal::controlling(),
        shares_job: None,
        wants_terminal: false,
        stopped: None,
        child,
        group: ProcessGroup::new(child),
        end: None,
    };
    let mut tick = interval(CHECK_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let closed = connection.is_closed();
        enforce_deadline(&connection, &keeper.group, now_ms());
        keeper.wait_for_child()?;

        if let Some(end) = keeper.end
            && !keeper.group.is_running()
        {
            // This fails if the parent was killed, and then it needs no result.
            let _ = connection.ended(end).await;
            return Ok(end);
        }

        keeper.follow_job();
        tokio::select! {
            _ = tick.tick() => {}
            _ = children.recv() => {}
            _ = signals.next() => {}
            () = connection.changed(), if !closed => {}
        }
    }
}

/// Kills the command's group if the parent has exited, or if its last deadline has come.
fn enforce_deadline(connection: &ToParent, group: &ProcessGroup, now_ms: u64) {
    if connection.is_closed() || now_ms >= connection.deadline_ms() {
        group.send(Signal::KILL);
    }
}

struct Keeper {
    parent: Pid,
    /// The parent's process group, which a shell sees as its job.
    job: Pid,
    terminal: Option<Terminal>,
    /// Whether the job has other processes, such as a script or the other end of a pipe; `None` if
    /// that wasn't checked yet.
    shares_job: Option<bool>,
    /// Whether the command has asked for the terminal.
    wants_terminal: bool,
    stopped: Option<Stopped>,
    child: Pid,
    group: ProcessGroup,
    /// How the first process of the command ended. Others of its group may still be running.
    end: Option<End>,
}

/// The command is stopped, and the job is stopped or is going to be.
struct Stopped {
    since: Instant,
    /// Whether the parent was stopped, too.
    parent_too: bool,
}

impl Stopped {
    /// Whether the command must continue, given that the parent is running.
    fn is_over(&self, now: Instant) -> bool {
        self.parent_too || now.duration_since(self.since) > STOPS_WITHIN
    }
}

impl Keeper {
    fn foreground(&self) -> Option<Pid> {
        self.terminal.as_ref()?.foreground()
    }

    fn set_foreground(&self, group: Pid) {
        if let Some(terminal) = &self.terminal {
            terminal.set_foreground(group);
        }
    }

    fn wait_for_child(&mut self) -> Outcome {
        while self.end.is_none() {
            match waitpid(Some(self.child), WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(None) => return Ok(()),
                Ok(Some((_, status))) => match status.stopping_signal() {
                    Some(signal) => self.child_stopped(signal),
                    None => self.child_ended(status),
                },
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(io::Error::from(error).into()),
            }
        }
        Ok(())
    }

    fn child_ended(&mut self, status: WaitStatus) {
        let had_terminal = self.foreground() == Some(self.group.id());
        let key = [Signal::INT, Signal::QUIT]
            .into_iter()
            .find(|key| status.terminating_signal() == Some(key.as_raw()));
        self.end =
            Some(End { status: status.as_raw(), interrupted: had_terminal && key.is_some() });
        if had_terminal {
            self.set_foreground(self.job);
            // If all processes were in one group, the key would have reached all of them, and ended
            // a script, too.
            if let Some(key) = key.filter(|_| self.shares_job()) {
                let _ = kill_process_group(self.job, key);
            }
        }
    }

    fn child_stopped(&mut self, signal: i32) {
        if self.stopped.is_some() {
            return;
        }

        let foreground = self.foreground();
        let had_terminal = foreground == Some(self.group.id());
        let needs_terminal =
            [Signal::TTIN, Signal::TTOU].iter().any(|needs| needs.as_raw() == signal);
        if needs_terminal {
            self.wants_terminal = true;
            if had_terminal || foreground == Some(self.job) {
                return self.resume();
            }
        }

        if had_terminal {
            self.set_foreground(self.job);
        } else if !needs_terminal && signal != Signal::TSTP.as_raw() {
            // Something else has stopped only the command, and will also continue it.
            return;
        }

        // The system ignores this signal if there is no shell that could continue the job.
        let _ = kill_process_group(self.job, Signal::TSTP);
        self.stopped = Some(Stopped { since: Instant::now(), parent_too: false });
    }

    /// Stops and continues the command together with the parent, and gives it the terminal if it
    /// needs it.
    fn follow_job(&mut self) {
        let parent_is_stopped = process_group::is_stopped(self.parent);
        match &mut self.stopped {
            None if parent_is_stopped => {
                self.group.send(Signal::STOP);
                self.stopped = Some(Stopped { since: Instant::now(), parent_too: true });
            }
            None => self.lend_terminal(),
            Some(stopped) if parent_is_stopped => stopped.parent_too = true,
            Some(stopped) if stopped.is_over(Instant::now()) => self.resume(),
            Some(_) => {}
        }
    }

    fn resume(&mut self) {
        self.stopped = None;
        self.lend_terminal();
        self.group.send(Signal::CONT);
    }

    /// Gives the terminal to the command if the job has it. If the job has other processes, they
    /// may need the terminal as well, so the command gets it only after it has tried to use it.
    fn lend_terminal(&mut self) {
        let needs_terminal = self.end.is_none()
            && self.terminal.is_some()
            && (self.wants_terminal || !self.shares_job());
        // Checked last: finding the processes of the job takes long enough for Ctrl-Z to give the
        // terminal to the shell.
        if needs_terminal && self.foreground() == Some(self.job) {
            self.set_foreground(self.group.id());
            // If Ctrl-Z has stopped the job in the meantime, the shell may have taken the terminal
            // back before this.
            if process_group::is_stopped(self.parent)
                && let Some(shell) = process_group::starter_of(self.parent, self.job)
            {
                self.set_foreground(shell);
            }
        }
    }

    fn shares_job(&mut self) -> bool {
        let job = self.job;
        let shares = || process_group::members(job).map_or(true, |members| members.len() > 1);
        *self.shares_job.get_or_insert_with(shares)
    }
}

/// Runs a command in the keeper's own process group, because no `quorate` process waits for it. If
/// the environment names a parent process, kills the group when that process has exited.
async fn keep_alone(mut command: process::Command, mut signals: Signals) -> Outcome {
    parent::signal_on_parent_exit(Signal::TERM)?;
    let child = started(&mut command)?;
    let mut children = signal(SignalKind::child())?;
    loop {
        if let Some((_, status)) =
            waitpid(Some(child), WaitOptions::NOHANG).map_err(io::Error::from)?
        {
            process::exit(exit_code(ExitStatus::from_raw(status.as_raw())).into())
        }
        tokio::select! {
            _ = children.recv() => {}
            _ = signals.next() => if parent::parent_is_gone() {
                let group = rustix::process::getpgrp();
                kill_process_group(group, Signal::KILL).map_err(io::Error::from)?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_those_of_shells() {
        assert_eq!(exit_code(ExitStatus::from_raw(3 << 8)), 3);
        assert_eq!(exit_code(ExitStatus::from_raw(9)), 137);
    }

    /// Returns both ends of a connection on which the parent has sent a deadline.
    async fn connect(deadline_ms: u64) -> (control::ToKeeper, ToParent) {
        let listener = control::Listener::bind().expect("a name");
        let name = listener.name().to_owned();
        let parent = async {
            let mut keeper = listener.accept(rustix::process::getpid()).await.expect("a keeper");
            keeper.set_deadline(deadline_ms).await;
            keeper
        };

        let (to_keeper, to_parent) = tokio::join!(parent, ToParent::connect(&name));
        (to_keeper, to_parent.expect("a parent"))
    }

    /// Whether the keeper kills a command when its clock shows this time.
    fn kills_at(connection: &ToParent, now_ms: u64) -> bool {
        let mut command =
            process::Command::new("sleep").arg("600").process_group(0).spawn().expect("it runs");
        let group = ProcessGroup::new(Pid::from_child(&command));
        enforce_deadline(connection, &group, now_ms);

        // The first signal decides how the command ends.
        group.send(Signal::TERM);
        command.wait().expect("ours").signal() == Some(Signal::KILL.as_raw())
    }

    #[tokio::test]
    async fn a_command_is_killed_if_the_parent_ends_while_it_starts() {
        let (parent, connection) = connect(u64::MAX).await;
        drop(parent);
        let mut command = process::Command::new("sleep");
        command.arg("600");

        let signals = Signals::install().expect("the handlers");
        let end = keep_for(connection, command, signals).await.expect("the keeper stays");
        assert_eq!(ExitStatus::from_raw(end.status).signal(), Some(Signal::KILL.as_raw()));
    }

    #[tokio::test]
    async fn a_command_is_killed_at_the_last_deadline_and_not_before() {
        let (mut parent, mut connection) = connect(1_000).await;
        assert!(!kills_at(&connection, 999));
        assert!(kills_at(&connection, 1_000));

        parent.set_deadline(5_000).await;
        connection.changed().await;
        assert!(!kills_at(&connection, 4_999), "the session was renewed");
        assert!(kills_at(&connection, 3_600_000), "the machine was suspended");

        parent.set_deadline(2_000).await;
        connection.changed().await;
        assert!(kills_at(&connection, 2_000), "a deadline can also move closer");
    }

    #[tokio::test]
    async fn a_command_is_killed_before_its_deadline_if_the_parent_has_exited() {
        let (parent, mut connection) = connect(1_000).await;
        drop(parent);
        connection.changed().await;
        assert!(kills_at(&connection, 0));
    }

    #[test]
    fn a_stopped_command_continues_if_its_job_does_not_stop_in_time() {
        let since = Instant::now();
        let waiting = Stopped { since, parent_too: false };
        assert!(!waiting.is_over(since + STOPS_WITHIN));
        assert!(waiting.is_over(since + STOPS_WITHIN + Duration::from_millis(1)));
        assert!(
            Stopped { since, parent_too: true }.is_over(since),
            "the parent was stopped and has continued"
        );
    }
}
