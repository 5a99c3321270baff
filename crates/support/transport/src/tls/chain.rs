//! Checks of a certificate chain: order, signatures and trust.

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

/// Result of following a chain to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChainEnd {
    /// The certificate is self-signed.
    SelfSigned,
    /// The chain ends at a trusted authority.
    Trusted,
    /// The chain ends at an unknown authority, given by its distinguished name. Either an intermediate certificate is
    /// missing, or the operator runs that authority.
    Unknown(String),
    /// Unknown, because this machine has no trusted authorities.
    NoAnchors,
}

/// Error in the order or the signatures of a chain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChainError {
    /// The next certificate is not the issuer's.
    Order {
        /// Position of the certificate, counted from 1.
        place: usize,
        /// Distinguished name of its issuer.
        issuer: String,
        /// Distinguished name in the next certificate.
        next: String,
    },
    /// The names match, but a signature is not valid.
    Signatures(String),
    /// A certificate cannot be parsed.
    Unreadable(usize, String),
}

impl Translatable for ChainError {
    fn text(&self) -> Text {
        match self {
            Self::Order { place, issuer, next } => text!(
                "certificate {place} of the chain is signed by {issuer} but is followed by {next}: put the server's \
                 certificate first, and follow each certificate with its issuer's certificate"
            ),
            Self::Signatures(why) => text!("the signatures in the certificate chain are not valid: {why}"),
            Self::Unreadable(place, why) => text!("certificate {place} of the chain cannot be parsed: {why}"),
        }
    }
}

i18n::impl_display!(ChainError);

/// Checks that each certificate is followed by its issuer's.
///
/// # Errors
/// [`ChainError`] says which certificate is unreadable, out of order or not signed by the next.
pub fn check_chain(chain: &[CertificateDer<'_>]) -> Result<(), ChainError> {
    let names = chain.iter().enumerate().map(|(place, certificate)| {
        let parsed = X509Certificate::from_der(certificate);
        let (_, parsed) = parsed.map_err(|error| ChainError::Unreadable(place + 1, error.to_string()))?;
        Ok((parsed.subject().to_string(), parsed.issuer().to_string()))
    });
    let names = names.collect::<Result<Vec<_>, ChainError>>()?;
    for (place, pair) in names.windows(2).enumerate() {
        if pair[0].1 != pair[1].0 {
            return Err(ChainError::Order {
                place: place + 1,
                issuer: pair[0].1.clone(),
                next: pair[1].0.clone(),
            });
        }
    }
    let [leaf, rest @ .., last] = chain else { return Ok(()) };
    let mut roots = RootCertStore::empty();
    let unusable = |error: rustls::Error| ChainError::Signatures(error.to_string());
    roots.add(last.clone().into_owned()).map_err(unusable)?;
    match verify(leaf, rest, &roots) {
        Ok(()) => Ok(()),
        // Dates are checked elsewhere, with their own messages.
        Err(rustls::Error::InvalidCertificate(error)) if is_date_error(&error) => Ok(()),
        Err(error) => Err(unusable(error)),
    }
}

fn is_date_error(error: &rustls::CertificateError) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
    )
}

/// Follows a chain that passed [`check_chain`] to its end.
pub fn end_of_chain(chain: &[CertificateDer<'_>], anchors: &TrustAnchors) -> ChainEnd {
    let Some((leaf, rest)) = chain.split_first() else {
        return ChainEnd::NoAnchors;
    };
    let issuers = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Some((parsed.subject().to_string(), parsed.issuer().to_string()))
    };
    if issuers(leaf).is_some_and(|(subject, issuer)| subject == issuer) {
        return ChainEnd::SelfSigned;
    }
    let Some(roots) = &anchors.roots else {
        return ChainEnd::NoAnchors;
    };
    match verify(leaf, rest, roots) {
        Ok(()) => ChainEnd::Trusted,
        Err(_) => {
            let last = issuers(rest.last().unwrap_or(leaf));
            ChainEnd::Unknown(last.map_or_else(|| "an unreadable issuer".to_owned(), |(_, issuer)| issuer))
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
