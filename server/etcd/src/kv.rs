//! The service KV, and the import of a migration.
//!
//! Reads, including transactions without writes, are answered from a view and never enter the log.
//! Not here: what the operations do (`quorate-keys`).

use std::time::Duration;

use quorate_etcd_proto::{
    Answer, Code, RangeEnd, Status,
    etcdserverpb::{self as pb, CompactionRequest, CompactionResponse},
    migration::{ImportRequest, ImportResponse},
};
use quorate_keys::{
    Error, Keys, Operation, Outcome, RangeRequest, Response, Revision, Rights, Rows, Txn,
    TxnResult, Write, Written,
};
use tokio::{
    task::{spawn_blocking, yield_now},
    time::{sleep, timeout},
};

use crate::{
    body::{Sink, VIEW_HELD_MAX, too_slow},
    call::Call,
};

/// A part of a streamed range ends with the first key that brings it to this size.
const PART_BYTES: u64 = 1 << 20;

/// An answer that sorts or filters more keys than this does so on another thread.
const SORTED_INLINE_MAX: i64 = 4_096;

/// How often a physical compaction checks whether the memory is freed, and for how long.
const FREED_CHECK_INTERVAL: Duration = Duration::from_millis(10);
const FREED_DEADLINE: Duration = Duration::from_secs(60);

/// Returns the error for a result that doesn't fit its request, which would be a bug.
pub(crate) fn unexpected_outcome() -> Status {
    Status::new(Code::Internal, "the result does not match the request")
}

async fn view(call: &Call, serializable: bool) -> Result<(Keys, Rights), Error> {
    if serializable { call.local().await } else { call.latest().await }
}

pub(crate) async fn range(call: Call, request: pb::RangeRequest) -> Result<Answer, Status> {
    let serializable = request.serializable;
    let request = request.try_into()?;

    let (keys, rights) = view(&call, serializable).await?;
    let revision = keys.revision();
    answer(&call, revision, Response::Range { revision, rows: keys.range(&request, &rights)? })
        .await
}

pub(crate) async fn range_stream(
    call: Call,
    request: pb::RangeRequest,
    sink: Sink,
) -> Result<(), Status> {
    let serializable = request.serializable;
    let request = RangeRequest::try_from(request)?;
    let unsupported = |what| format!("RangeStream does not support {what}");
    if request.is_sorted() {
        return Err(Status::new(Code::Unimplemented, unsupported("custom sort orders")));
    }
    if request.is_filtered() {
        return Err(Status::new(Code::Unimplemented, unsupported("revision filters")));
    }

    let (keys, rights) = view(&call, serializable).await?;
    let rows = keys.range(&request, &rights)?;
    let header = call.header(keys.revision());
    drop(keys);
    let end = RangeEnd { header, more: rows.more(), count: rows.count() };
    timeout(VIEW_HELD_MAX, send_parts(&sink, rows, end)).await.map_err(too_slow)?
}

async fn send_parts(sink: &Sink, rows: Rows, end: RangeEnd) -> Result<(), Status> {
    let mut versions = rows.iter().peekable();
    loop {
        let mut part = Vec::new();
        let mut bytes = 0;
        while let Some(version) = versions.next_if(|_| bytes < PART_BYTES) {
            bytes += version.bytes();
            part.push(version);
        }

        let end = versions.peek().is_none().then_some(end);
        sink.send_answer(Answer::range_part(sink.format, part.into(), rows.keys_only(), end))
            .await?;
        if end.is_some() {
            return Ok(());
        }
        yield_now().await;
    }
}

pub(crate) async fn put(call: Call, request: pb::PutRequest) -> Result<Answer, Status> {
    call.check_size(&request)?;
    write_one(&call, Operation::Put(request.into())).await
}

pub(crate) async fn delete(call: Call, request: pb::DeleteRangeRequest) -> Result<Answer, Status> {
    call.check_size(&request)?;
    write_one(&call, Operation::Delete(request.into())).await
}

async fn write_one(call: &Call, operation: Operation) -> Result<Answer, Status> {
    let (revision, mut result) = txn_result(call.write(Write::Txn(Txn::of(operation))).await?)?;
    answer(call, revision, result.responses.pop().ok_or_else(unexpected_outcome)?).await
}

pub(crate) async fn txn(call: Call, request: pb::TxnRequest) -> Result<Answer, Status> {
    let size = call.check_size(&request);
    let serializable = request.is_serializable();
    let txn = Txn::try_from(request)?;

    let written = if txn.is_read_only() {
        txn.validate()?;
        let (keys, rights) = view(&call, serializable).await?;
        read_txn(keys, txn, rights).await?
    } else {
        size?;
        call.write(Write::Txn(txn)).await?
    };
    let (revision, result) = txn_result(written)?;
    answer(&call, revision, Response::Txn(result)).await
}

/// Runs a transaction that only reads; on another thread if its compares may walk many keys.
async fn read_txn(keys: Keys, txn: Txn, rights: Rights) -> Result<Written, Error> {
    if !compares_ranges(&txn) {
        return keys.read_txn(&txn, &rights);
    }
    spawn_blocking(move || keys.read_txn(&txn, &rights)).await.or(Err(Error::Stopped))?
}

fn compares_ranges(txn: &Txn) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    txn.compares.iter().any(|compare| !compare.range.is_single())
        || operations
            .any(|operation| matches!(operation, Operation::Txn(nested) if compares_ranges(nested)))
}

pub(crate) fn txn_result(written: Written) -> Result<(Revision, TxnResult), Status> {
    match written.outcome {
        Outcome::Txn(result) => Ok((written.revision, result)),
        _ => Err(unexpected_outcome()),
    }
}

async fn answer(call: &Call, revision: Revision, response: Response) -> Result<Answer, Status> {
    let format = call.format;
    let header = call.header(revision);
    if sorted_keys(&response) <= SORTED_INLINE_MAX {
        return Ok(Answer::response(format, &header, response));
    }

    // Building the answer sorts and filters, and the rows keep the result.
    let building = spawn_blocking(move || Answer::response(format, &header, response));
    building.await.map_err(|_| Error::Stopped.into())
}

/// Returns the number of keys that must be looked at before the first one can be sent.
fn sorted_keys(response: &Response) -> i64 {
    match response {
        Response::Range { rows, .. } if rows.walks_whole_range() => rows.count(),
        Response::Txn(result) => result.responses.iter().map(sorted_keys).sum(),
        _ => 0,
    }
}

pub(crate) async fn compact(
    call: Call,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let written = call.write(Write::Compact { revision: request.revision }).await?;

    let freed = async {
        while request.physical && call.backend().keys().has_garbage() {
            sleep(FREED_CHECK_INTERVAL).await;
        }
    };
    timeout(FREED_DEADLINE, freed).await.or(Err(Error::TimedOut))?;
    Ok(CompactionResponse { header: Some(call.header(written.revision)) })
}

pub(crate) async fn import(call: Call, request: ImportRequest) -> Result<ImportResponse, Status> {
    // Apply checks this again. Without it, any client could fill the log with large entries.
    call.rights().await?.check_root()?;

    let written = call.write(Write::Import(request.try_into()?)).await?;
    Ok(ImportResponse { header: Some(call.header(written.revision)) })
}
