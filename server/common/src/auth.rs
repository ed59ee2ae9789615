//! The identities that a connection gets from its address and its credentials.
//!
//! Every connection has `ip`, unless a proxy on this machine has forwarded the request. `digest`
//! comes from `user:password`, hashed as ZooKeeper hashes it (marked weak in the docs: it exists
//! for compatibility). `x509` is the subject of the client's certificate. A wrong password is just
//! another identity, as in ZooKeeper; permissions are checked at apply. Not here: whether a
//! certificate is trusted (`tls/`), and roles.
//!
//! Source: ZooKeeper server/auth/DigestAuthenticationProvider.java `generateDigest`.

use std::{net::IpAddr, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderMap, Uri, header::HOST, uri::Authority};
use quorate_model::{Code, Identity, limits};
use sha1::{Digest, Sha1};

use crate::error::RequestError;
pub use crate::tls::Certificate;

/// Headers by which proxies show that they have forwarded a request, besides all that begin with
/// `x-forwarded-`.
const PROXY_HEADERS: &[&str] = &[
    "forwarded",
    "via",
    "x-real-ip",
    "x-client-ip",
    "true-client-ip",
    "cf-connecting-ip",
    "x-envoy-external-address",
];

/// Follows the address of a proxy on this machine, whose client is somewhere else.
const FORWARDED: &str = " (forwarded)";

/// Follows the address of a connection to the listener for devices.
const DEVICE: &str = " (device)";

/// Address and certificate of a connection. Listeners attach it to each request.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// `host:port`, followed by ` (forwarded)` if it is that of a proxy on this machine.
    pub address: String,
    /// The client's certificate, if it has one.
    pub certificate: Option<Arc<Certificate>>,
    /// Whether the connection uses the Unix socket in the data directory: a client that can open it
    /// has every permission.
    pub operator: bool,
}

impl Caller {
    /// Returns the sender of one HTTP or gRPC request on this connection. A request from this
    /// machine counts as forwarded if it has a proxy's header, or names another host.
    #[must_use]
    pub fn of_request(mut self, uri: &Uri, headers: &HeaderMap) -> Self {
        if !self.operator
            && self.is_on_loopback()
            && (has_proxy_header(headers) || names_other_host(uri, headers))
        {
            self.address += FORWARDED;
        }
        self
    }

    /// Returns the caller of a connection to the listener for devices. Its address and certificate
    /// give it no identity.
    #[must_use]
    pub fn of_device(self) -> Self {
        Self { address: self.address + DEVICE, certificate: None, operator: false }
    }

    /// Whether it is connected to the listener for devices.
    pub fn is_device(&self) -> bool {
        self.address.ends_with(DEVICE)
    }

    /// Whether a proxy on this machine has sent the request, so that the client's address is
    /// unknown.
    pub fn is_forwarded(&self) -> bool {
        self.address.ends_with(FORWARDED)
    }

    fn is_on_loopback(&self) -> bool {
        let address = of_address(&self.address).id.parse::<IpAddr>();
        !self.is_forwarded() && address.is_ok_and(|address| address.to_canonical().is_loopback())
    }

    /// Returns the identities that need no credential: `ip`, and `x509` for a client with a
    /// certificate.
    ///
    /// Errors: `AuthFailed` for a certificate that no ACL could name.
    pub fn identities(&self) -> Result<Vec<Identity>, RequestError> {
        let has_address = !self.is_forwarded() && !self.is_device();
        let mut identities = Vec::from_iter(has_address.then(|| of_address(&self.address)));
        if self.operator {
            identities.push(Identity::new("super", ""));
        }
        if let Some(certificate) = &self.certificate {
            identities.push(of_certificate(certificate)?);
        }
        Ok(identities)
    }
}

/// Whether a request has a header that proxies add.
pub fn has_proxy_header(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| {
        name.as_str().starts_with("x-forwarded-") || PROXY_HEADERS.contains(&name.as_str())
    })
}

/// Whether a request is addressed to a host that doesn't mean this machine.
fn names_other_host(uri: &Uri, headers: &HeaderMap) -> bool {
    let is_local = |authority: &Authority| {
        let host = authority.host().trim_matches(['[', ']']);
        match host.parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
            Err(_) => host.trim_end_matches('.').eq_ignore_ascii_case("localhost"),
        }
    };
    let mut hosts = headers.get_all(HOST).iter().map(|host| Authority::try_from(host.as_bytes()));

    uri.authority().is_some_and(|authority| !is_local(authority))
        || hosts.any(|host| !host.is_ok_and(|host| is_local(&host)))
}

/// Returns the `ip` identity of a client's address (`10.0.0.1:1234` or `[::1]:1234`).
pub fn of_address(peer: &str) -> Identity {
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    Identity::new("ip", host.trim_matches(['[', ']']))
}

/// The identity of a client's certificate: its subject, as ZooKeeper writes it.
///
/// Errors: `AuthFailed` for a subject that is empty, or longer than an ACL can name.
fn of_certificate(certificate: &Certificate) -> Result<Identity, RequestError> {
    let subject = &certificate.subject;
    if subject.is_empty() || subject.len() > limits::ACL_ID_MAX_BYTES {
        let detail = format!(
            "the subject of the client's certificate has {} bytes, expected 1 to {}",
            subject.len(),
            limits::ACL_ID_MAX_BYTES
        );
        return Err(RequestError::new(Code::AuthFailed, detail));
    }
    Ok(Identity::new("x509", subject.clone()))
}

/// The identity of one credential.
///
/// Errors: `AuthFailed` for an unknown scheme or a credential without a user.
pub fn of_credential(scheme: &str, auth: &[u8]) -> Result<Identity, RequestError> {
    if scheme != "digest" {
        return Err(RequestError::new(
            Code::AuthFailed,
            format!(
                "authentication scheme {scheme:?} is not supported here; supported: token, digest, \
                 and x509 by the certificate of a TLS connection"
            ),
        ));
    }

    let user_end = auth.iter().position(|&byte| byte == b':').filter(|&at| at > 0);
    let user = user_end.and_then(|at| std::str::from_utf8(&auth[..at]).ok());
    let Some(user) = user.filter(|user| user.len() <= limits::ACL_ID_MAX_BYTES / 2) else {
        return Err(RequestError::new(
            Code::AuthFailed,
            "a digest credential has the form user:password",
        ));
    };
    Ok(Identity::new("digest", format!("{user}:{}", STANDARD.encode(Sha1::digest(auth)))))
}

/// Returns the identity that a credential gives on the ZooKeeper port. ZooKeeper's own rules are
/// laxer: a digest credential needs no colon, and `ip` and `x509` use the connection's own address
/// and certificate.
///
/// Errors: `AuthFailed` for an unknown scheme, a user of more than half an ACL id, or `x509`
/// without a certificate.
pub fn of_zookeeper(scheme: &str, auth: &[u8], caller: &Caller) -> Result<Identity, RequestError> {
    match scheme {
        "ip" => Ok(of_address(&caller.address)),
        "x509" => match &caller.certificate {
            Some(certificate) => of_certificate(certificate),
            None => Err(RequestError::new(Code::AuthFailed, "the client showed no certificate")),
        },
        "digest" => {
            let text = String::from_utf8_lossy(auth);
            let user = text.split(':').next().unwrap_or_default();
            if user.len() > limits::ACL_ID_MAX_BYTES / 2 {
                return Err(RequestError::new(
                    Code::AuthFailed,
                    format!("user name too long: {} bytes", user.len()),
                ));
            }
            Ok(Identity::new(
                "digest",
                format!("{user}:{}", STANDARD.encode(Sha1::digest(text.as_bytes()))),
            ))
        }
        _ => Err(RequestError::new(
            Code::AuthFailed,
            format!(
                "authentication scheme {scheme:?} is not supported here; supported: token, digest, \
                 ip, x509"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_is_zookeepers() {
        // ZooKeeper's own documentation prints this hash for super:admin.
        let identity = of_credential("digest", b"super:admin").expect("well-formed");
        assert_eq!(identity.to_string(), "digest:super:xQJmxLMiHGwaqBvst5y6rkB6HQs=");
        assert_eq!(of_credential("digest", b":x").map_err(|t| t.code), Err(Code::AuthFailed));
        assert_eq!(of_credential("sasl", b"a:b").map_err(|t| t.code), Err(Code::AuthFailed));
    }

    #[test]
    fn zookeepers_rules_are_laxer() {
        let caller = Caller { address: "10.0.0.1:5".into(), ..Caller::default() };
        let of = |scheme: &str, auth: &[u8]| {
            of_zookeeper(scheme, auth, &caller).map_err(|error| error.code)
        };
        assert_eq!(
            of("digest", b"super:admin"),
            of_credential("digest", b"super:admin").map_err(|t| t.code)
        );
        assert_eq!(
            of("digest", b"nobody").map(|identity| identity.id),
            Ok("nobody:Nl7BemdfMnO8FsdHYa2D8s8HxZo=".into())
        );
        assert_eq!(of("ip", b"ignored"), Ok(Identity::new("ip", "10.0.0.1")));
        assert_eq!(
            (of("sasl", b""), of("x509", b"")),
            (Err(Code::AuthFailed), Err(Code::AuthFailed))
        );

        let subject = Certificate { subject: "CN=app".into(), ..Certificate::default() };
        let with_certificate = Caller { certificate: Some(Arc::new(subject)), ..caller.clone() };
        assert_eq!(
            of_zookeeper("x509", b"", &with_certificate).map_err(|t| t.code),
            Ok(Identity::new("x509", "CN=app"))
        );
    }

    #[test]
    fn a_certificate_is_an_identity_that_an_acl_can_name() {
        let with = |subject: &str| {
            let certificate = Certificate { subject: subject.into(), ..Certificate::default() };
            Caller {
                address: "10.0.0.1:9".into(),
                certificate: Some(Arc::new(certificate)),
                operator: false,
            }
            .identities()
        };

        let names = with("CN=app,O=Example")
            .expect("fits")
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>();
        assert_eq!(names, ["ip:10.0.0.1", "x509:CN=app,O=Example"]);
        for unfit in [String::new(), "x".repeat(limits::ACL_ID_MAX_BYTES + 1)] {
            assert_eq!(with(&unfit).map_err(|error| error.code), Err(Code::AuthFailed));
        }
    }

    #[test]
    fn only_a_proxy_on_this_machine_loses_its_address() {
        let addresses = |address: &str, name: &'static str, value: &str| {
            let headers = HeaderMap::from_iter([(
                http::HeaderName::from_static(name),
                value.parse().expect("a value"),
            )]);
            let caller = Caller { address: address.into(), ..Caller::default() };
            caller
                .of_request(&Uri::from_static("/"), &headers)
                .identities()
                .expect("no certificate")
                .len()
        };

        for local in ["127.0.0.1:9", "[::1]:9", "[::ffff:127.0.0.1]:9"] {
            for host in ["localhost", "LocalHost:9181", "127.0.0.2:1", "[::1]:9181", "0.0.0.0:9181"]
            {
                assert_eq!(addresses(local, "host", host), 1, "{host}");
            }
            for host in ["db1", "10.0.0.1:9181", "localhost.example.org", ""] {
                assert_eq!(addresses(local, "host", host), 0, "{host}");
            }
            assert_eq!(addresses(local, "x-forwarded-proto", "https"), 0);
        }
        assert_eq!(addresses("10.0.0.7:9", "x-forwarded-for", "192.0.2.1"), 1);
    }

    #[test]
    fn addresses_lose_their_port() {
        assert_eq!(of_address("127.0.0.1:99").id, "127.0.0.1");
        assert_eq!(of_address("[::1]:99").id, "::1");
    }
}
