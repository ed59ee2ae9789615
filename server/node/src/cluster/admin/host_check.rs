//! [`test`]: measures the disk of this host and its connections to the other nodes, for
//! `quorate check --before-init`.
//!
//! It only contacts the addresses that this node was started with. Not here: the verdict
//! (`server/cli/src/before_init.rs`).

use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use quorate_common::error::RequestError;
use quorate_proto::v1;
use quorate_seam::{Disk, Open};

use crate::{cluster::membership::init::info_of, node::NodeContext};

/// Number of small writes, each of which is synced.
const SYNCS: usize = 50;

/// Size of each write: a small batch of log entries.
const WRITE_BYTES: usize = 4_096;

/// The file that is written, in the data directory. An interrupted test leaves it there, and the
/// next one removes it.
const FILE: &str = "disk-test";

/// Measures this host. It takes as long as 50 syncs of the disk.
///
/// Errors: the node's identity can't be read.
pub(crate) async fn test(context: &Arc<NodeContext>) -> Result<v1::TestHostReply, RequestError> {
    let options = context.options();
    let disk = context.seams().disk.clone();
    let folder = options.data.clone();
    let measured = context.seams().lanes.blocking(move || {
        Ok::<_, io::Error>((measure_syncs(&*disk, &folder)?, disk.free_bytes(&folder)?))
    });
    let ((sync_us, free_bytes), disk_error) = match measured.await {
        Ok(measured) => (measured, String::new()),
        Err(error) => (Default::default(), format!("{}: {error}", options.data.display())),
    };

    let own = context.address().peer;
    let others = options.join.iter().filter(|address| **address != own);
    let peers = join_all(others.map(|address| test_peer(context, address))).await;

    Ok(v1::TestHostReply {
        peer_address: own,
        cluster: context
            .identity()?
            .map_or_else(String::new, |identity| format!("{:032x}", identity.cluster)),
        sync_us,
        disk_error,
        free_bytes,
        low_bytes: options.disk_low_bytes,
        peers,
        join: options.join.clone(),
    })
}

/// Returns how long each sync took, in us, sorted.
fn measure_syncs(disk: &dyn Disk, folder: &Path) -> io::Result<Vec<u32>> {
    let path = folder.join(FILE);
    let file = disk.open(&path, Open::CreateOrOpen)?;
    // The log's files have their full length from the beginning, too.
    file.set_len((SYNCS * WRITE_BYTES) as u64)?;
    file.sync_data()?;

    let sync = |at: usize| {
        file.write_all_at(&[1; WRITE_BYTES], (at * WRITE_BYTES) as u64)?;
        let start = Instant::now();
        file.sync_data()?;
        Ok(microseconds(start.elapsed()))
    };

    let measured = (0..SYNCS).map(sync).collect::<io::Result<Vec<u32>>>();
    disk.remove(&path)?;
    let mut measured = measured?;
    measured.sort_unstable();
    Ok(measured)
}

async fn test_peer(context: &Arc<NodeContext>, address: &str) -> v1::PeerTest {
    // The first call also connects, so the second one is measured.
    let reached = async {
        info_of(context, address).await?;
        let start = Instant::now();
        info_of(context, address).await?;
        Ok::<_, RequestError>(microseconds(start.elapsed()))
    };
    let (round_trip_us, error) = match reached.await {
        Ok(time) => (time, String::new()),
        Err(error) => (0, error.detail),
    };
    v1::PeerTest { address: address.into(), round_trip_us, error }
}

fn microseconds(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}
