//! Reads and their answers.

use quorate_model::{Answer, ChildEntry, ListChildren, Query, Read, Refusal};

use super::writes::{answer, to_answer};
use super::{Malformed, code, convert_all, data, stat, to_data, try_convert_all};
use crate::v1;

// ---- reads ----

impl From<ListChildren> for v1::ListChildren {
    fn from(list: ListChildren) -> Self {
        let ListChildren { path, after, limit, prefix, with_stat, with_data } = list;
        Self { path, after, limit, prefix, with_stat, with_data }
    }
}

impl From<v1::ListChildren> for ListChildren {
    fn from(list: v1::ListChildren) -> Self {
        let v1::ListChildren { path, after, limit, prefix, with_stat, with_data } = list;
        Self { path, after, limit, prefix, with_stat, with_data }
    }
}

impl From<Read> for v1::Read {
    fn from(read: Read) -> Self {
        use v1::read::Read as R;
        let read = match read {
            Read::Get(path) => R::Get(path),
            Read::Exists(path) => R::Exists(path),
            Read::Children(list) => R::Children(list.into()),
            Read::GetAcl(path) => R::GetAcl(path),
            Read::Ephemerals(path) => R::Ephemerals(path),
            Read::CountDescendants(path) => R::CountDescendants(path),
            Read::Quota(path) => R::Quota(path),
            Read::Multi(reads) => R::Multi(v1::MultiRead { reads: convert_all(reads) }),
            Read::WhoAmI => R::WhoAmI(v1::Empty {}),
            Read::Sync => R::Sync(v1::Empty {}),
            Read::Query(Query { instance, method, args }) => {
                R::Query(v1::Query { instance, method, args })
            }
        };
        Self { read: Some(read) }
    }
}

impl TryFrom<v1::Read> for Read {
    type Error = Malformed;
    fn try_from(read: v1::Read) -> Result<Self, Malformed> {
        use v1::read::Read as R;
        Ok(match read.read.ok_or(Malformed::missing("Read.read"))? {
            R::Get(path) => Read::Get(path),
            R::Exists(path) => Read::Exists(path),
            R::Children(list) => Read::Children(list.into()),
            R::GetAcl(path) => Read::GetAcl(path),
            R::Ephemerals(path) => Read::Ephemerals(path),
            R::CountDescendants(path) => Read::CountDescendants(path),
            R::Quota(path) => Read::Quota(path),
            R::Multi(multi) => Read::Multi(try_convert_all(multi.reads)?),
            R::WhoAmI(v1::Empty {}) => Read::WhoAmI,
            R::Sync(v1::Empty {}) => Read::Sync,
            R::Query(v1::Query { instance, method, args }) => {
                Read::Query(Query { instance, method, args })
            }
        })
    }
}

impl From<ChildEntry> for v1::ChildEntry {
    fn from(entry: ChildEntry) -> Self {
        Self { name: entry.name, stat: entry.stat.map(Into::into), data: to_data(entry.data) }
    }
}

impl From<v1::ChildEntry> for ChildEntry {
    fn from(entry: v1::ChildEntry) -> Self {
        Self { name: entry.name, stat: entry.stat.map(Into::into), data: data(entry.data) }
    }
}

impl From<Result<Answer, Refusal>> for v1::ReadResult {
    fn from(result: Result<Answer, Refusal>) -> Self {
        match result {
            Ok(answer) => Self { error: 0, answer: Some(answer.into()) },
            Err(refusal) => Self { error: refusal.code.number(), answer: None },
        }
    }
}

fn read_result(result: v1::ReadResult) -> Result<Result<Answer, Refusal>, Malformed> {
    match result.error {
        0 => Ok(Ok(result.answer.ok_or(Malformed::missing("ReadResult.answer"))?.try_into()?)),
        number => Ok(Err(code(number, "ReadResult.error")?.into())),
    }
}

impl From<Answer> for v1::Answer {
    fn from(answer: Answer) -> Self {
        use v1::answer::Answer as A;
        let answer = match answer {
            Answer::Node { data, stat } => {
                A::Node(v1::Node { data: to_data(data), stat: Some(stat.into()) })
            }
            Answer::Exists(stat) => A::Exists(v1::Existence { stat: stat.map(Into::into) }),
            Answer::Children { entries, stat, more } => A::Children(v1::Children {
                entries: convert_all(entries),
                stat: Some(stat.into()),
                more,
            }),
            Answer::Acl { acl, stat } => {
                A::Acl(v1::AclAnswer { acl: convert_all(acl), stat: Some(stat.into()) })
            }
            Answer::Ephemerals(paths) => A::Ephemerals(v1::Paths { paths }),
            Answer::Count(count) => A::Count(count),
            Answer::Quota {
                count,
                bytes,
                count_limit,
                bytes_limit,
                count_hard_limit,
                bytes_hard_limit,
            } => A::Quota(v1::QuotaAnswer {
                count,
                bytes,
                count_limit,
                bytes_limit,
                count_hard_limit,
                bytes_hard_limit,
            }),
            Answer::Multi(results) => A::Multi(v1::MultiAnswer { results: convert_all(results) }),
            Answer::WhoAmI(identities) => {
                A::WhoAmI(v1::Identities { identities: convert_all(identities) })
            }
            Answer::Synced => A::Synced(v1::Empty {}),
            Answer::Queried(answer) => A::Queried(to_answer(answer)),
        };

        Self { answer: Some(answer) }
    }
}

impl TryFrom<v1::Answer> for Answer {
    type Error = Malformed;
    fn try_from(answer: v1::Answer) -> Result<Self, Malformed> {
        use v1::answer::Answer as A;
        Ok(match answer.answer.ok_or(Malformed::missing("Answer.answer"))? {
            A::Node(node) => {
                Answer::Node { data: data(node.data), stat: stat(node.stat, "Node.stat")? }
            }
            A::Exists(existence) => Answer::Exists(existence.stat.map(Into::into)),
            A::Children(children) => Answer::Children {
                entries: convert_all(children.entries),
                stat: stat(children.stat, "Children.stat")?,
                more: children.more,
            },
            A::Acl(acl) => Answer::Acl {
                acl: try_convert_all(acl.acl)?,
                stat: stat(acl.stat, "AclAnswer.stat")?,
            },
            A::Ephemerals(paths) => Answer::Ephemerals(paths.paths),
            A::Count(count) => Answer::Count(count),
            A::Quota(quota) => Answer::Quota {
                count: quota.count,
                bytes: quota.bytes,
                count_limit: quota.count_limit,
                bytes_limit: quota.bytes_limit,
                count_hard_limit: quota.count_hard_limit,
                bytes_hard_limit: quota.bytes_hard_limit,
            },
            A::Multi(multi) => Answer::Multi(
                multi.results.into_iter().map(read_result).collect::<Result<_, Malformed>>()?,
            ),
            A::WhoAmI(identities) => Answer::WhoAmI(convert_all(identities.identities)),
            A::Synced(v1::Empty {}) => Answer::Synced,
            A::Queried(queried) => Answer::Queried(self::answer(Some(queried), "Answer.queried")?),
        })
    }
}
