//! Notifications for systemd, for units with `Type=notify`: the node is starting, ready, alive or
//! stopping.
//!
//! Nothing is sent if the variable `NOTIFY_SOCKET` isn't set. Messages are sent by a thread for
//! blocking work, so that a busy systemd never delays the network thread. Not here: when a node is
//! ready (`serve.rs`), and the unit itself (packaging/systemd).

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    pin::pin,
    time::Duration,
};

use sd_notify::NotifyState;
use tokio::time::interval;

/// Time between two messages of a node that is starting.
const STARTING_EVERY: Duration = Duration::from_secs(10);

/// How long systemd waits for the next message of a node that is starting or stopping, in addition
/// to what it needs.
const GRACE: Duration = Duration::from_secs(30);

/// Waits for a part of the start, and meanwhile reports that it continues. Reading a large log can
/// take longer than systemd's limit for a start.
pub(super) async fn while_starting<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let mut tick = interval(STARTING_EVERY);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = tick.tick() => send(vec![extend(GRACE)]),
        }
    }
}

/// Reports that the node is ready.
pub(super) fn ready(status: &'static str) {
    send(vec![NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the node is alive, as often as the unit's watchdog wants it. If the network thread
/// hangs, the reports stop, and systemd restarts the node. Returns at once if there is no watchdog.
pub(super) async fn stay_alive() {
    let Some(limit) = sd_notify::watchdog_enabled().filter(|limit| !limit.is_zero()) else {
        return;
    };
    // Three reports for each limit, so that one may be late.
    let mut tick = interval(limit / 3);
    loop {
        tick.tick().await;
        send(vec![NotifyState::Watchdog]);
    }
}

/// Reports that the node is draining, which takes up to `limit`.
pub(super) fn stopping(limit: Duration) {
    send(vec![NotifyState::Stopping, extend(limit + GRACE), NotifyState::Status("draining")]);
}

fn extend(time: Duration) -> NotifyState<'static> {
    NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX))
}

fn send(states: Vec<NotifyState<'static>>) {
    tokio::task::spawn_blocking(move || {
        if let Err(error) = notify(&states) {
            tracing::warn!(%error, "systemd can't be notified");
        }
    });
}

/// Sends one message. A socket whose name begins with `@` is an abstract one, which the crate
/// `sd_notify` would take for a path.
fn notify(states: &[NotifyState<'_>]) -> io::Result<()> {
    let socket = env::var("NOTIFY_SOCKET").unwrap_or_default();
    let Some(name) = socket.strip_prefix('@') else { return sd_notify::notify(states) };

    let address = SocketAddr::from_abstract_name(name)?;
    let lines: Vec<String> = states.iter().map(ToString::to_string).collect();
    UnixDatagram::unbound()?.send_to_addr(lines.join("\n").as_bytes(), &address).map(drop)
}
