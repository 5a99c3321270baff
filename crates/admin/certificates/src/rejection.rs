//! Error messages for rejected certificates, each attributed to a form field.

use std::{path::Path, time::SystemTime};

use i18n::{Translatable, text};
use ops::certificates::CertificateRejection;
use transport::{CertificateAndKey, CertificateDetails, CertificateError, SUBMITTED_KEY};

/// Returns whether the name is valid in DNS (RFC 1035 §2.3.4) after conversion to ASCII.
pub(super) fn is_domain(name: &str) -> bool {
    let ascii = idna::domain_to_ascii(name).unwrap_or_default();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    ascii.len() <= 253 && ascii.split('.').all(is_label)
}

pub(super) fn is_key_error(error: &CertificateError) -> bool {
    match error {
        CertificateError::NoKey { .. } | CertificateError::Mismatch { .. } | CertificateError::UnusableKey(..) => true,
        CertificateError::Pem(name, _) => name == Path::new(SUBMITTED_KEY),
        _ => false,
    }
}

/// Converts an error from parsing a submitted chain or key into a rejection. The error's own message refers to files,
/// so it is replaced with a translatable one that refers to the submitted field.
pub(super) fn reject(error: CertificateError) -> CertificateRejection {
    let is_key = is_key_error(&error);
    let reason = match error {
        CertificateError::Pem(_, reason) if is_key => text!("the key contains a malformed PEM block: {reason}"),
        CertificateError::Pem(_, reason) => text!("the chain contains a malformed PEM block: {reason}"),
        CertificateError::NoCertificate { hint: None, .. } => text!("the chain contains no CERTIFICATE block"),
        CertificateError::NoCertificate { hint: Some(hint), .. } => {
            text!("the chain contains no CERTIFICATE block; found {hint}")
        }
        CertificateError::NoKey { hint: None, .. } => text!("the key contains no PRIVATE KEY block"),
        CertificateError::NoKey { hint: Some(hint), .. } => {
            text!("the key contains no PRIVATE KEY block; found {hint}")
        }
        CertificateError::UnusableKey(..) => {
            text!("the key is malformed, or is not ECDSA (P-256, P-384), RSA (2048 bits or more) or Ed25519")
        }
        CertificateError::Mismatch { .. } => {
            text!(
                "the key does not match the first certificate in the chain: the server certificate must come \
                 first"
            )
        }
        CertificateError::Malformed(_, reason) => text!("failed to parse the first certificate in the chain: {reason}"),
        CertificateError::NoDomain(_) => text!("the first certificate in the chain has no domain name"),
        error => error.text(),
    };
    CertificateRejection::new(if is_key { "key" } else { "chain" }, reason)
}

pub(super) fn check_dates(pair: &CertificateAndKey) -> Result<(), CertificateRejection> {
    let now = SystemTime::now();
    for (index, certificate) in pair.chain().iter().enumerate() {
        let Ok(details) = CertificateDetails::parse(certificate) else {
            continue;
        };
        let number = index + 1;
        let subject = details.subject;
        if now > details.not_after {
            let reason = text!("certificate {number} in the chain, {subject}, has expired: renew it");
            return Err(CertificateRejection::new("chain", reason));
        }
        if now < details.not_before {
            let reason =
                text!("certificate {number} in the chain, {subject}, is not valid yet: check this machine's clock");
            return Err(CertificateRejection::new("chain", reason));
        }
    }
    Ok(())
}

pub(super) fn reject_without_field(reason: impl Translatable) -> CertificateRejection {
    CertificateRejection::new("", reason.text())
}
