//! Certificate chain validation: order, signatures and trust.

use std::sync::Arc;

use i18n::{Text, Translatable, text};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs;
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;

use super::trust::TrustAnchors;

/// The trust status of a certificate chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrustStatus {
    /// The certificate is self-signed.
    SelfSigned,
    /// The chain leads to a trusted CA.
    Trusted,
    /// The chain leads to an unknown CA with this distinguished name. Either an intermediate is missing or the CA is
    /// private.
    Unknown(String),
    /// Trust cannot be determined because this machine has no trusted CAs.
    NoAnchors,
}

/// A defect in a certificate chain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// A certificate is not followed by its issuer.
    Order {
        /// One-based position of the certificate in the chain.
        position: usize,
        /// Distinguished name of its issuer.
        issuer: String,
        /// Distinguished name of the certificate that follows instead.
        next: String,
    },
    /// The names match, but a signature is not valid.
    Signatures(String),
    /// The certificate at this one-based position cannot be parsed.
    Malformed(usize, String),
}

impl Translatable for ChainError {
    fn text(&self) -> Text {
        match self {
            Self::Order { position, issuer, next } => text!(
                "certificate {place} in the chain is signed by {issuer} but is followed by {next}: put the server's \
                 certificate first, and follow each certificate with its issuer's certificate",
                place = position
            ),
            Self::Signatures(reason) => text!("invalid signature in the certificate chain: {reason}"),
            Self::Malformed(place, reason) => text!("failed to parse certificate {place} in the chain: {reason}"),
        }
    }
}

i18n::impl_display!(ChainError);

/// Checks that each certificate is signed by the next one in the chain.
///
/// # Errors
/// Returns a [`ChainError`] if a certificate is malformed, out of order or incorrectly signed.
pub fn check_chain(chain: &[CertificateDer<'_>]) -> Result<(), ChainError> {
    let names = chain.iter().enumerate().map(|(index, certificate)| {
        let parsed = X509Certificate::from_der(certificate);
        let (_, parsed) = parsed.map_err(|error| ChainError::Malformed(index + 1, error.to_string()))?;
        Ok((parsed.subject().to_string(), parsed.issuer().to_string()))
    });
    let names = names.collect::<Result<Vec<_>, ChainError>>()?;
    for (index, pair) in names.windows(2).enumerate() {
        if pair[0].1 != pair[1].0 {
            return Err(ChainError::Order {
                position: index + 1,
                issuer: pair[0].1.clone(),
                next: pair[1].0.clone(),
            });
        }
    }

    let [leaf, rest @ .., last] = chain else { return Ok(()) };
    let mut roots = RootCertStore::empty();
    let signature_error = |error: rustls::Error| ChainError::Signatures(error.to_string());
    roots.add(last.clone().into_owned()).map_err(signature_error)?;
    match verify(leaf, rest, &roots) {
        Ok(()) => Ok(()),
        // Validity periods are checked elsewhere, with more specific messages.
        Err(rustls::Error::InvalidCertificate(error)) if is_date_error(&error) => Ok(()),
        Err(error) => Err(signature_error(error)),
    }
}

fn is_date_error(error: &rustls::CertificateError) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
    )
}

/// Determines whether a chain that passed [`check_chain`] leads to a trusted CA.
pub fn trust_status(chain: &[CertificateDer<'_>], anchors: &TrustAnchors) -> TrustStatus {
    let Some((leaf, rest)) = chain.split_first() else {
        return TrustStatus::NoAnchors;
    };
    let subject_and_issuer = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Some((parsed.subject().to_string(), parsed.issuer().to_string()))
    };
    if subject_and_issuer(leaf).is_some_and(|(subject, issuer)| subject == issuer) {
        return TrustStatus::SelfSigned;
    }
    let Some(roots) = &anchors.roots else {
        return TrustStatus::NoAnchors;
    };
    match verify(leaf, rest, roots) {
        Ok(()) => TrustStatus::Trusted,
        Err(_) => {
            let last = subject_and_issuer(rest.last().unwrap_or(leaf));
            TrustStatus::Unknown(last.map_or_else(|| "an unreadable issuer".to_owned(), |(_, issuer)| issuer))
        }
    }
}

fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
) -> Result<(), rustls::Error> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let leaf = ParsedCertificate::try_from(leaf)?;
    let algorithms = provider.signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, UnixTime::now(), algorithms)
}
