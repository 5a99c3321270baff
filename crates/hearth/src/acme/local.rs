//! This server's connection to certificate authorities, and its answers to their challenges.

use std::{future::Future, pin::Pin};

use ops::{Acme, AcmeDirectory, LocalAcme, NodeReply};
use text::Text;
use web::{ChallengeAnswer, ChallengeAnswers};

use crate::certificates::CertificateManager;

/// ACME services of this server.
#[derive(Clone)]
pub(crate) struct AcmeLocal {
    pub(crate) certificates: CertificateManager,
    /// This server listens for challenges (`acme.listen`).
    pub(crate) is_listening: bool,
}

impl LocalAcme for AcmeLocal {
    fn requirements<'a>(&'a self, directory: &'a str) -> NodeReply<'a, Result<AcmeDirectory, Text>> {
        Box::pin(async move {
            let found = acme::fetch_directory(directory, self.certificates.client_tls()?)
                .await
                .map_err(|failure| Text::untranslated(failure.why))?;
            Ok(AcmeDirectory {
                terms: found.terms_of_service.unwrap_or_default(),
                needs_binding: found.external_account_required,
            })
        })
    }

    fn is_listening(&self) -> bool {
        self.is_listening
    }

    fn is_configured(&self, host: &str) -> bool {
        self.certificates.is_configured(host)
    }
}

/// Answers http-01 challenges (RFC 8555 §8.3).
pub(crate) struct ChallengeResponder(pub(crate) Acme);

impl ChallengeAnswers for ChallengeResponder {
    fn answer<'a>(&'a self, token: &'a str) -> Pin<Box<dyn Future<Output = ChallengeAnswer> + Send + 'a>> {
        Box::pin(async move {
            match self.0.challenge(token).await {
                Ok(answer) => {
                    tracing::debug!(target: "acme", is_known = answer.is_some(), "ACME challenge requested");
                    answer.map_or(ChallengeAnswer::Unknown, ChallengeAnswer::Found)
                }
                Err(error) => {
                    tracing::warn!(target: "acme", %error, "could not read the answer to an ACME challenge");
                    ChallengeAnswer::Unavailable
                }
            }
        })
    }
}
