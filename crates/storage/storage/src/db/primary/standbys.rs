//! Monitors the database servers (endpoints) that are listed in the database URL but not currently in use. This detects
//! when a standby has been promoted, and checks that a failover would succeed.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Candidate, PROBE_TIMEOUT, Primary};
use crate::DatabaseKind;
use crate::db::{Db, args};

/// Interval between probes of the inactive endpoints, which run even while the active one is healthy.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// A condition that endangers the next database failover. Endpoints are formatted as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverRisk {
    /// This node could not use one of the endpoints.
    Unusable {
        /// The affected endpoint.
        host: String,
        /// The error message from the database or driver.
        reason: String,
    },
    /// This endpoint was replaced by its standby but still accepts writes.
    FormerPrimary(String),
    /// The primary acknowledges commits before any standby has received them.
    Asynchronous,
}

impl Primary {
    /// Runs [`Primary::probe_standbys`] periodically and logs endpoints that become unusable. Never returns.
    pub(in crate::db) async fn monitor_standbys(&self, db: &Db) -> ! {
        loop {
            let risks = self.probe_standbys(db).await;
            let previous_risks = std::mem::replace(&mut *self.risks.lock(), risks.clone());
            for risk in risks.iter().filter(|risk| !previous_risks.contains(risk)) {
                if let FailoverRisk::Unusable { host, reason } = risk {
                    warn!(host, reason, "database standby is unavailable for failover");
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Returns the risks most recently found by [`Primary::monitor_standbys`].
    pub(crate) fn risks(&self) -> Vec<FailoverRisk> {
        self.risks.lock().clone()
    }

    /// Probes the inactive endpoints and returns the risks found. Also switches to any endpoint that `should_switch_to` ranks
    /// above the active one, so that all nodes converge on the same primary.
    pub(crate) async fn probe_standbys(&self, db: &Db) -> Vec<FailoverRisk> {
        let active_index = self.active.lock().index;
        let others = (0..self.endpoints.len()).filter(|index| Some(*index) != active_index);
        let probe = |index| async move { (index, self.open_standby(index).await) };
        let mut risks = Vec::new();
        let mut has_standby = false;
        for (index, result) in join_all(others.map(probe)).await {
            let host = self.endpoints[index].address();
            let candidate = match result {
                Ok(candidate) => candidate,
                Err(reason) => {
                    risks.push(FailoverRisk::Unusable { host, reason });
                    continue;
                }
            };
            has_standby |= !candidate.is_writable;
            if self.should_switch_to(&candidate) {
                // This fails only if another task has found a newer primary in the meantime.
                let _ = self.activate(&candidate);
            } else if candidate.is_writable && candidate.timeline < self.active.lock().timeline {
                risks.push(FailoverRisk::FormerPrimary(host));
            }
            let _ = timeout(PROBE_TIMEOUT, candidate.connection.close()).await;
        }
        if has_standby && is_asynchronous(db).await {
            risks.push(FailoverRisk::Asynchronous);
        }
        risks
    }

    async fn open_standby(&self, index: usize) -> Result<Candidate, String> {
        match timeout(2 * PROBE_TIMEOUT, self.open(index)).await {
            Ok(Ok(candidate)) if candidate.is_galera && !candidate.is_writable => {
                Err("disconnected from its Galera cluster, catching up, or read-only".to_owned())
            }
            Ok(result) => result.map_err(|error| error.reason()),
            Err(_) => Err("no response".to_owned()),
        }
    }

    /// Returns whether to switch to `candidate`.
    ///
    /// On PostgreSQL, a standby may be promoted while the old primary still responds. Each promotion increments the
    /// timeline ID, so the highest one wins.
    ///
    /// On Galera, the first working endpoint in the URL wins. All nodes should use the same member, because
    /// transactions on different members would conflict at commit instead of waiting for each other's locks.
    fn should_switch_to(&self, candidate: &Candidate) -> bool {
        let active = self.active.lock();
        candidate.timeline > active.timeline || candidate.is_galera && Some(candidate.index) < active.index
    }
}

/// Returns whether PostgreSQL is configured to commit without waiting for a standby.
async fn is_asynchronous(db: &Db) -> bool {
    const QUERY: &str = "SELECT 1 WHERE current_setting('synchronous_standby_names') = '' \
                       OR current_setting('synchronous_commit') IN ('off', 'local')";
    db.kind() == DatabaseKind::Postgres
        && matches!(timeout(PROBE_TIMEOUT, db.row(QUERY, args![])).await, Ok(Ok(Some(_))))
}
