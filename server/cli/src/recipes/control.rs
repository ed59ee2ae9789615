//! The connection between a `quorate` process that runs a command (below: the parent) and the
//! keeper of that command.
//!
//! The parent sends the time by which the command must have exited. The keeper sends the command's
//! process group, and at the end how the command ended. When the parent exits for any reason, the
//! connection closes. It is a Unix socket with an abstract name and not an inherited descriptor,
//! because the command would inherit that, too. All messages are numbers of 64 bits.

use std::{
    io,
    os::{linux::net::SocketAddrExt, unix::net},
    sync::atomic::{AtomicU64, Ordering},
};

use quorate_client::transport::{BootClock, Clock};
use rustix::process::Pid;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream, unix::OwnedWriteHalf},
    sync::watch,
};

use super::process_group;

/// The environment variable with the name of the socket.
pub(crate) const VARIABLE: &str = "QUORATE_KEEPER";

/// The environment variable of the command that has the same value. It identifies the command's
/// processes if the keeper was killed before it could send their group.
pub(super) const COMMAND_VARIABLE: &str = "QUORATE_COMMAND_ID";

/// Number of commands that this process has started.
static COMMANDS: AtomicU64 = AtomicU64::new(0);

/// Smallest change of a deadline that is sent, in ms. Deadlines vary by a few ms, because they are
/// calculated from two readings of a clock.
const JITTER_MS: u64 = 10;

/// Returns the time since boot in ms, including the time that the machine was suspended.
pub(crate) fn now_ms() -> u64 {
    BootClock.now_ms()
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// The status as returned by `wait`.
    pub(crate) status: i32,
    /// Whether it ended by Ctrl-C or Ctrl-\ on a terminal that only the command had.
    pub(crate) interrupted: bool,
}

/// The socket to which the keeper will connect.
pub(crate) struct Listener {
    listener: UnixListener,
    name: String,
}

impl Listener {
    pub(crate) fn bind() -> io::Result<Self> {
        // The time makes the name unique if another process has had the same id.
        let number = COMMANDS.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorate-keeper-{}-{}-{number}", std::process::id(), now_ms());
        let listener = net::UnixListener::bind_addr(&net::SocketAddr::from_abstract_name(&name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener: UnixListener::from_std(listener)?, name })
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Waits for the keeper. Abstract names have no permissions, so connections of any other
    /// process are closed.
    pub(crate) async fn accept(self, keeper: Pid) -> io::Result<ToKeeper> {
        loop {
            let (stream, _) = self.listener.accept().await?;
            if stream.peer_cred()?.pid() == Some(keeper.as_raw_nonzero().get()) {
                return Ok(ToKeeper { stream, keeper, name: self.name, deadline_ms: None });
            }
        }
    }
}

/// The parent's side of the connection.
pub(crate) struct ToKeeper {
    stream: UnixStream,
    keeper: Pid,
    /// The name of the socket.
    name: String,
    deadline_ms: Option<u64>,
}

impl ToKeeper {
    /// Sends the time by which the command must have exited, in ms since boot.
    pub(crate) async fn set_deadline(&mut self, at_ms: u64) {
        if self.deadline_ms.is_none_or(|sent| sent.abs_diff(at_ms) > JITTER_MS) {
            // A keeper that has exited needs no deadline. The parent notices when it waits for it.
            let _ = self.stream.write_u64(at_ms).await;
            self.deadline_ms = Some(at_ms);
        }
    }

    /// Returns the command's process group; `None` if the keeper has exited before it could send
    /// it. In that case the command may have been started, and then this kills it.
    pub(crate) async fn group(&mut self) -> Option<Pid> {
        if let Ok(group) = self.stream.read_u64().await {
            return Pid::from_raw(i32::try_from(group).ok()?);
        }
        process_group::kill_with_environment(&self.name, self.keeper).await;
        None
    }

    /// Returns how the command ended; `None` if the keeper was killed before.
    pub(crate) async fn end(&mut self) -> Option<End> {
        let message = self.stream.read_u64().await.ok()?;
        let status = i32::try_from(message & u64::from(u32::MAX)).ok()?;
        Some(End { status, interrupted: message >> 32 != 0 })
    }
}

/// The keeper's side of the connection.
pub(super) struct ToParent {
    writer: OwnedWriteHalf,
    deadline_ms: watch::Receiver<u64>,
}

impl ToParent {
    /// Connects, and waits for the first deadline.
    pub(super) async fn connect(name: &str) -> io::Result<Self> {
        let stream = net::UnixStream::connect_addr(&net::SocketAddr::from_abstract_name(name)?)?;
        stream.set_nonblocking(true)?;
        let (mut reader, writer) = UnixStream::from_std(stream)?.into_split();

        let (deadline, deadline_ms) = watch::channel(reader.read_u64().await?);
        tokio::spawn(async move {
            while let Ok(at_ms) = reader.read_u64().await {
                deadline.send_replace(at_ms);
            }
        });
        Ok(Self { writer, deadline_ms })
    }

    /// Returns when there is a new deadline, or when the parent has exited.
    pub(super) async fn changed(&mut self) {
        let _ = self.deadline_ms.changed().await;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.deadline_ms.has_changed().is_err()
    }

    /// Returns when the command must have exited, in ms since boot.
    pub(super) fn deadline_ms(&self) -> u64 {
        *self.deadline_ms.borrow()
    }

    pub(super) async fn started(&mut self, group: Pid) -> io::Result<()> {
        self.writer.write_u64(group.as_raw_nonzero().get().unsigned_abs().into()).await
    }

    pub(super) async fn ended(&mut self, end: End) -> io::Result<()> {
        self.writer
            .write_u64(u64::from(end.status.cast_unsigned()) | u64::from(end.interrupted) << 32)
            .await
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use rustix::process::{Signal, kill_process};

    use super::*;

    #[tokio::test]
    async fn both_ends_understand_each_other_and_notice_the_end_of_the_other() {
        let listener = Listener::bind().expect("a name");
        let name = listener.name().to_owned();
        let me = rustix::process::getpid();
        let parent = async {
            let mut keeper = listener.accept(me).await.expect("a keeper");
            keeper.set_deadline(5).await;
            keeper
        };
        let (mut keeper, parent) = tokio::join!(parent, ToParent::connect(&name));
        let mut parent = parent.expect("a parent");
        assert_eq!(parent.deadline_ms(), 5);

        keeper.set_deadline(9).await;
        keeper.set_deadline(500).await;
        parent.changed().await;
        assert_eq!(parent.deadline_ms(), 500, "9 is the same as 5");

        parent.started(me).await.expect("connected");
        assert_eq!(keeper.group().await, Some(me));
        let end = End { status: 2, interrupted: true };
        parent.ended(end).await.expect("connected");
        assert_eq!(keeper.end().await, Some(end));

        drop(keeper);
        parent.changed().await;
        assert!(parent.is_closed());
    }

    #[tokio::test]
    async fn a_command_whose_group_the_keeper_has_not_sent_is_killed() {
        // Each `env` starts the next program in the same process, so that searches often meet it
        // during `execve`.
        for programs in (0..100).step_by(2) {
            let listener = Listener::bind().expect("a name");
            let name = listener.name().to_owned();
            let address = net::SocketAddr::from_abstract_name(&name).expect("short enough");
            drop(net::UnixStream::connect_addr(&address).expect("a parent"));
            let mut keeper = listener.accept(rustix::process::getpid()).await.expect("a keeper");
            let mut command = std::process::Command::new("env");
            command
                .args(std::iter::repeat_n("env", programs))
                .args(["sleep", "600"])
                .env(COMMAND_VARIABLE, &name);

            let mut command = command.spawn().expect("it runs");
            assert_eq!(keeper.group().await, None);

            // This ends a command that has survived, so that the test fails at once.
            kill_process(Pid::from_child(&command), Signal::TERM).expect("ours");
            assert_eq!(
                command.wait().expect("ours").signal(),
                Some(Signal::KILL.as_raw()),
                "{programs} programs"
            );
        }
    }
}
