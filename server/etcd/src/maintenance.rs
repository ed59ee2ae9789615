//! The services Maintenance and Cluster, as far as they have a meaning here.
//!
//! Alarms begin and end by themselves, and there is nothing to defragment. Not here: changes of the
//! members, which `quorate member` makes.

use bytes::Bytes;
use futures::StreamExt;
use quorate_etcd_proto::{
    Code, Status,
    etcdserverpb::{
        self as pb, AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest,
        DefragmentResponse, DowngradeInfo, HashKvRequest, HashKvResponse, HashRequest,
        HashResponse, MemberListRequest, MemberListResponse, MoveLeaderRequest, MoveLeaderResponse,
        SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
        alarm_request::AlarmAction,
    },
};
use quorate_keys::Error;
use sha2::{Digest, Sha256};

use crate::{Alarm, AlarmKind, ETCD_VERSION, body::Sink, call::Call};

/// `etcdctl` expects a multiple of this size before the checksum of a backup.
const BACKUP_BLOCK_BYTES: usize = 512;

/// The part of a backup that is hashed and sent at once.
const BACKUP_PIECE_BYTES: usize = 256 << 10;

pub(crate) async fn members(
    call: Call,
    request: MemberListRequest,
) -> Result<MemberListResponse, Status> {
    if request.linearizable {
        call.backend().barrier().await?;
    }
    call.rights().await?.check_authenticated()?;

    let members = call.backend().members().into_iter().map(|member| pb::Member {
        id: member.id,
        name: member.name,
        peer_ur_ls: vec![member.peer_url],
        client_ur_ls: member.client_url.into_iter().collect(),
        is_learner: member.is_learner,
    });
    Ok(MemberListResponse { header: Some(call.header(0)), members: members.collect() })
}

pub(crate) async fn status(call: Call, _: StatusRequest) -> Result<StatusResponse, Status> {
    let (keys, _) = call.local().await?;
    let status = call.backend().status();
    let header = call.header(keys.revision());

    let mut errors = Vec::new();
    if status.leader.is_none() {
        errors.push(Error::NoLeader.to_string());
    }
    for alarm in call.backend().alarms() {
        errors.push(format!("memberID:{} alarm:{}", alarm.node, alarm_type(alarm).as_str_name()));
    }

    // `etcdctl endpoint status` divides by the size.
    let bytes = keys.bytes().max(1) as i64;
    Ok(StatusResponse {
        header: Some(header),
        version: ETCD_VERSION.to_owned(),
        db_size: bytes,
        leader: status.leader.unwrap_or(0),
        raft_index: status.committed_index,
        raft_term: header.raft_term,
        raft_applied_index: status.applied_index,
        errors,
        db_size_in_use: bytes,
        is_learner: status.is_learner,
        storage_version: ETCD_VERSION.to_owned(),
        db_size_quota: status.quota_bytes.try_into().unwrap_or(i64::MAX),
        downgrade_info: Some(DowngradeInfo::default()),
    })
}

pub(crate) async fn alarm(call: Call, request: AlarmRequest) -> Result<AlarmResponse, Status> {
    let rights = call.rights().await?;
    let active = match request.action() {
        AlarmAction::Get => rights.check_authenticated().map(|()| call.backend().alarms())?,
        AlarmAction::Deactivate => rights.check_root().map(|()| Vec::new())?,
        AlarmAction::Activate => {
            let text = "alarms can't be raised by hand: they begin and end by themselves";
            return Err(Status::new(Code::Unimplemented, text));
        }
    };

    let alarms = active
        .into_iter()
        .filter(|alarm| [AlarmType::None, alarm_type(*alarm)].contains(&request.alarm()))
        .map(|alarm| AlarmMember { member_id: alarm.node, alarm: alarm_type(alarm).into() });
    Ok(AlarmResponse { header: call.current_header(), alarms: alarms.collect() })
}

fn alarm_type(alarm: Alarm) -> AlarmType {
    match alarm.kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    }
}

pub(crate) async fn defragment(
    call: Call,
    _: DefragmentRequest,
) -> Result<DefragmentResponse, Status> {
    call.rights().await?.check_root()?;
    Ok(DefragmentResponse { header: None })
}

pub(crate) async fn hash(call: Call, _: HashRequest) -> Result<HashResponse, Status> {
    let HashKvResponse { header, hash, .. } = hash_kv(call, HashKvRequest { revision: 0 }).await?;
    Ok(HashResponse { header, hash })
}

pub(crate) async fn hash_kv(call: Call, request: HashKvRequest) -> Result<HashKvResponse, Status> {
    let (keys, rights) = call.local().await?;
    rights.check_root()?;

    let hash_revision = if request.revision > 0 { request.revision } else { keys.revision() };
    Ok(HashKvResponse {
        header: Some(call.header(keys.revision())),
        hash: keys.hash(hash_revision)?,
        compact_revision: keys.boundary(),
        hash_revision,
    })
}

/// Sends a backup, zeros up to a full block, and the SHA-256 of both. It ends as soon as the caller
/// loses the permission.
pub(crate) async fn snapshot(call: Call, _: SnapshotRequest, sink: Sink) -> Result<(), Status> {
    let send = async |blob: Bytes| {
        call.rights().await?.check_backup()?;
        let version = ETCD_VERSION.to_owned();
        sink.send(&SnapshotResponse { blob, version, ..Default::default() }).await
    };
    call.latest().await?.1.check_backup()?;

    let mut backup = call.backend().snapshot().await?;
    let mut checksum = Sha256::new();
    let mut length = 0;
    while let Some(bytes) = backup.next().await {
        let bytes = bytes?;
        length += bytes.len();
        for piece in bytes.chunks(BACKUP_PIECE_BYTES) {
            checksum.update(piece);
            send(bytes.slice_ref(piece)).await?;
        }
    }

    let padding = vec![0; length.next_multiple_of(BACKUP_BLOCK_BYTES) - length];
    checksum.update(&padding);
    send(padding.into()).await?;
    send(checksum.finalize().to_vec().into()).await
}

pub(crate) async fn move_leader(
    call: Call,
    request: MoveLeaderRequest,
) -> Result<MoveLeaderResponse, Status> {
    call.rights().await?.check_members()?;
    let backend = call.backend();
    let node = backend.identity().node;
    if backend.status().leader != Some(node) {
        return Err(Error::NotLeader.into());
    }

    let target = request.target_id;
    if !backend.members().iter().any(|member| member.id == target && !member.is_learner) {
        return Err(Error::BadLeaderTransferee.into());
    }
    if target != node {
        backend.move_leader(target).await?;
    }
    Ok(MoveLeaderResponse { header: None })
}
