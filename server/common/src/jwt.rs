//! Verifies JSON Web Tokens with the public keys of their issuer, and reads such keys.
//!
//! Algorithms: RS256, ES256 and EdDSA. The algorithm of a token must be that of the key, and a key
//! that a token names or contains is never used. The times are compared here, because
//! `jsonwebtoken` would read the machine's clock. Not here: which issuers a cluster has.

mod provider;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, dangerous, decode_header,
    jwk::{Jwk, JwkSet},
};
use quorate_client::{
    Tls, hosts, tls,
    transport::{Tcp, http::HttpConnection},
};
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use x509_parser::{pem::Pem, prelude::FromDer, public_key::PublicKey, x509::SubjectPublicKeyInfo};

/// Greatest length of a token, in bytes.
const TOKEN_MAX_BYTES: usize = 8 * 1024;

/// Greatest length of a subject, in bytes. With the issuer's name it fits into an identity.
pub const SUBJECT_MAX_BYTES: usize = 190;

/// Keys of one issuer.
const KEYS_MAX: usize = 32;

/// By how much the issuer's clock may be ahead, in seconds.
const LEEWAY_SECONDS: f64 = 60.0;

/// Time for fetching the keys of an issuer.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);

/// A token that is decoded, and not verified.
#[derive(Debug)]
pub struct Jwt<'a> {
    token: &'a [u8],
    claims: Map<String, Value>,
}

/// What a verified token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The claim `sub`.
    pub subject: String,
    /// When it expires, in ms since 1970.
    pub expires_ms: u64,
}

impl<'a> Jwt<'a> {
    /// Decodes a token; `None` if it is no JWT.
    pub fn decode(token: &'a [u8]) -> Option<Self> {
        if token.len() > TOKEN_MAX_BYTES {
            return None;
        }
        Some(Self { token, claims: dangerous::insecure_decode_claims(token).ok()? })
    }

    /// Returns a claim. It can be trusted only after [`Jwt::verify`].
    pub fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name)
    }

    /// Whether it names this issuer and this audience.
    pub fn is_from(&self, issuer: &str, audience: &str) -> bool {
        let is_for_audience = match self.claim("aud") {
            Some(Value::Array(all)) => all.iter().any(|one| one == audience),
            one => one.is_some_and(|one| one == audience),
        };
        is_for_audience && self.claim("iss").is_some_and(|named| named == issuer)
    }

    /// Checks the signature with a set of keys (JWKS), and then the times. Returns `None` if none
    /// of the keys has signed it.
    ///
    /// Errors: why the token is refused, whatever the keys are.
    pub fn verify(&self, keys: &str, wall_ms: u64) -> Result<Option<Verified>, String> {
        let is_supported =
            |algorithm| matches!(algorithm, Algorithm::RS256 | Algorithm::ES256 | Algorithm::EdDSA);
        let header = decode_header(self.token).ok();
        let header = header
            .filter(|header| is_supported(header.alg) && header.crit.is_none())
            .ok_or("the JWT must be signed with RS256, ES256 or EdDSA, without `crit`")?;

        let is_named = |key: &&Jwk| match (&key.common.key_id, &header.kid) {
            (Some(own), Some(named)) => own == named,
            _ => true,
        };
        let keys = serde_json::from_str::<JwkSet>(keys).map(|set| set.keys).unwrap_or_default();
        if !keys.iter().filter(is_named).any(|key| self.is_signed_with(key, header.alg)) {
            return Ok(None);
        }

        let now = wall_ms as f64 / 1000.0;
        let expires = self.claim("exp").and_then(Value::as_f64);
        let expires = expires.ok_or("the JWT has no number in the claim `exp`")?;
        if expires <= now {
            return Err("the JWT has expired; get a new one".into());
        }
        let has_begun =
            |begins: &Value| begins.as_f64().is_some_and(|at| at <= now + LEEWAY_SECONDS);
        if !self.claim("nbf").is_none_or(has_begun) {
            return Err("the JWT is not valid yet; check the claim `nbf` and the clocks".into());
        }

        let subject = self.claim("sub").and_then(Value::as_str).unwrap_or_default();
        if !(1..=SUBJECT_MAX_BYTES).contains(&subject.len()) {
            return Err(format!("the claim `sub` must be text of 1 to {SUBJECT_MAX_BYTES} bytes"));
        }
        Ok(Some(Verified { subject: subject.into(), expires_ms: (expires * 1000.0) as u64 }))
    }

    fn is_signed_with(&self, key: &Jwk, algorithm: Algorithm) -> bool {
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;

        provider::install();
        DecodingKey::from_jwk(key)
            .and_then(|key| jsonwebtoken::decode::<IgnoredAny>(self.token, &key, &validation))
            .is_ok()
    }
}

/// Returns the algorithm with which a key signs, if it is supported.
fn algorithm_of(key: &Value) -> Option<&'static str> {
    let algorithm = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => "RS256",
        ("EC", Some("P-256")) => "ES256",
        ("OKP", Some("Ed25519")) => "EdDSA",
        _ => return None,
    };
    let allows = |field: &str, wanted: &str| key.get(field).is_none_or(|value| value == wanted);
    (allows("use", "sig") && allows("alg", algorithm)).then_some(algorithm)
}

/// Reads public keys in PEM, or a JWKS. Returns a JWKS with the public parts of the usable ones.
///
/// Errors: there is none, or there are too many.
pub fn read_keys(text: &str) -> Result<String, String> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let all: Vec<Value> = match serde_json::from_str::<Value>(text) {
        Ok(set) => set["keys"].as_array().cloned().unwrap_or_else(|| vec![set]),
        Err(_) => {
            let blocks = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
            blocks.filter_map(|block| key_of_pem(&block)).collect()
        }
    };

    let public = |key: &Value| -> Map<String, Value> {
        let field = |name: &str| Some((name.to_owned(), key.get(name)?.clone()));
        ["kty", "crv", "kid", "n", "e", "x", "y"].into_iter().filter_map(field).collect()
    };
    let is_complete = |key: &Map<String, Value>| {
        serde_json::from_value(json!(key)).is_ok_and(|key| DecodingKey::from_jwk(&key).is_ok())
    };
    let supported = all.iter().filter(|key| algorithm_of(key).is_some());
    let keys: Vec<_> = supported.map(public).filter(is_complete).collect();
    if !(1..=KEYS_MAX).contains(&keys.len()) {
        return Err(format!(
            "it has {} usable keys; expected 1 to {KEYS_MAX} keys of RSA, P-256 or Ed25519, as \
             JWKS or as PEM that begins with BEGIN PUBLIC KEY",
            keys.len()
        ));
    }
    Ok(json!({"keys": keys}).to_string())
}

fn key_of_pem(block: &Pem) -> Option<Value> {
    let (_, info) = SubjectPublicKeyInfo::from_der(&block.contents).ok()?;
    let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    let curve = info.algorithm.parameters.as_ref().and_then(|curve| curve.as_oid().ok());
    let is_p256 = curve.is_some_and(|curve| curve.to_id_string() == "1.2.840.10045.3.1.7");
    let raw = &info.subject_public_key.data;

    match info.parsed().ok()? {
        PublicKey::RSA(key) => {
            Some(json!({"kty": "RSA", "n": text(key.modulus), "e": text(key.exponent)}))
        }
        _ if is_p256 && raw.len() == 65 => Some(
            json!({"kty": "EC", "crv": "P-256", "x": text(&raw[1..33]), "y": text(&raw[33..])}),
        ),
        _ if info.algorithm.algorithm.to_id_string() == "1.3.101.112" => {
            Some(json!({"kty": "OKP", "crv": "Ed25519", "x": text(raw)}))
        }
        _ => None,
    }
}

/// Fetches the keys of an issuer, and returns them as [`read_keys`] does. `ca` is PEM, or empty for
/// the CAs that browsers trust. Redirects are not followed.
///
/// Errors: why there are no keys, with the URL.
pub async fn fetch_keys(url: &str, ca: &str) -> Result<String, String> {
    let fetched = tokio::time::timeout(FETCH_TIMEOUT, fetch(url, ca)).await;
    let keys = fetched.unwrap_or_else(|_| Err("no answer within 5 s".into()));
    keys.map_err(|why| format!("no keys can be read from {url}: {why}"))
}

async fn fetch(url: &str, ca: &str) -> Result<String, String> {
    let uri: http::Uri = url.parse().map_err(|_| "it is no URL")?;
    let is_encrypted = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 });
    let host = format!("{}:{port}", uri.host().unwrap_or_default());
    if !is_encrypted && (uri.scheme_str() != Some("http") || !hosts::is_local(&host)) {
        return Err("expected https://, or http:// on this machine".into());
    }

    let trusted = if ca.is_empty() { Tls::new().public_cas() } else { Tls::new().ca_pem(ca) };
    let connector = tls::connector(is_encrypted.then_some(trusted), Arc::new(Tcp));
    let connector = connector.map_err(|error| error.to_string())?;
    let request = http::Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(http::header::USER_AGENT, "quorate")
        .body(String::new())
        .map_err(|error| error.to_string())?;

    let response = async { HttpConnection::open(&*connector, &host).await?.send(request).await };
    match response.await.map_err(|error| error.to_string())? {
        (200, body) => read_keys(&String::from_utf8_lossy(&body)),
        (status, _) => Err(format!("the status is {status}")),
    }
}
