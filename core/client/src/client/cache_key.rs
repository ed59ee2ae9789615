//! [`CacheKey`]: identifies which cached values belong to a client.

use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::types::hosts::{TOKEN, Target};

/// Which cluster a client wants, and as whom: values cached for another one are not used.
#[derive(Clone, Debug, Default)]
pub(crate) struct CacheKey {
    pub(crate) hosts: Vec<String>,
    pub(crate) namespace: String,
    /// The id of the only cluster that is accepted.
    pub(crate) cluster: Option<[u8; 16]>,
    pub(crate) credentials: String,
}

impl CacheKey {
    /// Secrets that people choose are left out: a file's name must not help to guess them.
    pub(crate) fn new(
        target: &Target,
        cluster: &[u8],
        credentials: &[(String, Bytes)],
        certificate: &str,
    ) -> Self {
        let mut hash = Sha256::new();
        hash.update(certificate);
        for (scheme, secret) in credentials {
            let user = secret.split(|&byte| byte == b':').next().unwrap_or_default();
            hash.update([0]);
            hash.update(scheme);
            hash.update([0]);
            hash.update(if scheme == TOKEN { secret } else { user });
        }

        Self {
            hosts: target.hosts.clone(),
            namespace: target.namespace.clone(),
            cluster: cluster.try_into().ok(),
            credentials: hex::encode(hash.finalize()),
        }
    }
}
