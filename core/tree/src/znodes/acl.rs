//! ACLs: which ones are valid, how they are stored, and which identities they allow.
//!
//! The rules are ZooKeeper's: `auth` expands to the caller's authenticated identities, duplicates
//! are dropped, `super` has every permission, and digests are masked for clients without ADMIN. IP
//! entries may be CIDR blocks of either family. Stored lists are interned, since a million znodes
//! share a handful of them.
//!
//! Not here: authentication (identities are already authenticated), and where each permission is
//! checked (`edit.rs`, `state/query.rs`).
//!
//! Source: ZooKeeper server/PrepRequestProcessor.java `fixupACL`, server/ZooKeeperServer.java
//! `checkACL`.

// `core::net` only parses addresses. `std::net` is banned in this crate because it can also open
// sockets.
use core::net::IpAddr;
use std::sync::Arc;

use quorate_model::{Acl, Code, Identity, Permissions};
use xxhash_rust::xxh3::xxh3_64;

use crate::types::access;

/// Whether `identities` (and everyone, as `world:anyone`) get at least one of the `wanted`
/// permissions from `acl`.
///
/// An identity of scheme `super` gets everything.
pub fn allows(acl: &[Acl], identities: &[Identity], wanted: Permissions) -> bool {
    let granted = |entry: &Acl| {
        entry.permissions.intersects(wanted)
            && match (entry.identity.scheme.as_str(), entry.identity.id.as_str()) {
                ("world", "anyone") => true,
                ("ip", block) => identities
                    .iter()
                    .any(|client| client.scheme == "ip" && in_block(&client.id, block)),
                _ => identities.contains(&entry.identity),
            }
    };
    acl.iter().any(granted) || identities.iter().any(|client| client.scheme == "super")
}

/// A stored ACL with its hash, shared by all znodes that have it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AclList {
    pub(crate) entries: Arc<[Acl]>,
    pub(crate) hash: u64,
}

impl AclList {
    pub(crate) fn new(entries: Arc<[Acl]>) -> Self {
        let hash = hash(&entries);
        Self { entries, hash }
    }
}

/// Hash of the entries in their order.
pub(crate) fn hash(entries: &[Acl]) -> u64 {
    let mut bytes = Vec::with_capacity(32 * entries.len());
    for entry in entries {
        bytes.push(entry.permissions.0);
        for text in [&entry.identity.scheme, &entry.identity.id] {
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(text.as_bytes());
        }
    }
    xxh3_64(&bytes)
}

/// Unused lists are purged only above this number of lists.
const PURGE_MIN: usize = 1024;

/// The table of interned lists. It may still contain unused ones, which is never visible.
#[derive(Clone)]
pub(crate) struct Acls {
    table: imbl::OrdMap<Arc<[Acl]>, Arc<AclList>>,
    purge_at: usize,
}

impl Default for Acls {
    fn default() -> Self {
        Self { table: imbl::OrdMap::new(), purge_at: PURGE_MIN }
    }
}

impl Acls {
    /// Checks the ACL that a client sent, and returns the list to store.
    ///
    /// `tokens`: whether entries may name tokens.
    ///
    /// Errors: `InvalidAcl` for an empty list, an unknown scheme, a malformed id, unknown
    /// permission bits, or `auth` from a caller without authenticated identities.
    pub(crate) fn admit(
        &mut self,
        requested: &[Acl],
        caller: &[Identity],
        tokens: bool,
    ) -> Result<Arc<AclList>, Code> {
        // A list in the table was admitted before and contains no `auth`, so it means the same for
        // every caller.
        if let Some(known) = self.table.get(requested) {
            return Ok(Arc::clone(known));
        }

        let mut stored: Vec<Acl> = Vec::with_capacity(requested.len());
        let mut keep = |entry: Acl| {
            if !stored.contains(&entry) {
                stored.push(entry);
            }
        };

        for entry in requested {
            if entry.permissions.0 & !Permissions::ALL.0 != 0 {
                return Err(Code::InvalidAcl);
            }
            match entry.identity.scheme.as_str() {
                "auth" => {
                    let before = caller.iter().filter(|client| authenticated(client));
                    let mut expanded = 0;
                    for client in before {
                        keep(Acl { permissions: entry.permissions, identity: client.clone() });
                        expanded += 1;
                    }
                    if expanded == 0 {
                        return Err(Code::InvalidAcl);
                    }
                }
                "token" if tokens && access::is_name(&entry.identity.id) => keep(entry.clone()),
                scheme if well_formed(scheme, &entry.identity.id) => keep(entry.clone()),
                _ => return Err(Code::InvalidAcl),
            }
        }

        if stored.is_empty() {
            return Err(Code::InvalidAcl);
        }
        Ok(self.intern(stored))
    }

    /// The shared list with these entries.
    pub(crate) fn intern(&mut self, entries: Vec<Acl>) -> Arc<AclList> {
        if let Some(known) = self.table.get(entries.as_slice()) {
            return Arc::clone(known);
        }
        if self.table.len() >= self.purge_at {
            let used = self.table.iter().filter(|(_, list)| Arc::strong_count(list) > 1);
            self.table = used.map(|(key, list)| (Arc::clone(key), Arc::clone(list))).collect();
            self.purge_at = PURGE_MIN.max(2 * self.table.len());
        }
        let list = Arc::new(AclList::new(entries.into()));
        self.table.insert(Arc::clone(&list.entries), Arc::clone(&list));
        list
    }
}

/// Whether `auth` expands to this identity. Addresses and the super user don't count, because they
/// don't say who the caller is.
fn authenticated(client: &Identity) -> bool {
    !matches!(client.scheme.as_str(), "world" | "ip" | "auth" | "super")
}

fn well_formed(scheme: &str, id: &str) -> bool {
    match scheme {
        "world" => id == "anyone",
        "digest" => {
            matches!(id.split_once(':'), Some((_, hash)) if !hash.is_empty() && !hash.contains(':'))
        }
        "ip" => block(id).is_some(),
        "x509" => !id.is_empty(),
        _ => false,
    }
}

/// Parses an address. An IPv4-mapped IPv6 address becomes IPv4, so that a client looks the same on
/// every listener.
fn address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

/// Parses an address or a CIDR block into the address and its prefix length.
fn block(text: &str) -> Option<(IpAddr, u32)> {
    let (host, bits) = match text.split_once('/') {
        Some((host, bits)) => (address(host)?, Some(bits.parse::<u32>().ok()?)),
        None => (address(text)?, None),
    };
    let width = if host.is_ipv4() { 32 } else { 128 };
    match bits {
        Some(bits) if bits > width => None,
        bits => Some((host, bits.unwrap_or(width))),
    }
}

/// Returns the block of this prefix length that contains the address, as [`canonical_block`] writes
/// it; `None` if the address is of the other IP version.
pub(crate) fn block_of(client: IpAddr, v4: bool, bits: u32) -> Option<String> {
    let client = client.to_canonical();
    (client.is_ipv4() == v4).then(|| written(client, bits))
}

/// Returns a block without its host bits; `None` if the text is not a block.
pub(crate) fn canonical_block(text: &str) -> Option<String> {
    block(text).map(|(host, bits)| written(host, bits))
}

/// Returns whether a block is IPv4, and its prefix length.
pub(crate) fn length_of(text: &str) -> Option<(bool, u32)> {
    #[cfg(test)]
    crate::types::work_test::step();
    block(text).map(|(host, bits)| (host.is_ipv4(), bits))
}

fn written(host: IpAddr, bits: u32) -> String {
    let (host, width) = match host {
        IpAddr::V4(host) => {
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            (IpAddr::V4((host.to_bits() & mask).into()), 32)
        }
        IpAddr::V6(host) => {
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            (IpAddr::V6((host.to_bits() & mask).into()), 128)
        }
    };
    if bits == width { host.to_string() } else { format!("{host}/{bits}") }
}

fn in_block(client: &str, entry: &str) -> bool {
    let (Some(client), Some((host, bits))) = (address(client), block(entry)) else { return false };
    match (client, host) {
        (IpAddr::V4(client), IpAddr::V4(host)) => {
            (client.to_bits() ^ host.to_bits()).checked_shr(32 - bits).unwrap_or(0) == 0
        }
        (IpAddr::V6(client), IpAddr::V6(host)) => {
            (client.to_bits() ^ host.to_bits()).checked_shr(128 - bits).unwrap_or(0) == 0
        }
        _ => false,
    }
}

/// Returns the list as clients without ADMIN see it, with digests as `user:x`.
pub(crate) fn masked(acl: &[Acl]) -> Vec<Acl> {
    let mut masked = acl.to_vec();
    for entry in &mut masked {
        if entry.identity.scheme == "digest" {
            let user = entry.identity.id.split(':').next().unwrap_or_default();
            entry.identity.id = format!("{user}:x");
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(text: &str) -> Acl {
        let (scheme, rest) = text.split_once(':').unwrap();
        let (id, permissions) = rest.rsplit_once('=').unwrap();
        Acl {
            permissions: Permissions::parse(permissions).unwrap(),
            identity: Identity::new(scheme, id),
        }
    }

    fn ip(id: &str) -> Identity {
        Identity::new("ip", id)
    }

    #[test]
    fn acl_matches_world_digest_ip_blocks_and_super() {
        let read = Permissions::READ;
        assert!(allows(&[entry("world:anyone=r")], &[], read));
        assert!(!allows(&[entry("world:anyone=w")], &[], read));
        assert!(
            allows(&[entry("world:anyone=a")], &[], read | Permissions::ADMIN),
            "one of the wanted is enough"
        );

        let digest = [entry("digest:joe:h=r")];
        assert!(allows(&digest, &[Identity::new("digest", "joe:h")], read));
        assert!(!allows(&digest, &[Identity::new("digest", "joe:i")], read));
        assert!(allows(&digest, &[Identity::new("super", "")], Permissions::ADMIN));

        for (block, inside, outside) in [
            ("10.1.2.3", "10.1.2.3", "10.1.2.4"),
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("0.0.0.0/0", "9.9.9.9", "::1"),
            ("fe80::/10", "fe80::1", "2001::1"),
            ("::/0", "2001::1", "1.1.1.1"),
            ("10.0.0.0/8", "::ffff:10.0.0.7", "::ffff:11.0.0.7"),
        ] {
            let acl = [entry(&format!("ip:{block}=r"))];
            assert!(allows(&acl, &[ip(inside)], read), "{inside} in {block}");
            assert!(!allows(&acl, &[ip(outside)], read), "{outside} in {block}");
        }
    }

    #[test]
    fn acl_admission_refuses_expands_and_drops_duplicates() {
        let joe = Identity::new("digest", "joe:h");
        let caller = [ip("127.0.0.1"), joe.clone()];
        let mut acls = Acls::default();
        for bad in [
            "world:all=r",
            "digest:joe=r",
            "digest:joe:=r",
            "digest:a:b:c=r",
            "ip:10.0.0=r",
            "ip:10.0.0.0/33=r",
            "x509:=r",
            "super:=r",
            "sasl:joe=r",
        ] {
            assert_eq!(acls.admit(&[entry(bad)], &caller, true), Err(Code::InvalidAcl), "{bad}");
        }
        assert_eq!(acls.admit(&[], &caller, true), Err(Code::InvalidAcl));
        assert_eq!(
            acls.admit(&Acl::creator(), &caller[..1], true),
            Err(Code::InvalidAcl),
            "an address authenticates no client"
        );

        let list = acls
            .admit(
                &[entry("auth:=rw"), entry("world:anyone=r"), entry("world:anyone=r")],
                &caller,
                false,
            )
            .unwrap();
        assert_eq!(*list.entries, [entry("digest:joe:h=rw"), entry("world:anyone=r")]);

        let again = acls.admit(&list.entries, &[], false).unwrap();
        assert!(Arc::ptr_eq(&list, &again), "equal lists are one list");
        assert_eq!(masked(&list.entries)[0].identity.id, "joe:x");
        let token = [entry("token:phone=r")];
        assert_eq!(
            acls.admit(&token, &caller, false),
            Err(Code::InvalidAcl),
            "an older release takes none"
        );
        assert!(acls.admit(&token, &caller, true).is_ok());
    }

    #[test]
    fn blocks_of_addresses_have_one_form() {
        for (text, form) in [
            ("10.1.2.3", Some("10.1.2.3")),
            ("10.1.2.3/8", Some("10.0.0.0/8")),
            ("10.1.2.3/32", Some("10.1.2.3")),
            ("10.1.2.3/0", Some("0.0.0.0/0")),
            ("::ffff:10.1.2.3", Some("10.1.2.3")),
            ("fe80::1/10", Some("fe80::/10")),
            ("10.1/8", None),
        ] {
            assert_eq!(canonical_block(text).as_deref(), form, "{text}");
        }
        let address: IpAddr = "::ffff:10.1.2.3".parse().unwrap();
        assert_eq!(block_of(address, true, 8).as_deref(), Some("10.0.0.0/8"));
        assert_eq!(block_of(address, false, 8), None);
    }

    #[test]
    fn acl_table_forgets_unused_lists() {
        let mut acls = Acls::default();
        let used = acls.intern(vec![entry("x509:kept=r")]);
        for n in 0..3 * PURGE_MIN {
            acls.intern(vec![entry(&format!("x509:{n}=r"))]);
        }
        assert!(acls.table.len() <= PURGE_MIN, "{}", acls.table.len());
        assert!(Arc::ptr_eq(&used, &acls.intern(vec![entry("x509:kept=r")])));
    }
}
