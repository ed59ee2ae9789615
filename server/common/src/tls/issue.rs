//! Creates certificates, for `quorate cert` and for tests: a CA, and the certificates that it
//! signs.
//!
//! Keys are ECDSA P-256, which every client supports. Each certificate is limited to its purpose: a
//! client's certificate is not valid for a node, and a node's certificate for clients is not valid
//! for a client. Not here: files (`server/src/cli/cert.rs`), signing requests for other CAs.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType, SerialNumber,
};
use x509_parser::{
    parse_x509_certificate, parse_x509_crl, pem::parse_x509_pem,
    revocation_list::RevokedCertificate, time::ASN1Time,
};

use super::subject::member_uri;

/// Certificates are valid from a little before their creation, because clocks differ.
const BEFORE: Duration = Duration::from_secs(300);

/// Validity that is written into a list of revoked certificates; nodes also accept an older list.
const LIST_VALID: Duration = Duration::from_secs(10 * 365 * 86_400);

/// A certificate and its private key, in PEM.
#[derive(Clone)]
pub struct Issued {
    /// The certificate, which is public.
    pub cert: String,
    /// The private key, which is secret.
    pub key: String,
}

/// A CA with its key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

/// Creates a CA with this name.
///
/// Errors: the name cannot be written into a certificate.
pub fn authority(name: &str, valid: Duration) -> Result<Issued, String> {
    let mut params = params(name, valid);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate().map_err(error_text)?;
    let cert = params.self_signed(&key).map_err(error_text)?;
    Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
}

impl Authority {
    /// Reads a CA from its PEM texts.
    ///
    /// Errors: what is wrong with them.
    pub fn read(cert: &str, key: &str) -> Result<Self, String> {
        let key =
            KeyPair::from_pem(key).map_err(|error| format!("its key cannot be read: {error}"))?;
        let issuer = Issuer::from_ca_cert_pem(cert, key).map_err(error_text)?;
        Ok(Self { issuer })
    }

    /// Issues a node's certificate for connections between nodes, both as server and as client.
    ///
    /// Errors: an invalid host.
    pub fn peer(&self, member: u64, hosts: &[String], valid: Duration) -> Result<Issued, String> {
        let mut params = named_hosts(&format!("quorate node {member}"), hosts, valid)?;
        params
            .subject_alt_names
            .push(SanType::URI(member_uri(member).try_into().map_err(error_text)?));
        self.sign(
            params,
            &[ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        )
    }

    /// Issues a node's certificate for its clients.
    ///
    /// Errors: an invalid host.
    pub fn server(&self, member: u64, hosts: &[String], valid: Duration) -> Result<Issued, String> {
        let params = named_hosts(&format!("quorate node {member}"), hosts, valid)?;
        self.sign(params, &[ExtendedKeyUsagePurpose::ServerAuth])
    }

    /// Issues a client's certificate with this name.
    ///
    /// Errors: the name cannot be written into a certificate.
    pub fn client(&self, name: &str, valid: Duration) -> Result<Issued, String> {
        self.sign(params(name, valid), &[ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// Returns a list of revoked certificates, in PEM: those of an earlier list, and these
    /// certificates (DER).
    ///
    /// Errors: an argument is not a certificate or list.
    pub fn revoked(
        &self,
        before: Option<&str>,
        certificates: &[Vec<u8>],
    ) -> Result<String, String> {
        let now = ASN1Time::now().to_datetime();
        let mut serials: Vec<(Vec<u8>, i64)> = Vec::new();

        if let Some(before) = before {
            let (_, pem) = parse_x509_pem(before.as_bytes())
                .map_err(|error| format!("the list isn't PEM: {error}"))?;
            let (_, list) = parse_x509_crl(&pem.contents)
                .map_err(|error| format!("the list can't be read: {error}"))?;
            let known = |params_of: &RevokedCertificate<'_>| {
                (params_of.raw_serial().to_vec(), params_of.revocation_date.timestamp())
            };
            serials.extend(list.iter_revoked_certificates().map(known));
        }

        for der in certificates {
            let (_, found) = parse_x509_certificate(der)
                .map_err(|error| format!("is no certificate: {error}"))?;
            if !serials.iter().any(|(serial, _)| *serial == found.raw_serial()) {
                serials.push((found.raw_serial().to_vec(), now.unix_timestamp()));
            }
        }

        let params_of = |(serial, at): (Vec<u8>, i64)| RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: ASN1Time::from_timestamp(at).map_or(now, |at| at.to_datetime()),
            reason_code: None,
            invalidity_date: None,
        };

        let params = CertificateRevocationListParams {
            this_update: now - BEFORE,
            next_update: now + LIST_VALID,
            // The numbers of lists must increase.
            crl_number: SerialNumber::from(now.unix_timestamp().to_be_bytes().to_vec()),
            issuing_distribution_point: None,
            revoked_certs: serials.into_iter().map(params_of).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).and_then(|list| list.pem()).map_err(error_text)
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        purposes: &[ExtendedKeyUsagePurpose],
    ) -> Result<Issued, String> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = purposes.to_vec();
        let key = KeyPair::generate().map_err(error_text)?;
        let cert = params.signed_by(&key, &self.issuer).map_err(error_text)?;
        Ok(Issued { cert: cert.pem(), key: key.serialize_pem() })
    }
}

fn params(name: &str, valid: Duration) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let now = ASN1Time::now().to_datetime();
    params.not_before = now - BEFORE;
    params.not_after = params.not_before + valid;
    params
}

fn named_hosts(name: &str, hosts: &[String], valid: Duration) -> Result<CertificateParams, String> {
    let with_hosts = CertificateParams::new(hosts)
        .map_err(|error| format!("a host name is invalid: {error}"))?;
    let mut params = params(name, valid);
    params.subject_alt_names = with_hosts.subject_alt_names;
    Ok(params)
}

fn error_text(error: rcgen::Error) -> String {
    error.to_string()
}
