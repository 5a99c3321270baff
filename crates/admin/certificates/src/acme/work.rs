//! Database state for the job that orders certificates: finds and claims due orders, records failures, and stores
//! challenge responses.
//!
//! A claim is a lock on one host's order, with a timeout. It keeps two nodes from ordering the same certificate.

use std::time::Duration;

use i18n::Text;
use jiff::Timestamp;
use ops::OpsError;
use storage::{AcmeFailure, Host, StoredCertificate};

use super::{Acme, plan};

/// The orders to place in one run of the job.
pub struct DueOrders {
    /// Settings in effect when the orders were selected.
    pub settings: super::AcmeSettings,
    /// Unclaimed hosts that need a certificate now.
    pub due: Vec<DueHost>,
    /// When the next future order is due, or `None` if none is scheduled.
    pub next_at: Option<Timestamp>,
}

/// A host that needs a certificate issued or renewed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueHost {
    /// The host to order for.
    pub host: Host,
    /// Failures since the last successful order.
    pub failures: u32,
}

/// A failed order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderFailure {
    /// A sentence fragment that explains the failure.
    pub reason: Text,
    /// Minimum delay before retrying, as requested by the CA.
    pub retry_after: Option<Duration>,
}

/// Lifetime of a claim. Once it expires, another node may claim the order.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(6);

impl Acme {
    /// Returns the orders that are due now.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn due_orders(&self) -> Result<DueOrders, OpsError> {
        let snapshot = Box::pin(self.load_snapshot()).await?;
        let now = self.storage.now();
        let mut due = Vec::new();
        let mut next_at = None::<Timestamp>;
        let uses_acme =
            |host: &&Host| snapshot.settings.is_enabled_for(&host.domain) && !self.local.is_configured(&host.domain);

        let hosts: &[Host] = if snapshot.consent.is_some() {
            &snapshot.hosts
        } else {
            &[]
        };
        for host in hosts.iter().filter(uses_acme) {
            let order = snapshot.order(host);
            let at = plan::next_order_at(snapshot.certificate(host).and_then(parse_validity), order);
            if at > now {
                next_at = Some(next_at.map_or(at, |next| next.min(at)));
            } else if !order.is_some_and(|order| order.is_claimed) {
                let failures = order.map_or(0, |order| order.failures);
                let host = host.clone();
                due.push(DueHost { host, failures });
            }
        }

        Ok(DueOrders {
            settings: snapshot.settings,
            due,
            next_at,
        })
    }

    /// Claims a host's order so that no other node places it. Returns `false` if another node holds the claim or the
    /// order is no longer due.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn claim(&self, host: &Host, claim: &str) -> Result<bool, OpsError> {
        if !self.storage.acme().claim(host.id, claim, CLAIM_TIMEOUT).await? {
            return Ok(false);
        }

        // Another node may have completed the order since the caller checked.
        let snapshot = Box::pin(self.load_snapshot()).await?;
        let order = snapshot.order(host);
        if plan::next_order_at(snapshot.certificate(host).and_then(parse_validity), order) <= self.storage.now() {
            return Ok(true);
        }
        self.release_claim(host, claim).await?;
        Ok(false)
    }

    /// Releases a claim without recording an outcome.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn release_claim(&self, host: &Host, claim_id: &str) -> Result<(), OpsError> {
        Ok(self.storage.acme().release_claim(host.id, claim_id).await?)
    }

    /// Records a failed order and returns the time of the next attempt.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn record_failure(
        &self,
        due_host: &DueHost,
        claim_id: &str,
        order_failure: &OrderFailure,
    ) -> Result<Timestamp, OpsError> {
        let now = self.storage.now();
        let retry_after = order_failure.retry_after.and_then(|delay| now.checked_add(delay).ok());
        let retry_after = retry_after.unwrap_or_default();
        let delay = plan::retry_delay(
            due_host.failures.saturating_add(1),
            now.subsec_millisecond().unsigned_abs(),
        );
        let next_at = retry_after.max(now + delay);

        let encoded_reason = storage::encode_text(&order_failure.reason);
        let failure = AcmeFailure {
            error: &encoded_reason,
            next_at,
            retry_after,
        };
        self.storage
            .acme()
            .record_failure(due_host.host.id, claim_id, &failure)
            .await?;
        Ok(next_at)
    }

    /// Publishes a challenge response, which any node can then serve (RFC 8555 §8.3).
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn put_challenge(&self, token: &str, response: &str) -> Result<(), OpsError> {
        let acme = self.storage.acme();
        Ok(acme.put_challenge(token, response, CLAIM_TIMEOUT).await?)
    }

    /// Withdraws a published challenge response.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn delete_challenge(&self, token: &str) -> Result<(), OpsError> {
        Ok(self.storage.acme().delete_challenge(token).await?)
    }

    /// Returns the challenge response published for `token`, if any.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn challenge(&self, token: &str) -> Result<Option<String>, OpsError> {
        Ok(self.storage.acme().challenge(token).await?)
    }
}

/// Returns a stored certificate's validity period, or `None` if it cannot be parsed.
pub(super) fn parse_validity(stored: &StoredCertificate) -> Option<plan::Validity> {
    let chain = transport::read_chain(&stored.chain).ok()?;
    let leaf = chain.first()?;
    Some(plan::Validity {
        from: leaf.not_before.try_into().unwrap_or_default(),
        until: leaf.not_after.try_into().unwrap_or(Timestamp::MAX),
        stored_at: stored.stored_at,
    })
}
