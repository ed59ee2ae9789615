//! The naive model's rules for ACLs.

use quorate_model::{Acl, Code, Identity};

pub(super) fn in_block(address: &str, block: &str) -> bool {
    let bits = |text: &str| -> Option<Vec<bool>> {
        let octets = match text.parse::<core::net::IpAddr>().ok()? {
            core::net::IpAddr::V4(v4) => v4.octets().to_vec(),
            core::net::IpAddr::V6(v6) => v6.octets().to_vec(),
        };
        Some(
            octets
                .iter()
                .flat_map(|octet| (0..8).rev().map(move |bit| octet >> bit & 1 == 1))
                .collect(),
        )
    };
    let (host, length) = block.split_once('/').unwrap_or((block, "128"));
    let (Some(address), Some(host)) = (bits(address), bits(host)) else { return false };
    let length = length.parse::<usize>().unwrap().min(host.len());
    address.len() == host.len() && address[..length] == host[..length]
}

pub(super) fn may(acl: &[Acl], identities: &[Identity], wanted: u8) -> bool {
    if identities.iter().any(|identity| identity.scheme == "super") {
        return true;
    }
    acl.iter().filter(|entry| entry.permissions.0 & wanted != 0).any(|entry| {
        match entry.identity.scheme.as_str() {
            "world" => entry.identity.id == "anyone",
            "ip" => identities.iter().any(|identity| {
                identity.scheme == "ip" && in_block(&identity.id, &entry.identity.id)
            }),
            _ => identities.contains(&entry.identity),
        }
    })
}

pub(super) fn stored_acl(requested: &[Acl], identities: &[Identity]) -> Result<Vec<Acl>, Code> {
    let mut stored = Vec::new();
    for entry in requested {
        let Identity { scheme, id } = &entry.identity;
        let is_valid = match scheme.as_str() {
            "world" => id == "anyone",
            "digest" => id.split(':').count() == 2,
            "x509" => !id.is_empty(),
            "ip" => {
                let (host, length) = id.split_once('/').unwrap_or((id, "0"));
                host.parse::<core::net::IpAddr>().is_ok_and(|host| {
                    length
                        .parse::<u32>()
                        .is_ok_and(|bits| bits <= if host.is_ipv4() { 32 } else { 128 })
                })
            }
            "auth" => {
                let me = identities
                    .iter()
                    .filter(|identity| matches!(identity.scheme.as_str(), "digest" | "x509"));
                let mine: Vec<Acl> = me
                    .map(|identity| Acl {
                        permissions: entry.permissions,
                        identity: identity.clone(),
                    })
                    .collect();
                let any = !mine.is_empty();
                stored.extend(mine);
                any
            }
            _ => false,
        };

        if !is_valid || entry.permissions.0 > 31 {
            return Err(Code::InvalidAcl);
        }
        if scheme != "auth" {
            stored.push(entry.clone());
        }
    }

    let mut once: Vec<Acl> = Vec::new();
    stored.into_iter().for_each(|entry| {
        if !once.contains(&entry) {
            once.push(entry)
        }
    });

    if once.is_empty() { Err(Code::InvalidAcl) } else { Ok(once) }
}
