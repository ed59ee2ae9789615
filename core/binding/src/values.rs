//! Results and errors as records with public fields.

use std::any::Any;

use bytes::Bytes;
use quorate_client::{
    Error, WatchItem,
    model::{
        ChildEntry, Code, Compare, EventKind, Retry, Stat as ModelStat, Step as ModelStep,
        StepReply, Zxid,
    },
    step,
};

use crate::options::{CreateOptions, acl_from_lines};

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// A name from [`error_codes`]: stable, and the same in every language.
    pub code: String,
    /// `safe`: it was certainly not applied, and may be repeated. `unknown`: it may have been
    /// applied. `never`: it was not applied, and repeating it changes nothing.
    pub retry: &'static str,
    /// The path, host or argument that the error is about; may be empty.
    pub subject: String,
    /// Index of the failed step of a transaction.
    pub step: Option<u32>,
    /// What the cluster or the operating system reported; may be empty.
    pub detail: String,
    /// A whole sentence for users: subject, reason, next step.
    pub message: String,
}

/// What every call results in.
pub type Result<T> = std::result::Result<T, Failure>;

fn retry_name(retry: Retry) -> &'static str {
    match retry {
        Retry::Safe => "safe",
        Retry::Unknown => "unknown",
        Retry::Never => "never",
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            code: error.code().name().into(),
            retry: retry_name(error.retry()),
            subject: error.about().into(),
            step: error.step(),
            detail: error.detail().into(),
            message: error.to_string(),
        }
    }
}

/// An entry of [`error_codes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErrorCode {
    /// The name, such as `NoNode`.
    pub name: &'static str,
    /// The number: ZooKeeper's where it has one; 0 for the errors of the SDKs alone.
    pub number: i32,
    /// As [`Failure::retry`].
    pub retry: &'static str,
    /// A sentence that describes it.
    pub text: &'static str,
}

/// Errors that only the SDKs have.
const SDK_CODES: [ErrorCode; 3] = [
    ErrorCode {
        name: "Forked",
        number: 0,
        retry: "never",
        text: "this object belongs to the process that was forked: connect again in the child",
    },
    ErrorCode {
        name: "InternalError",
        number: 0,
        retry: "unknown",
        text: "the client has a bug: the call may have been applied",
    },
    ErrorCode {
        name: "LeaseLost",
        number: 0,
        retry: "never",
        text: "the lock, or whatever else was held, was lost before it was released",
    },
];

/// Every error code, sorted as the client lists them. The SDKs make their error classes from this
/// table.
pub fn error_codes() -> Vec<ErrorCode> {
    let entry = |code: &Code| ErrorCode {
        name: code.name(),
        number: code.number(),
        retry: retry_name(code.retry()),
        text: code.text(),
    };
    Code::ALL.iter().map(entry).chain(SDK_CODES).collect()
}

impl Failure {
    fn sdk(name: &str, detail: String) -> Self {
        let code = error_codes()
            .into_iter()
            .find(|code| code.name == name)
            .expect("the table has every code");
        let message =
            if detail.is_empty() { code.text.into() } else { format!("{}: {detail}", code.text) };
        Self {
            code: name.into(),
            retry: code.retry,
            subject: String::new(),
            step: None,
            detail,
            message,
        }
    }

    pub(crate) fn cancelled() -> Self {
        Self { retry: "unknown", ..Self::sdk(Code::Cancelled.name(), String::new()) }
    }

    pub(crate) fn forked() -> Self {
        let remedy = "call connect() where the worker process starts: in gunicorn's post_fork, in \
            Celery's worker_process_init, or at the first use in a function with @functools.cache";
        Self::sdk("Forked", remedy.into())
    }

    pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Self {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        Self::sdk(
            "InternalError",
            text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default(),
        )
    }

    /// A lease was lost, for this reason.
    pub(crate) fn lost(path: &str, reason: &str) -> Self {
        let failure = Self::sdk("LeaseLost", reason.into());
        Self { subject: path.into(), message: format!("{path}: {}", failure.message), ..failure }
    }

    pub(crate) fn released() -> Self {
        Self::sdk(Code::NotOwner.name(), "it was released before".into())
    }

    /// A wrong argument, which is refused before anything is sent.
    pub fn argument(name: &str, reason: &str) -> Self {
        let text = Code::BadArguments.text();
        Self {
            subject: name.into(),
            detail: reason.into(),
            message: format!("{name}: {text}: {reason}"),
            ..Self::sdk(Code::BadArguments.name(), String::new())
        }
    }
}

/// Everything about a znode except its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    /// Zxid of the change that created it.
    pub czxid: u64,
    /// Zxid of the last change of its data.
    pub mzxid: u64,
    /// Zxid of the last change of its list of children.
    pub pzxid: u64,
    /// Time of creation, in ms since the Unix epoch.
    pub ctime_ms: u64,
    /// Time of the last change of its data, in ms since the Unix epoch.
    pub mtime_ms: u64,
    /// Number of changes of its data.
    pub version: i32,
    /// Number of changes of its list of children.
    pub cversion: i32,
    /// Number of changes of its ACL.
    pub aversion: i32,
    /// The session that owns an ephemeral znode; 0 for all others.
    pub ephemeral_owner: u64,
    /// Length of its data in bytes.
    pub data_length: u32,
    /// Number of its children.
    pub num_children: u32,
}

impl From<ModelStat> for Stat {
    fn from(stat: ModelStat) -> Self {
        Self {
            czxid: stat.czxid.0,
            mzxid: stat.mzxid.0,
            pzxid: stat.pzxid.0,
            ctime_ms: stat.ctime,
            mtime_ms: stat.mtime,
            version: stat.version,
            cversion: stat.cversion,
            aversion: stat.aversion,
            ephemeral_owner: stat.ephemeral_owner.0,
            data_length: stat.data_length,
            num_children: stat.num_children,
        }
    }
}

/// A znode that was read, created or listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its path; in a list of children its name.
    pub path: String,
    /// Its data, if the call returns data. ZooKeeper's clients can create znodes that have none.
    pub data: Option<Bytes>,
    /// Its stat, if the call returns one.
    pub stat: Stat,
}

impl From<ChildEntry> for Node {
    fn from(entry: ChildEntry) -> Self {
        Self {
            path: entry.name,
            data: entry.data,
            stat: entry.stat.map(Into::into).unwrap_or_default(),
        }
    }
}

/// One change that a watch reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// `Created`, `Deleted`, `DataChanged`, `ChildrenChanged`, `AclChanged`, `Emitted` (by a
    /// recipe), or `Resync`: changes up to `zxid` may have been missed, so read again.
    pub kind: &'static str,
    /// The znode; empty for `Resync`.
    pub path: String,
    /// Zxid of the change.
    pub zxid: u64,
    /// Position among the changes of this zxid. A watch can resume after (zxid, index).
    pub index: u32,
    /// The data at the time of delivery, if the watch asked for values.
    pub data: Option<Bytes>,
    /// The stat that belongs to the data.
    pub stat: Option<Stat>,
}

impl From<WatchItem> for Change {
    fn from(item: WatchItem) -> Self {
        let (event, value) = match item {
            WatchItem::Event { event, value } => (event, value),
            WatchItem::Resync { zxid } => {
                let path = String::new();
                let index = u32::MAX;
                return Self { kind: "Resync", path, zxid: zxid.0, index, data: None, stat: None };
            }
        };

        let kind = match event.kind {
            EventKind::Created => "Created",
            EventKind::Deleted => "Deleted",
            EventKind::DataChanged => "DataChanged",
            EventKind::ChildrenChanged => "ChildrenChanged",
            EventKind::AclChanged => "AclChanged",
            EventKind::Emitted => "Emitted",
        };
        let (data, stat) = value.map_or((None, None), |(data, stat)| (data, Some(stat.into())));
        Self { kind, path: event.path, zxid: event.zxid.0, index: event.index, data, stat }
    }
}

/// A comparison or a step of a transaction.
///
/// Comparisons: `exists`, `absent`, `version`, `mzxid`, `czxid`, `data`, `num_children`. Steps:
/// `create`, `create_if_absent`, `set`, `delete`, `check`, `check_absent`, `guard`.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// Which comparison or step.
    pub kind: String,
    /// The znode.
    pub path: String,
    /// New data, or the data to compare with.
    pub data: Option<Vec<u8>>,
    /// The expected version, zxid, fencing token or number of children.
    pub number: Option<u64>,
    /// For `create` and `create_if_absent`.
    pub create: Option<CreateOptions>,
}

impl Step {
    fn version(&self) -> Result<i32> {
        let version = |number| {
            i32::try_from(number).map_err(|_| Failure::argument("version", "is at most 2147483647"))
        };
        self.number.map_or(Ok(-1), version)
    }

    fn required(&self) -> Result<u64> {
        self.number.ok_or_else(|| Failure::argument(&self.kind, "needs a number to compare with"))
    }

    pub(crate) fn into_step(self) -> Result<ModelStep> {
        let version = self.version();
        let token = self.required();
        let Self { kind, path, data, create, .. } = self;
        let data = data.unwrap_or_default();

        Ok(match kind.as_str() {
            "create" | "create_if_absent" => {
                let step = match kind.as_str() {
                    "create" => step::create(path, data),
                    _ => step::create_if_absent(path, data),
                };
                match (step, create) {
                    (ModelStep::Create(step), Some(options)) => {
                        ModelStep::Create(options.apply_to(step)?)
                    }
                    (ModelStep::CreateIfAbsent(step), Some(options)) => {
                        ModelStep::CreateIfAbsent(options.apply_to(step)?)
                    }
                    (step, _) => step,
                }
            }
            "set" => ModelStep::Set { path, data: Some(data.into()), version: version? },
            "delete" => ModelStep::Delete { path, version: version? },
            "check" => ModelStep::Check { path, version: version? },
            "check_absent" => ModelStep::CheckAbsent { path },
            "guard" => ModelStep::Guard { path, token: Zxid(token?) },
            _ => {
                return Err(Failure::argument(
                    "step",
                    &format!("{kind:?} is not a step of a transaction"),
                ));
            }
        })
    }

    pub(crate) fn into_compare(self) -> Result<Compare> {
        let number = self.required();
        let version = self.version();
        let Self { kind, path, data, .. } = self;

        Ok(match kind.as_str() {
            "exists" => Compare::Exists(path),
            "absent" => Compare::Absent(path),
            "version" => Compare::Version(path, version?),
            "mzxid" => Compare::Mzxid(path, Zxid(number?)),
            "czxid" => Compare::Czxid(path, Zxid(number?)),
            "data" => Compare::Data(path, data.unwrap_or_default().into()),
            "num_children" => {
                let number = u32::try_from(number?);
                Compare::NumChildren(
                    path,
                    number.map_err(|_| Failure::argument("num_children", "is too large"))?,
                )
            }
            _ => {
                return Err(Failure::argument(
                    "comparison",
                    &format!("{kind:?} is not a comparison"),
                ));
            }
        })
    }
}

/// The result of one step of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepResult {
    /// `created`, `existed`, `deleted`, `kept`, `set` or `checked`.
    pub kind: &'static str,
    /// The path of a created znode, with its number if it is sequential.
    pub path: String,
    /// The stat, where there is one.
    pub stat: Option<Stat>,
}

impl From<StepReply> for StepResult {
    fn from(reply: StepReply) -> Self {
        let (kind, path, stat) = match reply {
            StepReply::Created { path, stat } => ("created", path, Some(stat)),
            StepReply::Existed { stat } => ("existed", String::new(), Some(stat)),
            StepReply::Deleted => ("deleted", String::new(), None),
            StepReply::Kept => ("kept", String::new(), None),
            StepReply::Set { stat } => ("set", String::new(), Some(stat)),
            StepReply::Checked => ("checked", String::new(), None),
        };
        Self { kind, path, stat: stat.map(Into::into) }
    }
}

impl CreateOptions {
    fn apply_to(
        &self,
        mut create: quorate_client::model::Create,
    ) -> Result<quorate_client::model::Create> {
        (create.mode, create.sequential) = (self.mode()?, self.sequential);
        if !self.acl.is_empty() {
            create.acl = acl_from_lines(&self.acl)?;
        }
        Ok(create)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_is_listed_once() {
        let mut names: Vec<_> = error_codes().iter().map(|code| code.name).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
        assert_eq!(all, Code::ALL.len() + SDK_CODES.len());
    }

    #[test]
    fn a_step_without_its_number_is_refused() {
        let step = |kind: &str| Step { kind: kind.into(), path: "/a".into(), ..Step::default() };
        assert_eq!(step("guard").into_step().expect_err("no token").code, "BadArguments");
        assert_eq!(step("mzxid").into_compare().expect_err("no zxid").code, "BadArguments");
        assert!(step("set").into_step().is_ok(), "any version");
        let failure = step("jump").into_step().expect_err("no such step");
        assert!(failure.message.contains("\"jump\" is not a step"), "{}", failure.message);
    }
}
