//! Per-host certificate order state.
//!
//! A node claims an order before working on it. Each order has at most one claim, and only its holder can record a
//! result.

use jiff::Timestamp;
use std::time::Duration;

use super::Acme;
use crate::certificates::{self, announce_change};
use crate::db::{Row, Sql, args, timed};
use crate::{CertificateOrigin, HostId, StorageError};

/// State of a host's certificate order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeOrder {
    /// The host that the certificate is for.
    pub host: HostId,
    /// Number of failures since the last success.
    pub failures: u32,
    /// Time of the last failure.
    pub failed_at: Option<Timestamp>,
    /// Error message from the last failure.
    pub error: Option<String>,
    /// Time of the next attempt.
    pub next_at: Timestamp,
    /// Earliest retry that the CA allows. Applies even to orders requested by an administrator.
    pub retry_after: Timestamp,
    /// Time at which an administrator requested an order.
    pub requested_at: Option<Timestamp>,
    /// `true` if a node is working on the order.
    pub is_claimed: bool,
}

/// A failed order attempt and its retry schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeFailure<'a> {
    /// The error message.
    pub error: &'a str,
    /// Time of the next attempt.
    pub next_at: Timestamp,
    /// Earliest retry that the CA allows. Applies even to orders requested by an administrator.
    pub retry_after: Timestamp,
}

const ENSURE_ROW: Sql = Sql::with_mysql(
    "INSERT INTO acme_orders (host_id, failures, next_at, held_until, claim, claimed_until) \
     VALUES (?, 0, 0, 0, '', 0) ON CONFLICT (host_id) DO NOTHING",
    "INSERT INTO acme_orders (host_id, failures, next_at, held_until, claim, claimed_until) \
     VALUES (?, 0, 0, 0, '', 0) ON DUPLICATE KEY UPDATE host_id = host_id",
);

impl Acme {
    /// Reads the state of all orders, sorted by host.
    #[crate::boxed]
    pub async fn orders(&self) -> Result<Vec<AcmeOrder>, StorageError> {
        const ALL: Sql = timed!("SELECT host_id, failures, failed_at, error, next_at, held_until, requested_at, \
                                 CASE WHEN claimed_until > " now " THEN 1 ELSE 0 END FROM acme_orders ORDER BY host_id");
        self.db.rows(ALL, args![]).await?.iter().map(read).collect()
    }

    /// Stores an administrator's request for a new certificate, and notifies the nodes.
    #[crate::boxed]
    pub async fn request_order(&self, host: HostId) -> Result<(), StorageError> {
        const REQUEST: &str = "UPDATE acme_orders SET requested_at = ? WHERE host_id = ?";
        let mut tx = self.db.begin().await?;
        announce_change(&mut tx).await?;
        tx.execute(ENSURE_ROW, args![host.get()]).await?;
        tx.execute(REQUEST, args![self.clock.now(), host.get()]).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }

    /// Claims a host's order for the given duration, measured on the database clock. `claim` must be a unique token.
    ///
    /// Returns `false` if an unexpired claim already exists.
    #[crate::boxed]
    pub async fn claim(&self, host: HostId, claim: &str, ttl: Duration) -> Result<bool, StorageError> {
        let ttl_millis = i64::try_from(ttl.as_millis()).unwrap_or(i64::MAX);
        const CLAIM: Sql = timed!("UPDATE acme_orders SET claim = ?, claimed_until = " now " + ? \
                                   WHERE host_id = ? AND claimed_until <= " now "");
        self.db.execute(ENSURE_ROW, args![host.get()]).await?;
        Ok(self.db.execute(CLAIM, args![claim, ttl_millis, host.get()]).await? > 0)
    }

    /// Releases a claim without recording a result.
    #[crate::boxed]
    pub async fn release_claim(&self, host: HostId, claim: &str) -> Result<(), StorageError> {
        const RELEASE: &str = "UPDATE acme_orders SET claim = '', claimed_until = 0 WHERE host_id = ? AND claim = ?";
        self.db.execute(RELEASE, args![host.get(), claim]).await.map(|_| ())
    }

    /// Stores a failure and releases the claim. Returns `false` if the claim is no longer valid.
    pub async fn record_failure(
        &self,
        host: HostId,
        claim: &str,
        failure: &AcmeFailure<'_>,
    ) -> Result<bool, StorageError> {
        const FAIL: &str = "UPDATE acme_orders SET failures = failures + 1, failed_at = ?, error = ?, next_at = ?, \
                            held_until = ?, requested_at = NULL, claim = '', claimed_until = 0 \
                            WHERE host_id = ? AND claim = ?";
        let AcmeFailure {
            error,
            next_at,
            retry_after,
        } = *failure;
        let now = self.clock.now();
        let values = args![now, error, next_at, retry_after, host.get(), claim];
        Ok(self.db.execute(FAIL, values).await? > 0)
    }

    /// Stores the new certificate for all nodes and releases the claim. Returns `false` and stores nothing if the claim
    /// is no longer valid.
    #[crate::boxed]
    pub async fn record_success(
        &self,
        host: HostId,
        claim: &str,
        chain: &str,
        sealed_key: &[u8],
    ) -> Result<bool, StorageError> {
        const DONE: &str = "UPDATE acme_orders SET failures = 0, failed_at = NULL, error = NULL, next_at = 0, \
                            held_until = 0, requested_at = NULL, claim = '', claimed_until = 0 \
                            WHERE host_id = ? AND claim = ?";
        let mut tx = self.db.begin().await?;
        announce_change(&mut tx).await?;
        if tx.execute(DONE, args![host.get(), claim]).await? == 0 {
            return Ok(false);
        }
        let now = self.clock.now();
        certificates::put(&mut tx, host, chain, sealed_key, CertificateOrigin::Acme, now).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(true)
    }
}

fn read(row: &Row) -> Result<AcmeOrder, StorageError> {
    Ok(AcmeOrder {
        host: HostId::new(row.int(0)?),
        failures: u32::try_from(row.int(1)?).unwrap_or(u32::MAX),
        failed_at: row.maybe_time(2)?,
        error: row.maybe_text(3)?,
        next_at: row.time(4)?,
        retry_after: row.time(5)?,
        requested_at: row.maybe_time(6)?,
        is_claimed: row.flag(7)?,
    })
}
