//! Functions for the background task that orders certificates: due orders and their results.

use std::time::Duration;

use i18n::Text;
use jiff::Timestamp;
use ops::OpsError;
use storage::{AcmeFailure, Host, StoredCertificate};

use super::{Acme, plan};

/// Orders that are due.
pub struct AcmeWork {
    /// Settings for the orders.
    pub settings: super::AcmeSettings,
    /// Hosts whose certificate is due.
    pub due: Vec<DueHost>,
    /// Time when the next order is due; none: no order is planned.
    pub next_at: Option<Timestamp>,
}

/// A host whose certificate is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueHost {
    /// The host.
    pub host: Host,
    /// Failures since the last successful order.
    pub failures: u32,
}

/// A failed order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeRefusal {
    /// Reason, as a clause.
    pub why: Text,
    /// Pause that the authority demands.
    pub retry_after: Option<Duration>,
}

/// Timeout for an order. After it, another server may take the order over.
const CLAIM_TIMEOUT: Duration = Duration::from_mins(6);

impl Acme {
    /// Returns the orders that are due now.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn work(&self) -> Result<AcmeWork, OpsError> {
        let found = Box::pin(self.found()).await?;
        let now = self.storage.now();
        let (mut due, mut next_at) = (Vec::new(), None::<Timestamp>);
        let wanted = |host: &&Host| found.settings.wants(&host.domain) && !self.here.is_configured(&host.domain);
        for host in found.hosts.iter().filter(wanted).filter(|_| found.consent.is_some()) {
            let order = found.order(host);
            let at = plan::next_order_at(found.kept(host).and_then(present), order);
            if at > now {
                next_at = Some(next_at.map_or(at, |next| next.min(at)));
            } else if !order.is_some_and(|order| order.is_claimed) {
                let failures = order.map_or(0, |order| order.failures);
                let host = host.clone();
                due.push(DueHost { host, failures });
            }
        }
        Ok(AcmeWork {
            settings: found.settings,
            due,
            next_at,
        })
    }

    /// Claims the order for a host, so that no other server makes it. `false` if another server has it, or it is no
    /// longer due.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn claim(&self, host: &Host, claim: &str) -> Result<bool, OpsError> {
        if !self.storage.acme().claim(host.id, claim, CLAIM_TIMEOUT).await? {
            return Ok(false);
        }
        // Another server may have finished the order since the caller's check.
        let found = Box::pin(self.found()).await?;
        let order = found.order(host);
        if plan::next_order_at(found.kept(host).and_then(present), order) <= self.storage.now() {
            return Ok(true);
        }
        self.give_up(host, claim).await?;
        Ok(false)
    }

    /// Releases a claim without an order.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn give_up(&self, host: &Host, claim: &str) -> Result<(), OpsError> {
        Ok(self.storage.acme().give_up(host.id, claim).await?)
    }

    /// Records a failed order. Returns the time of the next attempt.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn failed(&self, wanted: &DueHost, claim: &str, refusal: &AcmeRefusal) -> Result<Timestamp, OpsError> {
        let now = self.storage.now();
        let held_until = refusal.retry_after.and_then(|pause| now.checked_add(pause).ok());
        let held_until = held_until.unwrap_or_default();
        let pause = plan::retry_delay(
            wanted.failures.saturating_add(1),
            now.subsec_millisecond().unsigned_abs(),
        );
        let next_at = held_until.max(now + pause);
        let why = storage::encode_text(&refusal.why);
        let failure = AcmeFailure {
            why: &why,
            next_at,
            held_until,
        };
        self.storage.acme().fail(wanted.host.id, claim, &failure).await?;
        Ok(next_at)
    }

    /// Stores the answer to a challenge. From now on every server of the cluster gives it (RFC 8555 §8.3).
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn put_challenge(&self, token: &str, answer: &str) -> Result<(), OpsError> {
        let acme = self.storage.acme();
        Ok(acme.put_challenge(token, answer, CLAIM_TIMEOUT).await?)
    }

    /// Deletes the answer to a challenge.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn end_challenge(&self, token: &str) -> Result<(), OpsError> {
        Ok(self.storage.acme().end_challenge(token).await?)
    }

    /// Answer to the challenge with this token, if there is one.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn challenge(&self, token: &str) -> Result<Option<String>, OpsError> {
        Ok(self.storage.acme().challenge(token).await?)
    }
}

/// Validity of a stored certificate; none if it cannot be parsed.
pub(super) fn present(kept: &StoredCertificate) -> Option<plan::Present> {
    let chain = transport::read_chain(&kept.chain).ok()?;
    let leaf = chain.first()?;
    Some(plan::Present {
        from: leaf.not_before.try_into().unwrap_or_default(),
        until: leaf.not_after.try_into().unwrap_or(Timestamp::MAX),
        stored_at: kept.stored_at,
    })
}
