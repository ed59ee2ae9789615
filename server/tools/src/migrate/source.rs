//! [`Source`]: reads the znodes of the ensemble, many at a time.
//!
//! The data of a znode are read before its ACL and children, and the stat of the data is the one to
//! remember. If the znode changes in between, its stat is newer, and the next comparison notices.
//! Not here: writes of any kind.

use std::{io, time::Duration};

use bytes::Bytes;
use quorate_cli::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
};
use quorate_jute::{
    Request, Response,
    codes::{add_watch, event},
};
use quorate_model::{Acl, Code, Stat, limits, path};

use super::Job;
use crate::zookeeper::{Answer, Client, error_text};

/// A znode of the source.
#[derive(Clone, Debug)]
pub(super) struct Znode {
    /// The data; `None` if they are null.
    pub(super) data: Option<Bytes>,
    pub(super) acl: Vec<Acl>,
    pub(super) stat: Stat,
    /// Sorted names of the children, without those that are left out.
    pub(super) children: Vec<String>,
}

/// The result of reading a path.
#[derive(Clone, Debug)]
pub(super) enum Found {
    /// A znode to copy.
    Present(Znode),
    /// An ephemeral znode. It isn't copied, because it belongs to a session.
    Ephemeral,
    /// There is no such znode.
    Gone,
    /// The znode can't be read. Contains the reason.
    Unreadable(String),
}

/// A connection to the source.
pub(super) struct Source {
    client: Client,
}

impl Source {
    /// Connects to the source.
    ///
    /// Errors: Unreachable, Denied; NotFound if the source doesn't have the given root path.
    pub(super) async fn connect(
        globals: &Globals,
        job: &Job,
        reconnect_timeout: Duration,
    ) -> Outcome<Self> {
        let credentials = connect::credentials(globals)?;
        // A single reply can be a list of a million names.
        let timeout = globals.timeout().max(Duration::from_secs(30));
        let limit = globals.timeout.unwrap_or(reconnect_timeout);
        let notice = || format!("No answer yet from {}; trying for {limit:?}.", job.source);
        let connecting = tokio::time::timeout(
            limit,
            Client::connect(job.source.clone(), credentials, timeout, reconnect_timeout),
        );
        let client = connect::with_notice(globals, notice, connecting).await.map_err(|_| {
            let text =
                format!("{}: no server answers within {limit:?}; check the address", job.source);
            Failure::new(Exit::Unreachable, text)
        })??;

        let mut source = Self { client };
        source.catch_up(&job.source.root).await?;
        match source
            .client
            .request_one(Request::Exists { path: job.source.root.clone(), watch: false })
            .await?
        {
            Ok(_) => Ok(source),
            Err(error) => {
                let text = format!("{}: {} has {}", job.source.root, job.source, error_text(error));
                Err(Failure::new(Exit::NotFound, text))
            }
        }
    }

    /// Waits until the connected server has everything that was acknowledged before. A read-only
    /// server has no leader to ask, and then nothing changes.
    pub(super) async fn catch_up(&mut self, root: &str) -> Outcome {
        match self.client.request_one(Request::Sync { path: Some(root.to_owned()) }).await? {
            Ok(_) => Ok(()),
            Err(error) if error == Code::NotReadOnly.number() => Ok(()),
            Err(error) => Err(Failure::failed(format!(
                "the source cannot catch up with its leader: {}",
                error_text(error)
            ))),
        }
    }

    /// Returns the number of znodes, if the source supports that (3.6 and later).
    pub(super) async fn count(&mut self, root: &str) -> Outcome<Option<u64>> {
        Ok(
            match self
                .client
                .request_one(Request::GetAllChildrenNumber { path: root.to_owned() })
                .await?
            {
                Ok(Response::Number(count)) => u64::try_from(count).ok(),
                _ => None,
            },
        )
    }

    /// Sets a watch for everything. Returns `false` if the source doesn't support that (before
    /// 3.6).
    pub(super) async fn watch(&mut self, root: &str) -> Outcome<bool> {
        let watch =
            Request::AddWatch { path: root.to_owned(), mode: add_watch::PERSISTENT_RECURSIVE };
        Ok(self.client.request_one(watch).await?.is_ok())
    }

    /// Returns the number of the current connection. Watches don't survive a change of it.
    pub(super) fn connection(&self) -> u64 {
        self.client.connections()
    }

    /// Reconnects after a lost connection.
    ///
    /// Errors: Unreachable.
    pub(super) async fn reconnect(&mut self) -> Outcome {
        self.client.reconnect().await
    }

    /// Returns the next path that has changed.
    ///
    /// Errors: the connection is lost, and the watch with it.
    pub(super) async fn event(&mut self, wait: Duration) -> io::Result<Option<String>> {
        loop {
            match self.client.event(wait).await? {
                // A recursive watch also reports each changed child itself.
                Some(received) if received.kind == event::CHILDREN_CHANGED => {}
                Some(received) => return Ok(Some(received.path)),
                None => return Ok(None),
            }
        }
    }

    /// Reads znodes.
    ///
    /// Errors: Unreachable.
    pub(super) async fn read(&mut self, job: &Job, paths: &[String]) -> Outcome<Vec<Found>> {
        let requests: Vec<Request> = paths
            .iter()
            .flat_map(|path| {
                [
                    Request::GetData { path: path.clone(), watch: false },
                    Request::GetAcl { path: path.clone() },
                    Request::GetChildren2 { path: path.clone(), watch: false },
                ]
            })
            .collect();
        let mut answers = self.client.request(&requests).await?.into_iter();
        let mut found = Vec::with_capacity(paths.len());
        for path in paths {
            let mut next = || answers.next().expect("an answer for each request");
            found.push(znode(job, path, next(), next(), next()));
        }
        Ok(found)
    }

    /// Returns the stats of znodes, and `None` for those that don't exist. A znode that can't be
    /// read any more gets an empty stat, so that it is read again and reported.
    ///
    /// Errors: Unreachable.
    pub(super) async fn stats(&mut self, paths: &[String]) -> Outcome<Vec<Option<Stat>>> {
        let requests: Vec<Request> =
            paths.iter().map(|path| Request::Exists { path: path.clone(), watch: false }).collect();
        let answers = self.client.request(&requests).await?;
        let stat = |answer: Answer| match answer {
            Ok(Response::Stat(stat)) => Ok(Some(stat)),
            Err(error) if error == Code::NoNode.number() => Ok(None),
            Err(error) if error == Code::NoAuth.number() => Ok(Some(Stat::default())),
            Err(error) => {
                Err(Failure::failed(format!("the source refuses a stat: {}", error_text(error))))
            }
            Ok(_) => Err(Failure::failed("the source returned an answer of another kind")),
        };
        answers.into_iter().map(stat).collect()
    }

    /// Returns the quotas: the path in the source, and the text of its limits.
    ///
    /// Errors: Unreachable; Denied if they can't be read.
    pub(super) async fn quotas(&mut self, job: &Job) -> Outcome<Vec<(String, Bytes)>> {
        const HOME: &str = "/zookeeper/quota";
        let mut quotas = Vec::new();
        let mut folders = vec![HOME.to_owned()];
        while let Some(folder) = folders.pop() {
            let names = match self
                .client
                .request_one(Request::GetChildren { path: folder.clone(), watch: false })
                .await?
            {
                Ok(Response::Names(names)) => names,
                Err(error) if error == Code::NoNode.number() => continue,
                Err(error) => {
                    return Err(Failure::new(
                        Exit::Denied,
                        format!("{folder}: {}", error_text(error)),
                    ));
                }
                Ok(_) => {
                    return Err(Failure::failed("the source returned an answer of another kind"));
                }
            };

            let limited = folder[HOME.len()..].to_owned();
            for name in names {
                let path = path::join(&folder, &name);
                if name != "zookeeper_limits" {
                    folders.push(path);
                } else if job.target_path(&limited).is_some() && !job.left_out(&limited) {
                    match self
                        .client
                        .request_one(Request::GetData { path: path.clone(), watch: false })
                        .await?
                    {
                        Ok(Response::Data { data, .. }) => {
                            quotas.push((limited.clone(), data.unwrap_or_default()))
                        }
                        Err(error) if error == Code::NoNode.number() => {}
                        _ => {
                            return Err(Failure::new(
                                Exit::Denied,
                                format!("{path}: it cannot be read"),
                            ));
                        }
                    }
                }
            }
        }

        quotas.sort();
        Ok(quotas)
    }

    /// Closes the session.
    pub(super) async fn close(self) {
        self.client.close().await;
    }
}

fn znode(job: &Job, path: &str, data: Answer, acl: Answer, children: Answer) -> Found {
    let no_node = Code::NoNode.number();
    if [&data, &acl, &children].into_iter().any(|answer| *answer == Err(no_node)) {
        return Found::Gone;
    }

    match (data, acl, children) {
        (Ok(Response::Data { stat, .. }), ..) if stat.ephemeral_owner.0 != 0 => Found::Ephemeral,
        // Without permission to read the data, the stat still comes with the ACL, if that can be
        // read.
        (_, Ok(Response::Acl { stat, .. }), _) if stat.ephemeral_owner.0 != 0 => Found::Ephemeral,
        (
            Ok(Response::Data { data, stat }),
            Ok(Response::Acl { acl, .. }),
            Ok(Response::Children { names: mut children, .. }),
        ) => {
            // A real hash is never a single letter. ZooKeeper replaces hashes by `x` for clients
            // without the permission ADMIN.
            if acl
                .iter()
                .any(|entry| entry.identity.scheme == "digest" && entry.identity.id.ends_with(":x"))
            {
                return Found::Unreadable(
                    "its ACL hides digests: the permission ADMIN is missing".into(),
                );
            }
            children.retain(|name| !job.left_out(&path::join(path, name)));
            children.sort();
            Found::Present(Znode { data, acl, stat, children })
        }
        (data, acl, _) => {
            let error = data.err().or(acl.err()).unwrap_or(Code::NoAuth.number());
            Found::Unreadable(error_text(error))
        }
    }
}

impl Znode {
    /// Returns how many children were ever created, which is the next sequential number. The source
    /// only reports twice that number less the existing children, in 32 bits, so the highest bit is
    /// unknown.
    pub(super) fn created(&self) -> u32 {
        created(&self.stat)
    }

    /// Returns why this cluster can't store the znode; `None` if it can.
    pub(super) fn obstacle(&self, target_path: &str) -> Option<String> {
        let size = self.data.as_ref().map_or(0, Bytes::len);
        if size > limits::DATA_MAX_BYTES {
            return Some(format!(
                "its data have {size} bytes, the limit is {}",
                limits::DATA_MAX_BYTES
            ));
        }
        if let Err(error) = path::validate(target_path) {
            return Some(error.to_string());
        }
        if path::is_under(target_path, "/zookeeper") {
            return Some(format!("its path would be {target_path}, which belongs to the servers"));
        }
        if self.acl.len() > limits::ACL_MAX_ENTRIES {
            return Some(format!(
                "its ACL has {} entries, the limit is {}",
                self.acl.len(),
                limits::ACL_MAX_ENTRIES
            ));
        }

        self.acl.iter().find_map(|entry| {
            let scheme = entry.identity.scheme.as_str();
            let id = entry.identity.id.as_str();
            match scheme {
                "world" if id == "anyone" => None,
                "digest" | "ip" | "x509" if id.len() <= limits::ACL_ID_MAX_BYTES => None,
                "digest" | "ip" | "x509" => Some(format!(
                    "an id of its ACL has {} bytes, the limit is {}",
                    id.len(),
                    limits::ACL_ID_MAX_BYTES
                )),
                _ => Some(format!(
                    "its ACL has an entry {entry}, and this cluster has no such scheme"
                )),
            }
        })
    }
}

/// Calculates the number of created children from a stat.
pub(super) fn created(stat: &Stat) -> u32 {
    (stat.cversion as u32).wrapping_add(stat.num_children) / 2
}

#[cfg(test)]
mod tests {
    use quorate_model::{Identity, Permissions};

    use super::*;

    fn with_acl(scheme: &str, id: &str) -> Znode {
        let acl = vec![Acl { permissions: Permissions::ALL, identity: Identity::new(scheme, id) }];
        Znode { data: None, acl, stat: Stat::default(), children: Vec::new() }
    }

    #[test]
    fn counters_are_read_from_stats() {
        for (cversion, num_children, counter) in
            [(0, 0, 0), (4, 2, 3), (-1, 1, 0), (9, 1, 5), (i32::MAX, 1, 1 << 30)]
        {
            assert_eq!(
                created(&Stat { cversion, num_children, ..Stat::default() }),
                counter,
                "{cversion}"
            );
        }
    }

    #[test]
    fn znodes_that_cannot_be_stored_have_a_reason() {
        for (scheme, id) in
            [("world", "anyone"), ("digest", "a:b"), ("ip", "10.0.0.0/8"), ("x509", "CN=a")]
        {
            assert_eq!(with_acl(scheme, id).obstacle("/a"), None, "{scheme}");
        }
        let why =
            |znode: Znode, target_path: &str| znode.obstacle(target_path).expect("an obstacle");
        assert!(why(with_acl("sasl", "joe"), "/a").contains("sasl:joe:cdrwa"));
        assert!(why(with_acl("digest", &"x".repeat(257)), "/a").contains("257 bytes"));
        assert!(
            why(with_acl("world", "anyone"), &format!("/{}", "x".repeat(5000))).contains("5001")
        );
        assert!(
            why(with_acl("world", "anyone"), "/zookeeper/a").contains("belongs to the servers")
        );
        let large = Znode {
            data: Some(vec![0; limits::DATA_MAX_BYTES + 1].into()),
            ..with_acl("world", "anyone")
        };
        assert!(why(large, "/a").contains("1048577"));
    }
}
