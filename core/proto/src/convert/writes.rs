//! Writes, their results, and calls of recipes that are answered later.

use quorate_model::{
    Acks, Call, CallAnswer, Compare, Create, CreateMode, Failure, Notice, Reply, Step, StepReply,
    Write, Zxid,
};

use super::{Malformed, code, convert_all, data, stat, to_data, try_convert_all};
use crate::v1;

// ---- writes ----

impl From<Create> for v1::Create {
    fn from(create: Create) -> Self {
        let (mode, ttl_ms) = match create.mode {
            CreateMode::Persistent => (v1::CreateMode::Persistent, 0),
            CreateMode::Ephemeral => (v1::CreateMode::Ephemeral, 0),
            CreateMode::Container => (v1::CreateMode::Container, 0),
            CreateMode::Ttl(ms) => (v1::CreateMode::Ttl, ms),
        };
        Self {
            path: create.path,
            data: to_data(create.data),
            acl: convert_all(create.acl),
            mode: mode.into(),
            ttl_ms,
            sequential: create.sequential,
        }
    }
}

impl TryFrom<v1::Create> for Create {
    type Error = Malformed;
    fn try_from(create: v1::Create) -> Result<Self, Malformed> {
        let mode = match v1::CreateMode::try_from(create.mode) {
            Ok(v1::CreateMode::Persistent) => CreateMode::Persistent,
            Ok(v1::CreateMode::Ephemeral) => CreateMode::Ephemeral,
            Ok(v1::CreateMode::Container) => CreateMode::Container,
            Ok(v1::CreateMode::Ttl) => CreateMode::Ttl(create.ttl_ms),
            Err(_) => return Err(Malformed::number("Create.mode", create.mode)),
        };
        if create.ttl_ms != 0 && !matches!(mode, CreateMode::Ttl(_)) {
            return Err(Malformed {
                field: "Create.ttl_ms",
                problem: "only a TTL znode has one".into(),
            });
        }

        Ok(Self {
            path: create.path,
            data: data(create.data),
            acl: try_convert_all(create.acl)?,
            mode,
            sequential: create.sequential,
        })
    }
}

impl From<Step> for v1::Step {
    fn from(step: Step) -> Self {
        use v1::step::Step as S;
        let step = match step {
            Step::Create(create) => S::Create(create.into()),
            Step::CreateIfAbsent(create) => S::CreateIfAbsent(create.into()),
            Step::Delete { path, version } => S::Delete(v1::Delete { path, version }),
            Step::DeleteIfUnchanged { path, mzxid } => {
                S::DeleteIfUnchanged(v1::DeleteIfUnchanged { path, mzxid: mzxid.0 })
            }
            Step::Set { path, data, version } => {
                S::Set(v1::Set { path, data: to_data(data), version })
            }
            Step::Check { path, version } => S::Check(v1::Check { path, version }),
            Step::CheckAbsent { path } => S::CheckAbsent(path),
            Step::Guard { path, token } => S::Guard(v1::Guard { path, token: token.0 }),
            Step::RaiseCounter { path, created } => {
                S::RaiseCounter(v1::RaiseCounter { path, created })
            }
        };

        Self { step: Some(step) }
    }
}

impl TryFrom<v1::Step> for Step {
    type Error = Malformed;
    fn try_from(step: v1::Step) -> Result<Self, Malformed> {
        use v1::step::Step as S;
        Ok(match step.step.ok_or(Malformed::missing("Step.step"))? {
            S::Create(create) => Step::Create(create.try_into()?),
            S::CreateIfAbsent(create) => Step::CreateIfAbsent(create.try_into()?),
            S::Delete(v1::Delete { path, version }) => Step::Delete { path, version },
            S::DeleteIfUnchanged(step) => {
                Step::DeleteIfUnchanged { path: step.path, mzxid: Zxid(step.mzxid) }
            }
            S::Set(set) => Step::Set { path: set.path, data: data(set.data), version: set.version },
            S::Check(v1::Check { path, version }) => Step::Check { path, version },
            S::CheckAbsent(path) => Step::CheckAbsent { path },
            S::Guard(guard) => Step::Guard { path: guard.path, token: Zxid(guard.token) },
            S::RaiseCounter(raise) => {
                Step::RaiseCounter { path: raise.path, created: raise.created }
            }
        })
    }
}

impl From<Compare> for v1::Compare {
    fn from(compare: Compare) -> Self {
        use v1::compare::Want;
        let (path, want) = match compare {
            Compare::Exists(path) => (path, Want::Exists(true)),
            Compare::Absent(path) => (path, Want::Exists(false)),
            Compare::Version(path, version) => (path, Want::Version(version)),
            Compare::Mzxid(path, zxid) => (path, Want::Mzxid(zxid.0)),
            Compare::Czxid(path, zxid) => (path, Want::Czxid(zxid.0)),
            Compare::Data(path, data) => (path, Want::Data(data)),
            Compare::NumChildren(path, count) => (path, Want::NumChildren(count)),
        };
        Self { path, want: Some(want) }
    }
}

impl TryFrom<v1::Compare> for Compare {
    type Error = Malformed;
    fn try_from(compare: v1::Compare) -> Result<Self, Malformed> {
        use v1::compare::Want;
        let path = compare.path;
        Ok(match compare.want.ok_or(Malformed::missing("Compare.want"))? {
            Want::Exists(true) => Compare::Exists(path),
            Want::Exists(false) => Compare::Absent(path),
            Want::Version(version) => Compare::Version(path, version),
            Want::Mzxid(zxid) => Compare::Mzxid(path, Zxid(zxid)),
            Want::Czxid(zxid) => Compare::Czxid(path, Zxid(zxid)),
            Want::Data(data) => Compare::Data(path, data),
            Want::NumChildren(count) => Compare::NumChildren(path, count),
        })
    }
}

impl From<Write> for v1::Write {
    fn from(write: Write) -> Self {
        use v1::write::Write as W;
        let write = match write {
            Write::Create(create) => W::Create(create.into()),
            Write::Delete { path, version } => W::Delete(v1::Delete { path, version }),
            Write::Set { path, data, version } => {
                W::Set(v1::Set { path, data: to_data(data), version })
            }
            Write::SetAcl { path, acl, version } => {
                W::SetAcl(v1::SetAcl { path, acl: convert_all(acl), version })
            }
            Write::Multi(steps) => W::Multi(v1::Multi { steps: convert_all(steps) }),
            Write::Txn { compare, then, or_else } => W::Txn(v1::Txn {
                compare: convert_all(compare),
                then: convert_all(then),
                or_else: convert_all(or_else),
            }),
            Write::DeleteTree { path, limit } => W::DeleteTree(v1::DeleteTree { path, limit }),
            Write::CloseSession => W::CloseSession(v1::Empty {}),
            Write::Call(Call { instance, method, args, acks }) => {
                W::Call(v1::Call { instance, method, args, acks: Some(acks.into()) })
            }
            Write::Cancel { seq } => W::Cancel(v1::Cancel { seq }),
            Write::Acknowledge(acks) => W::Acknowledge(acks.into()),
        };

        Self { write: Some(write) }
    }
}

impl TryFrom<v1::Write> for Write {
    type Error = Malformed;
    fn try_from(write: v1::Write) -> Result<Self, Malformed> {
        use v1::write::Write as W;
        Ok(match write.write.ok_or(Malformed::missing("Write.write"))? {
            W::Create(create) => Write::Create(create.try_into()?),
            W::Delete(v1::Delete { path, version }) => Write::Delete { path, version },
            W::Set(set) => {
                Write::Set { path: set.path, data: data(set.data), version: set.version }
            }
            W::SetAcl(set) => Write::SetAcl {
                path: set.path,
                acl: try_convert_all(set.acl)?,
                version: set.version,
            },
            W::Multi(multi) => Write::Multi(try_convert_all(multi.steps)?),
            W::Txn(txn) => Write::Txn {
                compare: try_convert_all(txn.compare)?,
                then: try_convert_all(txn.then)?,
                or_else: try_convert_all(txn.or_else)?,
            },
            W::DeleteTree(v1::DeleteTree { path, limit }) => Write::DeleteTree { path, limit },
            W::CloseSession(v1::Empty {}) => Write::CloseSession,
            W::Call(v1::Call { instance, method, args, acks }) => {
                Write::Call(Call { instance, method, args, acks: acks.unwrap_or_default().into() })
            }
            W::Cancel(v1::Cancel { seq }) => Write::Cancel { seq },
            W::Acknowledge(acks) => Write::Acknowledge(acks.into()),
        })
    }
}

impl From<StepReply> for v1::StepReply {
    fn from(reply: StepReply) -> Self {
        use v1::step_reply::Result as R;
        let result = match reply {
            StepReply::Created { path, stat } => {
                R::Created(v1::Created { path, stat: Some(stat.into()) })
            }
            StepReply::Existed { stat } => R::Existed(stat.into()),
            StepReply::Deleted => R::Deleted(v1::Empty {}),
            StepReply::Kept => R::Kept(v1::Empty {}),
            StepReply::Set { stat } => R::Set(stat.into()),
            StepReply::Checked => R::Checked(v1::Empty {}),
        };
        Self { result: Some(result) }
    }
}

impl TryFrom<v1::StepReply> for StepReply {
    type Error = Malformed;
    fn try_from(reply: v1::StepReply) -> Result<Self, Malformed> {
        use v1::step_reply::Result as R;
        Ok(match reply.result.ok_or(Malformed::missing("StepReply.result"))? {
            R::Created(created) => {
                StepReply::Created { path: created.path, stat: stat(created.stat, "Created.stat")? }
            }
            R::Existed(stat) => StepReply::Existed { stat: stat.into() },
            R::Deleted(v1::Empty {}) => StepReply::Deleted,
            R::Kept(v1::Empty {}) => StepReply::Kept,
            R::Set(stat) => StepReply::Set { stat: stat.into() },
            R::Checked(v1::Empty {}) => StepReply::Checked,
        })
    }
}

impl From<Reply> for v1::WriteReply {
    fn from(reply: Reply) -> Self {
        use v1::write_reply::Result as R;
        let result = match reply {
            Reply::Created { path, stat } => {
                R::Created(v1::Created { path, stat: Some(stat.into()) })
            }
            Reply::Deleted => R::Deleted(v1::Empty {}),
            Reply::Set { stat } => R::Set(stat.into()),
            Reply::Multi(steps) => R::Multi(v1::MultiReply { steps: convert_all(steps) }),
            Reply::Txn { succeeded, steps } => {
                R::Txn(v1::TxnReply { succeeded, steps: convert_all(steps) })
            }
            Reply::DeletedTree { deleted, more } => {
                R::DeletedTree(v1::DeletedTree { deleted, more })
            }
            Reply::Closed => R::Closed(v1::Empty {}),
            Reply::Called(answer) => R::Called(to_answer(answer)),
            Reply::Parked => R::Parked(v1::Empty {}),
            Reply::Cancelled { answer } => R::Cancelled(v1::Cancelled {
                completed: answer
                    .map(|(zxid, answer)| encode_completion(Completed { seq: 0, zxid, answer })),
            }),
            Reply::Acknowledged => R::Acknowledged(v1::Empty {}),
        };

        Self { result: Some(result) }
    }
}

impl TryFrom<v1::WriteReply> for Reply {
    type Error = Malformed;
    fn try_from(reply: v1::WriteReply) -> Result<Self, Malformed> {
        use v1::write_reply::Result as R;
        Ok(match reply.result.ok_or(Malformed::missing("WriteReply.result"))? {
            R::Created(created) => {
                Reply::Created { path: created.path, stat: stat(created.stat, "Created.stat")? }
            }
            R::Deleted(v1::Empty {}) => Reply::Deleted,
            R::Set(stat) => Reply::Set { stat: stat.into() },
            R::Multi(multi) => Reply::Multi(try_convert_all(multi.steps)?),
            R::Txn(txn) => {
                Reply::Txn { succeeded: txn.succeeded, steps: try_convert_all(txn.steps)? }
            }
            R::DeletedTree(v1::DeletedTree { deleted, more }) => {
                Reply::DeletedTree { deleted, more }
            }
            R::Closed(v1::Empty {}) => Reply::Closed,
            R::Called(called) => Reply::Called(answer(Some(called), "WriteReply.called")?),
            R::Parked(v1::Empty {}) => Reply::Parked,
            R::Cancelled(v1::Cancelled { completed }) => {
                let completed = completed.map(decode_completion).transpose()?;
                Reply::Cancelled {
                    answer: completed.map(|Completed { zxid, answer, .. }| (zxid, answer)),
                }
            }
            R::Acknowledged(v1::Empty {}) => Reply::Acknowledged,
        })
    }
}

// ---- recipes ----

/// The answer of a parked call, and which call it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completed {
    /// The number of the write that carried the call.
    pub seq: u64,
    /// The entry that answered it.
    pub zxid: Zxid,
    /// The recipe's answer.
    pub answer: CallAnswer,
}

impl From<Acks> for v1::Acks {
    fn from(acks: Acks) -> Self {
        Self { calls: acks.calls, notices_zxid: acks.notices.0.0, notices_index: acks.notices.1 }
    }
}

impl From<v1::Acks> for Acks {
    fn from(acks: v1::Acks) -> Self {
        Self { calls: acks.calls, notices: (Zxid(acks.notices_zxid), acks.notices_index) }
    }
}

pub(super) fn to_answer(answer: CallAnswer) -> v1::CallAnswer {
    use v1::call_answer::Result as R;
    let result = match answer {
        Ok(reply) => R::Reply(reply),
        Err(Failure { code, detail }) => R::Failure(v1::Failure { code: code.number(), detail }),
    };
    v1::CallAnswer { result: Some(result) }
}

pub(super) fn answer(
    answer: Option<v1::CallAnswer>,
    field: &'static str,
) -> Result<CallAnswer, Malformed> {
    use v1::call_answer::Result as R;
    Ok(match answer.and_then(|answer| answer.result).ok_or(Malformed::missing(field))? {
        R::Reply(reply) => Ok(reply),
        R::Failure(failure) => {
            Err(Failure { code: code(failure.code, "Failure.code")?, detail: failure.detail })
        }
    })
}

/// Encodes the answer to a parked call.
pub fn encode_completion(completed: Completed) -> v1::Completion {
    let Completed { seq, zxid, answer } = completed;
    v1::Completion { seq, zxid: zxid.0, answer: Some(to_answer(answer)) }
}

/// Decodes the answer to a parked call.
///
/// Errors: the field without a meaning.
pub fn decode_completion(message: v1::Completion) -> Result<Completed, Malformed> {
    let answer = answer(message.answer, "Completion.answer")?;
    Ok(Completed { seq: message.seq, zxid: Zxid(message.zxid), answer })
}

impl From<Notice> for v1::Notice {
    fn from(notice: Notice) -> Self {
        let Notice { zxid, index, instance, payload } = notice;
        Self { zxid: zxid.0, index, instance, payload: to_data(payload) }
    }
}

impl From<v1::Notice> for Notice {
    fn from(notice: v1::Notice) -> Self {
        let v1::Notice { zxid, index, instance, payload } = notice;
        Self { zxid: Zxid(zxid), index, instance, payload: data(payload) }
    }
}
