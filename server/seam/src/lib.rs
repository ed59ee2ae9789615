//! The interfaces through which the server gets time, randomness, files and network connections.
//!
//! The traits [`Clock`], [`Random`], [`Disk`] and [`Net`] each have a real implementation and a
//! simulated one (`sim`). [`Worker`] is a worker that handles a queue (a thread in the server, a
//! task in a simulation). Guarantees: code that uses these traits runs unchanged in a seeded
//! simulation, under tokio's paused clock, with power cuts, lost writes, partitions and wrong
//! clocks. The simulated implementations are always compiled, and small. Not here: znodes,
//! consensus, protocols, configuration, and retries: errors are returned unchanged.

mod clock;
mod disk;
mod faulty;
mod net;
mod ports;
mod random;
mod shortage;
pub mod sim;
mod worker;

pub use clock::{Clock, SystemClock};
pub use disk::{Disk, File, LockGuard, Open, SystemDisk};
pub use faulty::FaultyDisk;
pub use net::{BoxFuture, Io, Listener, Net, Stream, SystemListener, SystemNet, linger};
pub use ports::free_ports;
pub use random::{Random, SystemRandom};
pub use shortage::{is_shortage, open_files_max, raise_open_files_max};
pub use worker::{Closed, Worker, WorkerKind};

/// The name of [`Worker`] in 0.1.0.
#[deprecated(since = "0.2.0", note = "renamed to `Worker`")]
pub type Lane<J> = Worker<J>;

/// Deprecated: the name of [`WorkerKind`] in 0.1.0. A type alias would warn, but would break
/// `use LaneKind::*`.
pub use WorkerKind as LaneKind;
