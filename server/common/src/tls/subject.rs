//! [`Certificate`]: the content of a certificate: subject, member, hosts, and validity.
//!
//! Subjects are written exactly as ZooKeeper writes them (`X500Principal.getName()`, RFC 2253 with
//! Java's choices), since ACLs compare them letter by letter: `CN=app,O=Example`. Attributes that
//! RFC 2253 does not name are written as an object identifier and the bytes of their value.
//!
//! Not here: whether a certificate is trusted (rustls decides that before it is read here).
//!
//! Source: ZooKeeper server/auth/X509AuthenticationProvider.java `getClientId`; OpenJDK
//! sun/security/x509/AVA.java `toRFC2253String`.

use std::net::IpAddr;

use quorate_model::NodeId;
use time::OffsetDateTime;
use x509_parser::{
    certificate::X509Certificate,
    der_parser::asn1_rs::{Any, Tag},
    extensions::GeneralName,
    oid_registry::Oid,
    prelude::FromDer,
    x509::X509Name,
};

/// Prefix of the URI that names a member among the alternative names of its certificate:
/// `quorate://member/3`.
const MEMBER_URI: &str = "quorate://member/";

/// Member numbers in certificates are below this. A node that is added again gets an id that is its
/// number plus a multiple of this, so that its certificate stays valid for it.
pub const MEMBERS_MAX: u64 = 1 << 10;

/// The content of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The subject.
    pub subject: String,
    /// The issuer.
    pub issuer: String,
    /// Numbers of the members for which it is valid: 1 to [`MEMBERS_MAX`] - 1. Usually one, or
    /// none.
    pub members: Vec<u64>,
    /// Names and addresses of the hosts for which it is valid.
    pub hosts: Vec<String>,
    /// Start of the validity, in seconds since 1970.
    pub not_before: i64,
    /// End of the validity, in seconds since 1970.
    pub not_after: i64,
    /// Whether it is the certificate of a CA.
    pub authority: bool,
    /// Its own DER bytes, then those of the certificates that were sent with it; empty if only this
    /// one was read.
    pub chain: Vec<Vec<u8>>,
}

impl Certificate {
    /// Reads a certificate's DER.
    ///
    /// Errors: what is wrong with it, as text for people.
    pub fn read(der: &[u8]) -> Result<Self, String> {
        let (_, found) = X509Certificate::from_der(der)
            .map_err(|error| format!("is no certificate: {error}"))?;

        let mut members = Vec::new();
        let mut hosts = Vec::new();
        let names = found
            .subject_alternative_name()
            .map_err(|error| format!("has bad alternative names: {error}"))?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::URI(uri) => {
                    let number =
                        uri.strip_prefix(MEMBER_URI).and_then(|number| number.parse::<u64>().ok());
                    members.extend(number.filter(|number| (1..MEMBERS_MAX).contains(number)));
                }
                GeneralName::DNSName(name) => hosts.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    hosts.extend(address(bytes).map(|address| address.to_string()))
                }
                _ => {}
            }
        }

        Ok(Self {
            subject: principal(found.subject()),
            issuer: principal(found.issuer()),
            members,
            hosts,
            not_before: found.validity().not_before.timestamp(),
            not_after: found.validity().not_after.timestamp(),
            authority: found.is_ca(),
            chain: Vec::new(),
        })
    }

    /// Whether the certificate is valid for that node: the node's id is one of its member numbers
    /// plus a multiple of [`MEMBERS_MAX`].
    pub fn is_valid_for(&self, node: NodeId) -> bool {
        self.members.contains(&(node.0 % MEMBERS_MAX))
    }

    /// Returns the whole days from `now` (seconds since 1970) until it expires; negative
    /// afterwards.
    pub fn days_left(&self, now: i64) -> i64 {
        (self.not_after - now).div_euclid(86_400)
    }
}

/// Returns the URI for a member's certificate.
pub(super) fn member_uri(member: u64) -> String {
    format!("{MEMBER_URI}{member}")
}

/// Formats a time as `2027-01-31 12:00 UTC`.
pub fn date(seconds: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(seconds) else {
        return format!("{seconds} s after 1970");
    };

    format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute())
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Formats a name as Java's `X500Principal.getName()` does: last part first.
fn principal(name: &X509Name<'_>) -> String {
    let mut parts: Vec<String> = name
        .iter()
        .map(|part| {
            let attribute_text = |attribute: &x509_parser::x509::AttributeTypeAndValue<'_>| {
                written(attribute.attr_type(), attribute.attr_value())
            };
            part.iter().map(attribute_text).collect::<Vec<_>>().join("+")
        })
        .collect();
    parts.reverse();
    parts.join(",")
}

/// Returns the keyword of an attribute type, if RFC 2253 has one.
fn keyword(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => return None,
    })
}

fn written(oid: &Oid<'_>, value: &Any<'_>) -> String {
    let oid = oid.to_id_string();
    match (keyword(&oid), text(value)) {
        (Some(keyword), Some(text)) => format!("{keyword}={}", escaped(&text)),
        (keyword, _) => format!("{}=#{}", keyword.unwrap_or(&oid), der_in_hex(value)),
    }
}

/// Returns the text of a value, if it has a text type. Java always decodes the bytes as UTF-8,
/// whatever the type is.
fn text(value: &Any<'_>) -> Option<String> {
    let is_text = matches!(
        value.tag(),
        Tag::Utf8String
            | Tag::PrintableString
            | Tag::T61String
            | Tag::Ia5String
            | Tag::GeneralString
            | Tag::BmpString
            | Tag::UniversalString
    );
    is_text.then(|| String::from_utf8_lossy(value.data).into_owned())
}

fn escaped(text: &str) -> String {
    let mut marked = Vec::new();
    for letter in text.chars() {
        match letter {
            '\0' => marked.extend(['\\', '0', '0']),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => marked.extend(['\\', letter]),
            _ => marked.push(letter),
        }
    }

    let blank = |letter: &char| matches!(letter, ' ' | '\r');
    let lead = marked.iter().take_while(|letter| blank(letter)).count();
    let trail = marked.len() - marked.iter().rev().take_while(|letter| blank(letter)).count();
    let mut out = String::new();
    for (at, letter) in marked.into_iter().enumerate() {
        if at < lead || at >= trail {
            out.push('\\');
        }
        out.push(letter);
    }
    out
}

/// Returns the whole DER value, including tag and length, in hex.
fn der_in_hex(value: &Any<'_>) -> String {
    let head = &value.header;
    let mut bytes = vec![
        (head.class() as u8) << 6 | u8::from(head.constructed()) << 5 | (head.tag().0 & 0x1f) as u8,
    ];
    match value.data.len() {
        length @ 0..128 => bytes.push(length as u8),
        length @ 128..256 => bytes.extend([0x81, length as u8]),
        // Longer values exceed any limit of an ACL; the result only has to differ from all others.
        length => bytes.extend([0x82, (length >> 8) as u8, length as u8]),
    }
    bytes.extend_from_slice(value.data);
    hex::encode(bytes)
}
