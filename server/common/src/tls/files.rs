//! Reads certificates, keys and CAs from files, and checks for the usual mistakes; each error is
//! one sentence.
//!
//! It checks that the file exists and has PEM of the right kind, that the key belongs to the
//! certificate, that the certificate is valid now, and that a node's certificate for its peers is
//! signed by their CA and names a member. A key that other users may read is accepted with a
//! warning, since some platforms mount secrets like that.
//!
//! Not here: how they are used (`mod.rs`).

use std::{fs, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::SystemTime};

use quorate_client::{
    text_file,
    tls::{UNSUPPORTED_KEY, private_key},
};
use sha2::{Digest, Sha256};
use tokio_rustls::rustls::{
    CertificateError, Error, RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};

use super::{
    TlsError,
    subject::{Certificate, date},
};

/// A certificate with its chain and key.
pub(super) struct Pair {
    pub(super) certified: CertifiedKey,
    pub(super) facts: Certificate,
}

/// A hash of the files' contents, to detect changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint([u8; 32]);

/// Returns the current time, in seconds since 1970.
pub(super) fn now() -> i64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |now| now.as_secs().try_into().unwrap_or(i64::MAX))
}

/// Reads the file for the key `name` of the configuration.
pub(super) fn read(name: &str, path: &Path) -> Result<Vec<u8>, TlsError> {
    fs::read(path).map(text_file::pem).map_err(|error| {
        // Shows where a relative path was looked up.
        let whole = std::path::absolute(path).unwrap_or_else(|_| path.into());
        TlsError(format!("{name} is {}, which cannot be read: {error}", whole.display()))
    })
}

/// Returns the hash of several files' contents.
pub(super) fn fingerprint(contents: &[&[u8]]) -> Fingerprint {
    let mut hash = Sha256::new();
    for content in contents {
        hash.update((content.len() as u64).to_be_bytes());
        hash.update(content);
    }
    Fingerprint(hash.finalize().into())
}

/// Returns the ids of this process's groups; none if the system doesn't report them.
fn own_groups() -> Vec<u32> {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let lists = status
        .lines()
        .filter_map(|line| line.strip_prefix("Gid:").or_else(|| line.strip_prefix("Groups:")));
    lists.flat_map(str::split_whitespace).filter_map(|id| id.parse().ok()).collect()
}

/// Whether a key with this mode, owner and group is protected from other users.
///
/// Kubernetes mounts secrets as files of root, which a pod reads through one of its groups. The pod
/// can't change that.
pub(super) fn is_private(mode: u32, owner: u32, group: u32, own_groups: &[u32]) -> bool {
    let forbidden = if owner == 0 && own_groups.contains(&group) { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

/// Returns a warning if other users may read a key.
pub(super) fn key_warning(path: &Path) -> Option<String> {
    let file = fs::metadata(path).ok()?;
    let mode = file.mode();
    (!is_private(mode, file.uid(), file.gid(), &own_groups())).then(|| {
        format!(
            "the private key {} can be read by others (mode {:o}): chmod 600 it",
            path.display(),
            mode & 0o777
        )
    })
}

/// Returns the certificates in a PEM text. `name`: the key of the configuration, for errors.
pub(super) fn certificates(
    name: &str,
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    in_pem(pem).map_err(|why| TlsError(format!("{name}: {} {why}", path.display())))
}

/// Returns the certificates in a PEM text, at least one.
///
/// Errors: what the text contains instead.
pub fn in_pem(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) if String::from_utf8_lossy(pem).contains("PRIVATE KEY") => {
            Err("holds a private key, and no certificate".into())
        }
        Ok(_) => Err("holds no certificate in PEM".into()),
        Err(error) => Err(format!("holds no certificate in PEM: {error}")),
    }
}

/// Checks and returns certificate and key of an endpoint.
pub(super) fn pair(
    section: &str,
    (cert_path, cert): (&Path, &[u8]),
    (key_path, key): (&Path, &[u8]),
    provider: &CryptoProvider,
) -> Result<Pair, TlsError> {
    let cert_name = cert_path.display();
    let key_name = key_path.display();
    let chain = certificates(&format!("{section}.cert"), cert_path, cert)?;
    let facts = Certificate::read(&chain[0])
        .map_err(|why| TlsError(format!("{section}.cert: {cert_name} {why}")))?;

    if facts.authority {
        return Err(TlsError(format!(
            "{section}.cert: {cert_name} is the certificate of a CA; give the node's own, made by \
             `quorate cert node`"
        )));
    }

    let now = now();
    if now > facts.not_after {
        return Err(TlsError(format!(
            "{section}.cert: {cert_name} expired on {}; renew it",
            date(facts.not_after)
        )));
    }
    if now < facts.not_before {
        return Err(TlsError(format!(
            "{section}.cert: {cert_name} is valid from {} on, and here it is {}; is the clock \
             right?",
            date(facts.not_before),
            date(now)
        )));
    }

    let der =
        private_key(key).map_err(|why| TlsError(format!("{section}.key: {key_name} {why}")))?;
    let certified = CertifiedKey::from_der(chain, der, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => {
            TlsError(format!("{section}.key: {key_name} is not the key of {cert_name}"))
        }
        Error::General(_) => TlsError(format!("{section}.key: {key_name} {UNSUPPORTED_KEY}")),
        other => TlsError(format!("{section}.key: {key_name} cannot be used: {other}")),
    })?;
    Ok(Pair { certified, facts })
}

/// Returns the CAs in a file.
pub(super) fn roots(
    section: &str,
    path: &Path,
    pem: &[u8],
) -> Result<Arc<RootCertStore>, TlsError> {
    let name = format!("{section}.ca");
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&name, path, pem)? {
        let wrong = |why: String| TlsError(format!("{name}: {} {why}", path.display()));
        let facts = Certificate::read(&certificate).map_err(wrong)?;
        if !facts.authority {
            return Err(wrong(format!("is the certificate of {}, which is no CA", facts.subject)));
        }
        roots.add(certificate).map_err(|error| wrong(format!("is no CA: {error}")))?;
    }
    Ok(Arc::new(roots))
}

/// Returns the lists of revoked certificates in a file; empty without a file.
pub(super) fn revoked(
    section: &str,
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(pem).collect();
    let wrong = |why: String| {
        TlsError(format!(
            "{section}.crl: {} holds no list of revoked certificates in PEM{why}",
            path.display()
        ))
    };
    match lists {
        Ok(lists) if lists.is_empty() && !path.as_os_str().is_empty() => Err(wrong(String::new())),
        Ok(lists) => Ok(lists),
        Err(error) => Err(wrong(format!(": {error}"))),
    }
}

/// Checks that the other nodes will accept this certificate.
pub(super) fn check_peer(
    pair: &Pair,
    ca: &Path,
    roots: &RootCertStore,
    provider: &CryptoProvider,
) -> Result<(), TlsError> {
    let subject = &pair.facts.subject;
    if pair.facts.members.is_empty() {
        return Err(TlsError(format!(
            "tls.peer.cert: the certificate of {subject} names no member; make one with `quorate \
             cert node --id N`"
        )));
    }

    let [own, intermediates @ ..] = &*pair.certified.cert else {
        unreachable!("a pair has a certificate")
    };
    let parsed = ParsedCertificate::try_from(own);
    let algorithms = provider.signature_verification_algorithms.all;
    let verified = parsed.and_then(|parsed| {
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            UnixTime::now(),
            algorithms,
        )
    });

    verified.map_err(|error| match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => TlsError(format!(
            "tls.peer.cert: the certificate of {subject} is not signed by the CA in {}; peers have \
             a CA of their own",
            ca.display()
        )),
        other => TlsError(format!(
            "tls.peer.cert: the certificate of {subject} does not fit its CA: {other}"
        )),
    })
}
