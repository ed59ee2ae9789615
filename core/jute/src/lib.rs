//! ZooKeeper's wire protocol as values: jute records, frames, numbers; for servers and clients.
//!
//! The server's ZooKeeper listener decodes [`Request`] and encodes replies. The command line
//! (`bench`, `migrate`) does the reverse with the same types, so that the two always match. Names
//! are those of ZooKeeper's own schema.
//!
//! Decoding handles any bytes: it returns a value or a [`DecodeError`], allocates no more than the
//! size of the frame justifies, and copies no data (a [`bytes::Bytes`] field shares the frame).
//! What is encoded here decodes to the same value. A null string decodes as empty if ZooKeeper
//! treats both alike, and is an error if ZooKeeper fails on it.
//!
//! | to | read |
//! |---|---|
//! | cut frames out of a stream | [`take_frame`], [`begin_frame`], [`end_frame`] |
//! | open a connection | [`ConnectRequest`], [`ConnectResponse`] |
//! | send requests | [`RequestHeader`], [`Request`] |
//! | send replies | [`ReplyHeader`], [`Response`], [`WatcherEvent`]; [`put`] writes single fields |
//!
//! Not here: sockets, sessions, what a request means, which refusal it gets.
//!
//! Source: ZooKeeper zookeeper-jute/src/main/resources/zookeeper.jute.

#![forbid(unsafe_code)]

pub mod codes;
pub mod put;
mod reply;
mod request;
mod wire;

pub use reply::{ClientInfo, ConnectResponse, MultiResult, ReplyHeader, Response, WatcherEvent};
pub use request::{ConnectRequest, CreateRequest, Request, RequestHeader, SetWatches};
pub use wire::{DecodeError, FrameError, Reader, begin_frame, end_frame, take_frame};
