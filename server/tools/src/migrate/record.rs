//! [`Record`]: describes a migration. It is stored as a znode of the cluster, together with a lock
//! that allows only one step at a time to write.
//!
//! The record is written before the first znode is copied, and kept after the cutover. So a copy
//! that is started by mistake later can't overwrite what clients have written since. Not here: the
//! progress of a copy, which a comparison finds out.

use std::time::{Duration, Instant};

use quorate_cli::{
    Globals,
    exit::{Exit, Failure, Outcome},
};
use quorate_client::Client;
use quorate_model::{Code, CreateMode};
use serde::{Deserialize, Serialize};

/// The parent of all records. Clients don't see it, because `/zookeeper` belongs to the servers.
pub(super) const HOME: &str = "/zookeeper/migrate";

/// How long to wait for the lock. It is longer than the session timeout, after which the lock of a
/// killed step is released.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// Time between two attempts to acquire the lock.
const LOCK_PAUSE: Duration = Duration::from_millis(250);

/// The state of a migration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Phase {
    /// The first copy isn't complete yet.
    #[default]
    Copying,
    /// Everything was copied once.
    Copied,
    /// The cutover is done: this cluster has the authoritative data.
    CutOver,
}

/// A migration and its options.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The source, as it was given.
    pub(super) source: String,
    /// The path in this cluster to which the source is copied.
    pub(super) at: String,
    /// Whether other znodes in the target are kept.
    pub(super) merge: bool,
    /// Paths of the source that are left out.
    pub(super) skip: Vec<String>,
    /// Paths that are created as containers.
    pub(super) containers: Vec<String>,
    /// Paths that are created with a TTL, in ms.
    pub(super) ttls: Vec<(String, u64)>,
    /// The state of the migration.
    pub(super) phase: Phase,
}

impl Record {
    /// The path of the record.
    pub(super) fn path(&self) -> String {
        format!("{HOME}/{}", self.at.replace('%', "%25").replace('/', "%2F"))
    }

    /// Reads the record for this target, if there is one.
    ///
    /// Errors: those of the cluster; an invalid record.
    pub(super) async fn read(&self, client: &Client) -> Outcome<Option<Self>> {
        let path = self.path();
        match client.get(&path).await {
            Ok(node) => serde_json::from_slice(node.bytes()).map(Some).map_err(|error| {
                Failure::failed(format!(
                    "{path} is not the record of a migration: {error}; remove it to start over"
                ))
            }),
            Err(error) if error.code() == Code::NoNode => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes the record.
    ///
    /// Errors: those of the cluster.
    pub(super) async fn write(&self, client: &Client) -> Outcome {
        let path = self.path();
        client.ensure_path(&path).await?;
        client
            .set(
                path,
                serde_json::to_vec(self).map_err(|error| Failure::failed(error.to_string()))?,
            )
            .await?;
        Ok(())
    }

    /// Checks that `wanted` continues this migration. The options of the first copy are binding for
    /// all later steps.
    ///
    /// Errors: Conflict if an option differs, naming it, or if the cutover is done.
    pub(super) fn check_same_migration(&self, other: &Self) -> Outcome {
        let conflict = |text: String| Err(Failure::new(Exit::Conflict, text));
        if self.phase == Phase::CutOver {
            return conflict(format!(
                "{} was cut over to {} already, and clients may have written since; nothing is \
                 copied over it. To start over, remove {} and what is below {}",
                self.source,
                self.at,
                self.path(),
                self.at
            ));
        }

        for (what, then, now) in [
            ("the source", &self.source, &other.source),
            ("--skip", &self.skip.join(" "), &other.skip.join(" ")),
            ("--container", &self.containers.join(" "), &other.containers.join(" ")),
            ("--ttl", &format!("{:?}", self.ttls), &format!("{:?}", other.ttls)),
            ("--merge", &self.merge.to_string(), &other.merge.to_string()),
        ] {
            if then != now {
                return conflict(format!(
                    "the migration to {} was begun with {what} {then:?}, now it is {now:?}; repeat \
                     what it was begun with, or remove {} to start over",
                    self.at,
                    self.path()
                ));
            }
        }
        Ok(())
    }

    /// Acquires the right to change the target, for as long as the client's session lasts. Read the
    /// record after that, not before. If a step was killed, this waits until its session has ended.
    ///
    /// Errors: Conflict if another step is still running.
    pub(super) async fn lock(&self, globals: &Globals, client: &Client) -> Outcome {
        let path = format!("{}-running", self.path());
        client.ensure_path(HOME).await?;
        let who = format!("process {}", std::process::id());

        let started = Instant::now();
        let mut logged = false;
        loop {
            match client.create(&path, who.clone()).ephemeral().await {
                Ok(_) => return Ok(()),
                Err(error) if error.code() == Code::NodeExists => {}
                Err(error) => return Err(error.into()),
            }

            if started.elapsed() > LOCK_TIMEOUT {
                return Err(Failure::new(
                    Exit::Conflict,
                    format!(
                        "another step of this migration is running ({path} exists); stop it first"
                    ),
                ));
            }
            if !logged {
                globals.output().remark(
                    "another step of this migration is running, or was just killed; waiting for it",
                );
                logged = true;
            }
            tokio::time::sleep(LOCK_PAUSE).await;
        }
    }

    /// Returns the mode with which to create a znode of the source.
    pub(super) fn mode(&self, source: &str) -> CreateMode {
        if self.containers.iter().any(|pattern| matches(pattern, source)) {
            return CreateMode::Container;
        }
        let ttl = self.ttls.iter().find(|(pattern, _)| matches(pattern, source));
        ttl.map_or(CreateMode::Persistent, |(_, ms)| CreateMode::Ttl(*ms))
    }
}

/// Whether a path matches: it is equal to the pattern, or a child of `PATH` for a pattern `PATH/*`.
fn matches(pattern: &str, path: &str) -> bool {
    match pattern.strip_suffix("/*") {
        Some(parent) => path.rsplit_once('/').is_some_and(|(above, _)| above == parent),
        None => pattern == path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_target_has_a_record_of_its_own() {
        let at = |at: &str| Record { at: at.into(), ..Record::default() }.path();
        assert_eq!(
            (at("/"), at("/a/b")),
            ("/zookeeper/migrate/%2F".into(), "/zookeeper/migrate/%2Fa%2Fb".into())
        );
        assert_ne!(at("/a%2Fb"), at("/a/b"));
        quorate_model::path::validate(&at("/a/b")).expect("a path");
    }

    #[test]
    fn a_migration_continues_only_with_its_first_options() {
        let record = Record { source: "h:1".into(), at: "/".into(), ..Record::default() };
        assert!(record.check_same_migration(&record).is_ok());
        let other = record
            .check_same_migration(&Record { merge: true, ..record.clone() })
            .expect_err("differs");
        assert!(other.exit == Exit::Conflict && other.text.contains("--merge"), "{other}");
        let over = Record { phase: Phase::CutOver, ..record.clone() };
        assert!(over.check_same_migration(&record).expect_err("over").text.contains("cut over"));
    }

    #[test]
    fn modes_that_zookeeper_does_not_report_come_from_flags() {
        let record = Record {
            containers: vec!["/locks/*".into()],
            ttls: vec![("/jobs".into(), 5)],
            ..Record::default()
        };
        assert_eq!(record.mode("/locks/a"), CreateMode::Container);
        assert_eq!(record.mode("/locks/a/b"), CreateMode::Persistent);
        assert_eq!(record.mode("/jobs"), CreateMode::Ttl(5));
        assert!(matches("/*", "/a") && !matches("/*", "/a/b"));
    }
}
