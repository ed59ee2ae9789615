//! Backups.

use quorate_etcd_proto::etcdserverpb::*;
use sha2::{Digest, Sha256};

use crate::{backend::BACKUP_BYTES, client::Node};

const SNAPSHOT: &str = "etcdserverpb.Maintenance/Snapshot";

#[tokio::test(start_paused = true)]
async fn a_backup_is_padded_and_ends_with_its_checksum() {
    let node = Node::start().await;
    let mut call = node.send(SNAPSHOT, &SnapshotRequest {}).await;
    let mut file = Vec::new();
    while let Ok(piece) = call.next::<SnapshotResponse>().await {
        file.extend_from_slice(&piece.blob);
    }

    let (content, checksum) = file.split_at(BACKUP_BYTES.next_multiple_of(512));
    assert_eq!(checksum, &Sha256::digest(content)[..]);
    assert_eq!(call.end().await.0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_backup_ends_when_its_permission_is_revoked() {
    let node = Node::start().await;
    let mut call = node.send(SNAPSHOT, &SnapshotRequest {}).await;
    call.next::<SnapshotResponse>().await.unwrap();

    node.backend.revoke_rights();
    while call.next::<SnapshotResponse>().await.is_ok() {}
    assert_eq!(call.end().await.0, 7);
}
