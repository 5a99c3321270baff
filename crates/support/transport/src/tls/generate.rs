//! Generates PEM-encoded self-signed certificates and certificate signing requests (CSRs).

use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
    PKCS_ECDSA_P384_SHA384, PKCS_RSA_SHA256, RsaKeySize,
};

use super::certificates::normalize_domain;
use super::certified_key::CertificateError;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Validity period of self-signed certificates (ten years). It can be long because clients do not base their trust in
/// such a certificate on its dates.
const LIFETIME: Duration = Duration::from_secs(3650 * 24 * 60 * 60);

/// The algorithm for a generated key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyKind {
    /// ECDSA on P-256: small and widely supported.
    #[default]
    P256,
    /// ECDSA on P-384.
    P384,
    /// 3072-bit RSA, for CAs that only sign RSA keys.
    Rsa3072,
}

/// The subject of a signing request (RFC 2986 §4.1), excluding the common name. Empty fields are omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateSubject {
    /// Organization (O).
    pub organization: String,
    /// Organizational unit (OU).
    pub unit: String,
    /// Locality (L).
    pub city: String,
    /// State or province (ST).
    pub state: String,
    /// Two-letter country code (C).
    pub country: String,
}

/// A PEM-encoded certificate or signing request, together with its private key.
pub(super) struct GeneratedPem {
    /// The certificate or signing request.
    pub(super) public: String,
    pub(super) key: String,
}

/// Generates a self-signed certificate.
pub(super) fn self_signed(domain: &str) -> Result<GeneratedPem, CertificateError> {
    let name = normalize_domain(domain);
    let generate_error = |error: rcgen::Error| CertificateError::Generate(name.clone(), error.to_string());
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(generate_error)?;
    let mut parameters = parameters(std::slice::from_ref(&name)).map_err(generate_error)?;
    let now = SystemTime::now();
    // Backdate by one day to tolerate clock skew.
    parameters.not_before = (now - DAY).into();
    parameters.not_after = (now + LIFETIME).into();
    let certificate = parameters.self_signed(&key).map_err(generate_error)?;
    Ok(GeneratedPem {
        public: certificate.pem(),
        key: key.serialize_pem(),
    })
}

/// Generates a signing request for `domains`, using the first as the common name.
pub(super) fn request(
    domains: &[String],
    kind: KeyKind,
    subject: &CertificateSubject,
) -> Result<GeneratedPem, CertificateError> {
    let names: Vec<String> = domains.iter().map(|domain| normalize_domain(domain)).collect();
    let generate_error = |error: rcgen::Error| CertificateError::Generate(names.join(", "), error.to_string());
    let key = match kind {
        KeyKind::P256 => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256),
        KeyKind::P384 => KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384),
        KeyKind::Rsa3072 => KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072),
    };
    let key = key.map_err(generate_error)?;

    let mut parameters = parameters(&names).map_err(generate_error)?;
    for (attribute, value) in [
        (DnType::OrganizationName, &subject.organization),
        (DnType::OrganizationalUnitName, &subject.unit),
        (DnType::LocalityName, &subject.city),
        (DnType::StateOrProvinceName, &subject.state),
        (DnType::CountryName, &subject.country),
    ] {
        if !value.is_empty() {
            parameters.distinguished_name.push(attribute, value.as_str());
        }
    }

    let request = parameters.serialize_request(&key).map_err(generate_error)?;
    Ok(GeneratedPem {
        public: request.pem().map_err(generate_error)?,
        key: key.serialize_pem(),
    })
}

fn parameters(names: &[String]) -> Result<CertificateParams, rcgen::Error> {
    let mut parameters = CertificateParams::new(names.to_vec())?;
    if let Some(first) = names.first() {
        parameters.distinguished_name.push(DnType::CommonName, first.as_str());
    }
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(parameters)
}
