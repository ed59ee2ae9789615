//! [`Process`]: the worker's process, with pipes to and from it. It runs for as long as the
//! membership is certain.
//!
//! Its keeper is the same as for all commands that run while something is held
//! (`../recipes/keeper.rs`). It kills the worker's process group at the latest deadline that it has
//! received, even if this process is frozen or killed.
//!
//! Not here: what the worker reads and writes (`worker.rs`).

use std::{ffi::OsString, io, process::Stdio, time::Duration};

use quorate_client::{Client, recipes::Loss};
use rustix::process::{Pid, Signal};
use tokio::{
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{Instant, Interval, MissedTickBehavior, interval},
};

use crate::{
    exit::{Failure, Outcome},
    output::Output,
    recipes::{
        child::{Action, CHECK_EVERY, KEEPER, Lease, deadline_ms, reason, required_action},
        control::{Listener, ToKeeper, VARIABLE},
        keeper::exit_code,
        process_group::ProcessGroup,
    },
};

/// Whether the membership is valid, and for how long that is certain.
pub(super) struct MembershipLease<'a> {
    pub(super) client: &'a Client,
    pub(super) loss: Option<Loss>,
}

impl Lease for MembershipLease<'_> {
    fn loss(&self) -> Option<Loss> {
        self.loss.clone()
    }

    fn time_left(&self) -> Duration {
        self.client.time_left().unwrap_or_default()
    }

    fn timeout(&self) -> Duration {
        self.client.session_timeout()
    }
}

/// A running worker, or the exit code if it couldn't be started.
pub(super) enum Started {
    Running(Box<Process>, ChildStdin, ChildStdout),
    Exited(u8),
}

/// The worker's process group and its keeper.
pub(super) struct Process {
    output: Output,
    keeper: Child,
    control: ToKeeper,
    group: ProcessGroup,
    tick: Interval,
    warned: Option<Instant>,
}

impl Process {
    /// Starts a command, with pipes as its standard input and output.
    ///
    /// Errors: Failed if no process can be started.
    pub(super) async fn start(
        output: Output,
        arguments: &[OsString],
        variables: &[(&str, String)],
        lease: &MembershipLease<'_>,
    ) -> Outcome<Started> {
        let failed =
            |error: io::Error| Failure::failed(format!("the command cannot be started: {error}"));
        let listener = Listener::bind().map_err(failed)?;

        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([KEEPER, "--"])
            .args(arguments)
            .envs(variables.iter().map(|(name, value)| (name, value)));
        command
            .env(VARIABLE, listener.name())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut keeper = command.spawn().map_err(failed)?;

        let pid = keeper.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let (Some(orders), Some(lines), Some(pid)) =
            (keeper.stdin.take(), keeper.stdout.take(), pid)
        else {
            return Err(Failure::failed("the command has no pipes"));
        };

        let mut control = tokio::select! {
            control = listener.accept(pid) => control.map_err(failed)?,
            ended = keeper.wait() => return Ok(Started::Exited(exit_code(ended?))),
        };
        control.set_deadline(deadline_ms(lease, None)).await;
        let Some(group) = control.group().await else {
            return Ok(Started::Exited(exit_code(keeper.wait().await?)));
        };

        let mut tick = interval(CHECK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let process =
            Self { output, keeper, control, group: ProcessGroup::new(group), tick, warned: None };
        Ok(Started::Running(Box::new(process), orders, lines))
    }

    /// Sends a signal to all processes of the worker's group.
    pub(super) fn send(&self, signal: Signal) {
        self.group.send(signal);
    }

    /// Waits until no process of the group is running any more, and returns the exit code of the
    /// first one. Returns `None` when it is time to call [`Self::check_lease`]. Dropping the future
    /// loses nothing.
    pub(super) async fn wait(&mut self) -> Outcome<Option<u8>> {
        let status = tokio::select! {
            status = self.keeper.wait() => status?,
            _ = self.tick.tick() => return Ok(None),
        };
        if self.control.end().await.is_none() {
            // The keeper was killed, so nothing else would stop the worker at the deadline.
            self.send(Signal::KILL);
        }
        Ok(Some(exit_code(status)))
    }

    /// Sends the worker SIGTERM if the membership is about to be lost, and sends the keeper the
    /// current deadline.
    pub(super) async fn check_lease(&mut self, lease: &MembershipLease<'_>) {
        if self.warned.is_none() && required_action(lease, None) != Action::Continue {
            self.warned = Some(Instant::now());
            let why = reason(lease);
            self.output.remark(&format!(
                "quorate: the membership is being lost: {why}; the worker gets SIGTERM"
            ));
            self.send(Signal::TERM);
        }
        self.control
            .set_deadline(deadline_ms(lease, self.warned.map(|warned| warned.elapsed())))
            .await;
    }
}
