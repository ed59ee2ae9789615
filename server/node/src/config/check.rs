//! Checks a configuration for contradictions, and for unsafe settings that the operator has not
//! explicitly allowed.

use std::net::SocketAddr;

use quorate_common::access::{self, Administrators};
use quorate_model::Identity;

use super::{Config, Raft, ZooKeeper};
use crate::{
    config::{ConfigError, is_loopback, log_filter},
    protocol::zookeeper::words,
    recipes::signature,
};

fn fail(reason: String) -> Result<(), ConfigError> {
    Err(ConfigError(reason))
}

impl Config {
    /// Checks for contradictions, and for unsafe settings that are not explicitly allowed.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        self.check_timing()?;
        if self.cluster.single && !self.cluster.join.is_empty() {
            return fail(
                "cluster.single creates a cluster of this one node, but cluster.join lists \
                 several; remove one of them"
                    .into(),
            );
        }

        self.tls.check()?;
        if let Err(why) = log_filter::read(&self.log.level) {
            return fail(format!("log.level: {why}"));
        }

        self.check_zookeeper()?;
        self.check_super_user()?;
        if let Err(why) = signature::keys(&self.recipes.trusted_keys) {
            return fail(format!("recipes.trusted_keys: {why}; `quorate recipe keygen` shows one"));
        }

        self.check_listeners()?;
        self.check_devices()?;
        self.check_advertised()
    }

    /// Checks that the timeouts of consensus fit together.
    fn check_timing(&self) -> Result<(), ConfigError> {
        let Raft { heartbeat_ms, election_min_ms, election_max_ms, .. } = self.raft;
        if election_min_ms < 2 * heartbeat_ms {
            return fail(format!(
                "raft.election_min_ms is {election_min_ms}, less than twice raft.heartbeat_ms \
                 ({heartbeat_ms}): one late heartbeat would cause an election; raise it to {} or \
                 more",
                4 * heartbeat_ms
            ));
        }

        if election_max_ms <= election_min_ms {
            return fail(format!(
                "raft.election_max_ms is {election_max_ms}, not above raft.election_min_ms \
                 ({election_min_ms}): votes would split; set it to {}",
                2 * election_min_ms
            ));
        }

        Ok(())
    }

    /// Checks the four-letter words and the session timeouts of the ZooKeeper listener.
    fn check_zookeeper(&self) -> Result<(), ConfigError> {
        let known = |word: &str| word == "*" || words::WORDS.contains(&word);
        if let Some(word) = self
            .zookeeper
            .words
            .split(',')
            .map(str::trim)
            .find(|word| !word.is_empty() && !known(word))
        {
            return fail(format!(
                "zookeeper.words has {word:?}, which is no four-letter word here; there are {}",
                words::WORDS.join(", ")
            ));
        }

        let ZooKeeper { min_session_timeout_ms: min, max_session_timeout_ms: max, .. } =
            self.zookeeper;
        if min > max {
            return fail(format!(
                "zookeeper.min_session_timeout_ms is {min}, above zookeeper.max_session_timeout_ms \
                 ({max}); raise the latter"
            ));
        }

        Ok(())
    }

    /// Checks that the super user is given as a digest, not as a password.
    fn check_super_user(&self) -> Result<(), ConfigError> {
        let superuser = &self.auth.super_digest;
        let is_digest = |text: &str| {
            text.split_once(':').is_some_and(|(user, hash)| !user.is_empty() && hash.len() == 28)
        };
        if !superuser.is_empty() && !is_digest(superuser) {
            return fail(
                "auth.super_digest is not user:hash, where the hash is the base64 of a SHA-1; \
                 `quorate whoami --auth digest:USER:PASSWORD` shows it"
                    .into(),
            );
        }

        Ok(())
    }

    /// Checks that each listener has its own port, and is encrypted if other machines reach it.
    fn check_listeners(&self) -> Result<(), ConfigError> {
        let listen = &self.listen;
        let mut listeners = vec![
            ("listen.client", &listen.client),
            ("listen.peer", &listen.peer),
            ("listen.http", &listen.http),
        ];
        if !listen.zookeeper.is_empty() {
            listeners.push(("listen.zookeeper", &listen.zookeeper));
        }
        if !listen.etcd.is_empty() {
            listeners.push(("listen.etcd", &listen.etcd));
        }

        for (at, (name, address)) in listeners.iter().enumerate() {
            if !listen.insecure && !is_loopback(address) && !self.encrypted(name) {
                let advice = match *name {
                    "listen.peer" => "give it certificates in [tls.peer]",
                    "listen.http" => "set tls.http with certificates in [tls.client]",
                    _ if self.tls.client.is_on() => "leave tls.client.plain_too out",
                    _ => "give it certificates in [tls.client]",
                };
                return fail(format!(
                    "{name} is {address}, which others can reach in plain text; {advice} (`quorate \
                     cert` makes them), listen on 127.0.0.1, or add --insecure if the network is \
                     trusted"
                ));
            }

            if let Some((other, _)) =
                listeners[..at].iter().find(|(_, seen)| seen == address && !address.ends_with(":0"))
            {
                return fail(format!(
                    "{other} and {name} are both {address}; give each its own port"
                ));
            }
        }

        Ok(())
    }

    /// Checks that the tokens of devices are encrypted on their way.
    fn check_devices(&self) -> Result<(), ConfigError> {
        let address = &self.listen.devices;
        let has_certificate = !self.devices.cert.as_os_str().is_empty();
        if has_certificate == self.devices.key.as_os_str().is_empty() {
            return fail("devices.cert and devices.key belong together; set both".into());
        }
        if address.is_empty()
            || is_loopback(address)
            || has_certificate
            || self.devices.behind_proxy
        {
            return Ok(());
        }
        fail(format!(
            "listen.devices is {address}, which others can reach in plain text; set devices.cert \
             and devices.key, or devices.behind_proxy if a proxy does TLS"
        ))
    }

    /// Checks that a listener on all addresses has an advertised address.
    fn check_advertised(&self) -> Result<(), ConfigError> {
        let listen = &self.listen;
        let advertised = [
            ("listen.client", &listen.client, "listen.advertise_client", &listen.advertise_client),
            ("listen.peer", &listen.peer, "listen.advertise_peer", &listen.advertise_peer),
        ];
        for (name, address, key, advertised_address) in advertised {
            let is_unspecified =
                address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified());
            if is_unspecified && advertised_address.is_empty() {
                return fail(format!(
                    "{name} is {address}, to which other machines cannot connect; set {key} to a \
                     name or address of this host"
                ));
            }
        }

        Ok(())
    }
}

impl Config {
    /// Returns the clients that may administrate without a grant. These are all clients if only
    /// this machine reaches the node and `access.trust_loopback` is on, or if `listen.insecure`
    /// says that the network is trusted.
    pub fn administrators(&self) -> Administrators {
        let listen = &self.listen;
        let reached = [&listen.client, &listen.peer, &listen.zookeeper, &listen.etcd, &listen.http];
        let is_local = reached.iter().all(|address| address.is_empty() || is_loopback(address));
        let superuser = (!self.auth.super_digest.is_empty())
            .then(|| Identity::new("digest", &self.auth.super_digest));
        let listed = self.access.admins.iter().filter_map(|text| text.split_once(':'));
        Administrators {
            everybody: listen.insecure || is_local && self.access.trust_loopback,
            identities: listed
                .map(|(scheme, id)| Identity::new(scheme, id))
                .chain(superuser)
                .collect(),
            socket: self.node.data.join(access::SOCKET),
        }
    }

    /// Whether a listener (by the name of its key) accepts only encrypted connections.
    pub fn encrypted(&self, listener: &str) -> bool {
        match listener {
            "listen.peer" => self.tls.peer.is_on(),
            "listen.http" => self.tls.http && self.tls.client.is_on(),
            _ => self.tls.client.is_on() && !self.tls.client.plain_too,
        }
    }
}
