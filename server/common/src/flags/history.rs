//! A flag set in the cluster: its document, and the history beside it.
//!
//! | znode | data |
//! |---|---|
//! | `/flags/SET` | the current document |
//! | `/flags/.history/SET/versions/0000000004` | a [`Record`]; the time is the znode's |
//! | `/flags/.history/SET/documents/SHA256` | a document that a kept version refers to |
//! | `/flags/.history/SET/schema` | the JSON Schema, if there is one |
//!
//! A document is stored in the history first. Then one transaction changes the set and adds the
//! version. If the command is interrupted in between, nothing has changed for readers, and the next
//! `set` removes the unused document.
//!
//! Not here: whether a document is valid (`core/flags`, `schema.rs`), and what users see.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_client::{
    Client, Error, Node,
    model::{Answer, ChildEntry, Code, Compare, ListChildren, Read, Step, StepReply, Zxid},
    step,
};
use quorate_flags::FLAGS_ROOT;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The znode with the histories of all sets. The dot separates it from the sets.
const HISTORY: &str = "/flags/.history";

/// Znodes that one transaction removes, so that it stays small. The next `set` removes more.
const REMOVED_AT_ONCE: usize = 500;

/// Why a set can't be read or published. Each text has the next step.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The cluster has refused a request, or hasn't answered.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The history has no such version.
    #[error("{0}")]
    NoVersion(String),
    /// The parent of all histories is missing, and this client may not create it.
    #[error("{0}")]
    NoParent(String),
    /// The znodes aren't as this module writes them.
    #[error("{0}")]
    Invalid(String),
}

type Outcome<T = ()> = Result<T, HistoryError>;

/// The author, reason and content of a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Who published it. `None`: it was found in the cluster, and its author is unknown.
    pub who: Option<String>,
    /// Why it was published.
    pub message: String,
    /// Hash of the document, which is also its name in the history.
    pub sha256: String,
    /// For a rollback: the version that was published again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback_to: Option<u32>,
    /// When the document was changed, in ms since 1970, if that was before it was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_ms: Option<u64>,
}

/// A version in the history.
#[derive(Clone, Debug)]
pub struct Version {
    /// Its number, from 1.
    pub number: u32,
    /// Its author, reason and content.
    pub record: Record,
    /// When it was published, in ms since 1970, by the cluster's clock.
    pub time_ms: u64,
}

/// One state of a flag set.
#[derive(Debug)]
pub struct State {
    /// The current document. `None`: the set doesn't exist, or was removed.
    pub document: Option<Node>,
    /// The kept versions, oldest first.
    pub versions: Vec<Version>,
    /// The JSON Schema.
    pub schema: Option<Node>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug)]
pub enum Commit {
    /// It was committed. Contains the number of the new version.
    Done(u32),
    /// Nothing has changed, because the state is no longer the one that was read.
    Outdated,
}

/// A flag set in the cluster.
#[derive(Debug)]
pub struct Set {
    /// The client that reads and writes it. Its namespace decides where `/flags` is.
    pub client: Client,
    /// The name of the set.
    pub name: String,
}

impl State {
    /// Whether there is a document or a history.
    pub fn exists(&self) -> bool {
        self.document.is_some() || !self.versions.is_empty()
    }

    /// The last version that was published.
    pub fn newest(&self) -> Option<&Version> {
        self.versions.last()
    }

    /// The current document, if it isn't that of the newest version.
    pub fn unrecorded_document(&self) -> Option<&Node> {
        let node = self.document.as_ref()?;
        let recorded = match self.newest() {
            Some(newest) => newest.record.sha256 == sha256(node.bytes()),
            // A znode without data was created as a parent, not as a document.
            None => node.bytes().is_empty(),
        };
        (!recorded).then_some(node)
    }

    /// The zxid of the write that created the current document.
    pub fn written_at(&self) -> Option<Zxid> {
        self.document.as_ref().map(|node| node.stat.mzxid)
    }
}

impl Set {
    /// Returns the path of the current document.
    pub fn path(&self) -> String {
        format!("{FLAGS_ROOT}/{}", self.name)
    }

    /// Returns the path of the history, or of a part of it.
    pub fn history(&self, part: &str) -> String {
        format!("{HISTORY}/{}{part}", self.name)
    }

    fn document_path(&self, sha256: &str) -> String {
        self.history(&format!("/documents/{sha256}"))
    }

    fn version_path(&self, number: u32) -> String {
        self.history(&format!("/versions/{number:010}"))
    }

    /// Reads the set with its history.
    ///
    /// Errors: `NoAuth` without permission to read both; an invalid record.
    pub async fn state(&self) -> Outcome<State> {
        let list = ListChildren {
            path: self.history("/versions"),
            with_stat: true,
            with_data: true,
            ..ListChildren::default()
        };
        let reads =
            vec![Read::Get(self.path()), Read::Get(self.history("/schema")), Read::Children(list)];
        let answers = self.client.multi_read(reads).await?;
        if answers
            .iter()
            .any(|answer| answer.as_ref().is_err_and(|error| error.code() != Code::NoNode))
        {
            // The errors of several reads at once don't name the path.
            for path in [self.path(), self.history("/schema"), self.history("/versions")] {
                self.client.exists(path).await?;
            }
        }

        let [document, schema, versions] =
            <[_; 3]>::try_from(answers).map_err(|_| other_answer())?;
        let (mut entries, mut more) = match present(versions)? {
            Some(Answer::Children { entries, more, .. }) => (entries, more),
            None => (Vec::new(), false),
            Some(_) => return Err(other_answer()),
        };
        while more {
            let after = entries.last().map(|entry| entry.name.clone()).unwrap_or_default();
            let call = self
                .client
                .children(self.history("/versions"))
                .with_stat()
                .with_data()
                .after(after);
            let page = call.page().await?;
            more = page.more;
            entries.extend(page.entries);
        }

        let versions = entries.iter().map(|entry| self.version(entry)).collect::<Outcome<_>>()?;
        Ok(State { document: node(document)?, schema: node(schema)?, versions })
    }

    fn version(&self, entry: &ChildEntry) -> Outcome<Version> {
        let record = entry.data.as_deref().and_then(|data| serde_json::from_slice(data).ok());
        let (Ok(number), Some(record), Some(stat)) = (entry.name.parse(), record, &entry.stat)
        else {
            let path = self.history("/versions");
            let text = format!(
                "{path}/{} is no record of a version; remove it with `quorate rm`",
                entry.name
            );
            return Err(HistoryError::Invalid(text));
        };
        let record: Record = record;
        Ok(Version { number, time_ms: record.changed_ms.unwrap_or(stat.ctime), record })
    }

    /// Returns the document of a version.
    ///
    /// Errors: `NoVersion`, with the versions that exist.
    pub async fn document(&self, versions: &[Version], number: u32) -> Outcome<Bytes> {
        let Some(version) = versions.iter().find(|version| version.number == number) else {
            let known = match versions {
                [] => "it has no history".to_owned(),
                [only] => format!("there is only version {}", only.number),
                [first, .., last] => format!("there are {} to {}", first.number, last.number),
            };
            let text = format!("{} has no version {number}; {known}", self.name);
            return Err(HistoryError::NoVersion(text));
        };
        Ok(self
            .client
            .get(self.document_path(&version.record.sha256))
            .await?
            .data
            .unwrap_or_default())
    }

    /// Publishes a document as a new version. If the current document isn't in the history yet, it
    /// is recorded first as a version of its own.
    ///
    /// Errors: those of the cluster. Readers then still see the old version, except if the error
    /// says that the outcome is unknown.
    pub async fn publish(
        &self,
        state: &State,
        document: &Bytes,
        record: Record,
        keep: usize,
    ) -> Outcome<Commit> {
        if state.versions.is_empty() {
            self.create_history().await?;
        }

        let mut added = Vec::new();
        if let Some(node) = state.unrecorded_document() {
            let record = Record {
                who: None,
                message: "changed without `quorate flags`".into(),
                sha256: self.store(&node.data.clone().unwrap_or_default()).await?,
                rollback_to: None,
                changed_ms: Some(node.stat.mtime),
            };
            added.push(record);
        }
        self.store(document).await?;
        added.push(record);

        let unchanged = |path: String, node: Option<&Node>| match node {
            Some(node) => Compare::Mzxid(path, node.stat.mzxid),
            None => Compare::Absent(path),
        };
        let mut txn = self.client.txn().when(unchanged(self.path(), state.document.as_ref()));
        txn = txn.when(unchanged(self.history("/schema"), state.schema.as_ref()));
        txn = txn.then(match &state.document {
            Some(_) => step::set(self.path(), document.clone()),
            None => step::create(self.path(), document.clone()),
        });

        let mut number = state.newest().map_or(0, |newest| newest.number);
        for record in &added {
            number += 1;
            let json = serde_json::to_vec(record)
                .map_err(|error| HistoryError::Invalid(error.to_string()))?;
            // Another `set` may have removed the document, as no version referred to it yet.
            txn = txn.when(Compare::Exists(self.document_path(&record.sha256)));
            txn = txn.then(step::create(self.version_path(number), json));
        }

        let excess = (state.versions.len() + added.len()).saturating_sub(keep);
        let (removed, remaining) =
            state.versions.split_at(excess.min(state.versions.len()).min(REMOVED_AT_ONCE));
        for version in removed {
            txn = txn.then(step::delete(self.version_path(version.number)));
        }

        let done = txn.commit().await?;
        if !done.succeeded {
            return Ok(Commit::Outdated);
        }
        if let Some(StepReply::Set { stat } | StepReply::Created { stat, .. }) = done.steps.first()
        {
            let used = remaining.iter().map(|version| &version.record).chain(&added);
            let used = used.map(|record| record.sha256.as_str()).collect();
            // Documents that remain only take some space until the next `set`.
            let _ = self.remove_documents_except(&used, stat.mzxid).await;
        }
        Ok(Commit::Done(number))
    }

    /// Creates the znodes that the history consists of, and those above them.
    pub async fn create_history(&self) -> Outcome {
        let folders = || {
            ["", "/documents", "/versions"]
                .map(|part| step::create_if_absent(self.history(part), ""))
        };

        match self.client.multi(folders().into()).await {
            // Only the first set of a cluster gets here, so other publishers need no grant for the
            // parents.
            Err(error) if error.code() == Code::NoNode => {
                self.client.ensure_path(HISTORY).await.map_err(|error| match error.code() {
                    Code::NoAuth => HistoryError::NoParent(format!(
                        "the first flag set of a cluster needs {HISTORY}, which doesn't exist \
                             yet; ask an administrator for `quorate create {HISTORY} --parents`"
                    )),
                    _ => error.into(),
                })?;
                self.client.multi(folders().into()).await?;
                Ok(())
            }
            done => Ok(done.map(drop)?),
        }
    }

    /// Stores a document in the history, unless it is there already. Returns its hash.
    async fn store(&self, document: &Bytes) -> Outcome<String> {
        let sha256 = sha256(document);
        let path = self.document_path(&sha256);
        if self.client.exists(&path).await?.is_none() {
            match self.client.create(&path, document.clone()).await {
                Err(error) if error.code() != Code::NodeExists => return Err(error.into()),
                _ => {}
            }
        }
        Ok(sha256)
    }

    /// Removes documents that no version refers to, as long as the set is the one that was written
    /// at `written_at`.
    async fn remove_documents_except(
        &self,
        used: &BTreeSet<&str>,
        written_at: Zxid,
    ) -> Result<(), Error> {
        let stored = self.client.children(self.history("/documents")).await?;
        let unused: Vec<Step> = stored
            .iter()
            .filter(|name| !used.contains(name.as_str()))
            .take(REMOVED_AT_ONCE)
            .map(|name| step::delete(self.document_path(name)))
            .collect();

        if unused.is_empty() {
            return Ok(());
        }
        let txn = self.client.txn().when(Compare::Mzxid(self.path(), written_at));
        unused.into_iter().fold(txn, |txn, step| txn.then(step)).commit().await.map(drop)
    }
}

/// Returns the hash under which a document is stored.
pub fn sha256(document: &[u8]) -> String {
    hex::encode(Sha256::digest(document))
}

/// Converts an answer for a znode that may not exist.
fn present(answer: Result<Answer, Error>) -> Result<Option<Answer>, Error> {
    match answer {
        Err(error) if error.code() == Code::NoNode => Ok(None),
        answer => answer.map(Some),
    }
}

fn node(answer: Result<Answer, Error>) -> Outcome<Option<Node>> {
    match present(answer)? {
        None => Ok(None),
        Some(Answer::Node { data, stat }) => Ok(Some(Node { data, stat })),
        Some(_) => Err(other_answer()),
    }
}

fn other_answer() -> HistoryError {
    HistoryError::Invalid("the server returned an answer of another kind".into())
}
