//! Certificate orders (RFC 8555 §7.4) with http-01 validation (§8.3).
//!
//! A certificate covers a host's domain and, where possible, its service domains, such as `conference.example.org`.

use std::time::Duration;

use i18n::text;
use instant_acme::{
    AuthorizationHandle, AuthorizationStatus, ChallengeType, Error, Identifier, NewOrder, Order, OrderStatus, Problem,
    RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use tokio::time::sleep;

use super::{Account, Failure, FailureKind};
use crate::Acme;

/// An issued certificate.
pub(super) struct IssuedCertificate {
    /// PEM certificate chain, leaf first.
    pub(super) chain: String,
    /// PEM private key.
    pub(super) key: String,
}

/// Backoff for polling the CA while it validates challenges or issues the certificate.
const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(500))
    .backoff(1.5)
    .timeout(Duration::from_secs(120));
/// Number of times to poll each authorization of a rejected order for its validation result.
const REJECTION_POLLS: u32 = 10;
const REJECTION_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Account {
    /// Orders a certificate with a fresh key for `domain` and its service domains, all in ASCII form. If the CA rejects
    /// or cannot validate some service domains, the order is retried without them.
    ///
    /// # Errors
    /// Fails if the CA rejects the order, cannot validate `domain`, or times out.
    pub(super) async fn order(
        &self,
        domain: &str,
        services: &[String],
        acme: &Acme,
    ) -> Result<IssuedCertificate, Failure> {
        let mut services = services.to_vec();
        loop {
            let names: Vec<String> = [domain.to_owned()].into_iter().chain(services.clone()).collect();
            let failure = match self.order_names(&names, acme).await {
                Ok(issued) => return Ok(issued),
                Err(failure) => failure,
            };
            let Some(accepted) = accepted_services(domain, &services, &failure) else {
                return Err(failure);
            };
            tracing::warn!(
                target: "acme",
                domain,
                why = failure.reason.to_string(),
                "the CA rejected service domains; retrying without them"
            );
            services = accepted;
        }
    }

    async fn order_names(&self, names: &[String], acme: &Acme) -> Result<IssuedCertificate, Failure> {
        let mut tokens = Vec::new();
        let issued = self.run_order(names, acme, &mut tokens).await;
        for token in &tokens {
            // Best effort: a leftover challenge response expires on its own.
            let _ = acme.delete_challenge(token).await;
        }
        issued
    }

    /// Runs one order to completion. Adds each published challenge token to `tokens`, for the caller to clean up.
    async fn run_order(
        &self,
        names: &[String],
        acme: &Acme,
        tokens: &mut Vec<String>,
    ) -> Result<IssuedCertificate, Failure> {
        let to_failure = |error: Error| self.client.failure(error);
        let identifiers: Vec<Identifier> = names.iter().cloned().map(Identifier::Dns).collect();
        let mut order = self
            .account
            .new_order(&NewOrder::new(&identifiers))
            .await
            .map_err(to_failure)?;

        self.validate(&mut order, acme, tokens).await?;
        match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => {}
            Ok(_) => return Err(self.rejection(&mut order).await),
            // The authorizations carry more specific errors than the order does.
            Err(error @ Error::Api(_)) => {
                let rejection = self.rejection(&mut order).await;
                return Err(if rejection.names.is_empty() {
                    to_failure(error)
                } else {
                    rejection
                });
            }
            Err(error) => return Err(to_failure(error)),
        }

        let (request, key) = signing_request(names).map_err(|error| Failure::new(error.to_string()))?;
        order.finalize_csr(&request).await.map_err(to_failure)?;
        let chain = order.poll_certificate(&POLLING).await.map_err(to_failure)?;
        Ok(IssuedCertificate { chain, key })
    }

    /// Publishes a challenge response for each pending authorization and requests validation.
    async fn validate(&self, order: &mut Order, acme: &Acme, tokens: &mut Vec<String>) -> Result<(), Failure> {
        let to_failure = |error: Error| self.client.failure(error);
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(to_failure)?;
            match authorization.status {
                AuthorizationStatus::Valid => continue,
                AuthorizationStatus::Pending => {}
                status => {
                    return Err(Failure::new(format!("the CA reports the authorization as {status:?}")));
                }
            }
            let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else {
                return Err(Failure::translatable(text!("the CA does not offer http-01 validation")));
            };

            let response = challenge.key_authorization();
            tokens.push(challenge.token.clone());
            let stored = acme.put_challenge(&challenge.token, response.as_str()).await;
            stored.map_err(|reason| Failure::translatable(text!("cannot store the challenge response: {reason}")))?;
            challenge.set_ready().await.map_err(to_failure)?;
        }
        Ok(())
    }

    /// Builds the failure for a rejected order from its challenge errors, listing every name that failed validation.
    async fn rejection(&self, order: &mut Order) -> Failure {
        let mut rejected = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(Ok(mut authorization)) = authorizations.next().await {
            if let Some(problem) = validation_problem(&mut authorization).await {
                rejected.push((authorization.identifier().to_string(), problem));
            }
        }
        // Put the host's domain before its subdomains, because a long reason gets truncated.
        rejected.sort_by_key(|(name, _)| name.len());
        self.client.failure(Failure::from_rejected_names(&rejected))
    }
}

/// Polls an authorization until validation finishes, and returns its error, if any.
async fn validation_problem(authorization: &mut AuthorizationHandle<'_>) -> Option<Problem> {
    for _ in 0..REJECTION_POLLS {
        let state = authorization.refresh().await.ok()?;
        let problem = state.challenges.iter().find_map(|challenge| challenge.error.clone());
        if problem.is_some() || state.status != AuthorizationStatus::Pending {
            return problem;
        }
        sleep(REJECTION_POLL_INTERVAL).await;
    }
    None
}

/// Returns the service domains to retry with after `failure`, or `None` if dropping some would not help.
fn accepted_services(domain: &str, services: &[String], failure: &Failure) -> Option<Vec<String>> {
    // A per-name rate limit identifies the name only in the error text.
    let (rejected, accepted): (Vec<String>, Vec<String>) = services
        .iter()
        .cloned()
        .partition(|name| failure.names.contains(name) || failure.reason.to_string().contains(name.as_str()));
    let is_final = services.is_empty()
        || failure.kind == FailureKind::NoAccount
        || failure.names.iter().any(|name| name == domain)
        || (rejected.is_empty() && failure.retry_after.is_some());
    if is_final {
        return None;
    }
    // If the CA did not name a service domain, retry with the host's domain only.
    Some(if rejected.is_empty() { Vec::new() } else { accepted })
}

/// Generates a DER-encoded CSR and its PEM key. The CSR contains only the names, per RFC 8555 §7.4.
fn signing_request(names: &[String]) -> Result<(Vec<u8>, String), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut parameters = CertificateParams::new(names.to_vec())?;
    parameters.distinguished_name = DistinguishedName::new();
    let request = parameters.serialize_request(&key)?;
    Ok((request.der().to_vec(), key.serialize_pem()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(failure: &Failure, expected: Option<&[&str]>) {
        let services = ["conference.x.test".to_owned(), "pubsub.x.test".to_owned()];
        let found = accepted_services("x.test", &services, failure);
        let expected = expected.map(|names| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(found, expected, "{failure:?}");
    }

    fn rejected(names: &[&str]) -> Failure {
        Failure {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            ..Failure::new("dns: no A record")
        }
    }

    #[test]
    fn unvalidated_service_domains_are_dropped() {
        check(&rejected(&["conference.x.test"]), Some(&["pubsub.x.test"]));
        check(&rejected(&["conference.x.test", "pubsub.x.test"]), Some(&[]));
        check(&Failure::timed_out(), Some(&[]));
        check(&rejected(&["x.test", "pubsub.x.test"]), None);
        let retry = accepted_services("x.test", &[], &Failure::timed_out());
        assert_eq!(retry, None, "no service domains left to drop");
    }

    #[test]
    fn ca_rate_limits_are_respected() {
        let limited = |reason: &str| Failure {
            retry_after: Some(Duration::from_secs(3600)),
            ..Failure::new(reason)
        };
        check(&limited("rateLimited: too many new orders"), None);
        let per_name = limited("rateLimited: too many failed authorizations for \"conference.x.test\"");
        check(&per_name, Some(&["pubsub.x.test"]));
    }
}
