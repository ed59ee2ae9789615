//! The protocol between producers, consumers and brokers: one JSON object on each line, and one
//! reply for each request.
//!
//! Not here: how requests are processed.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    time::timeout,
};

use crate::log::Record;

/// Time limit for an answer. After that, the broker is asked again, or considered dead.
const DEADLINE: Duration = Duration::from_secs(2);

/// A partition of a topic, in requests to its leader. The epoch shows which leader is meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) topic: String,
    pub(crate) partition: u32,
    pub(crate) epoch: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Stores a record. The reply is sent when all replicas have it.
    Produce { place: Place, record: Record },
    /// Reads records that are on all replicas.
    Fetch { place: Place, offset: usize },
    /// From a leader to its followers: store these records from this offset on.
    Append { place: Place, offset: usize, epoch_before: u64, records: Vec<Record> },
    /// From a follower to its leader: copy everything to me, and let new records wait for me from
    /// now on.
    Follow { place: Place, follower: String },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The request succeeded. For a produced record, this contains its offset.
    Done {
        offset: usize,
    },
    Records {
        records: Vec<Record>,
    },
    /// The follower's log is shorter than expected, or different: send records from this offset on.
    Behind {
        offset: usize,
    },
    /// Another broker leads, or the request isn't possible now: read the table, and try again.
    Refused {
        why: String,
    },
}

/// Sends a request, and returns the reply.
pub(crate) async fn ask(address: &str, request: &Request) -> Result<Reply> {
    let asked = async {
        let mut stream = BufReader::new(TcpStream::connect(address).await?);
        send(&mut stream, request).await?;
        receive(&mut stream).await?.ok_or_else(|| anyhow!("it hung up"))
    };
    timeout(DEADLINE, asked).await.with_context(|| format!("{address} does not answer"))?
}

pub(crate) async fn send(
    stream: &mut BufReader<TcpStream>,
    message: &impl Serialize,
) -> Result<()> {
    let line = serde_json::to_string(message)? + "\n";
    Ok(stream.write_all(line.as_bytes()).await?)
}

/// Returns the next message, or `None` at the end of the connection.
pub(crate) async fn receive<T: DeserializeOwned>(
    stream: &mut BufReader<TcpStream>,
) -> Result<Option<T>> {
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    if line.is_empty() { Ok(None) } else { Ok(Some(serde_json::from_str(&line)?)) }
}
