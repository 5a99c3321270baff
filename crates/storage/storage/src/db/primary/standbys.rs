//! The hosts of the database that are not in use: whether one has become the primary, and whether they could.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{ANSWER_TIMEOUT, Candidate, Primary};
use crate::DatabaseKind;
use crate::db::{Db, args};

/// Interval at which a node asks the other hosts, although the present one works.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);

/// A reason why the next failover of the database may go wrong. A host is written as `name:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailoverRisk {
    /// This server could not use one of the hosts.
    Unusable {
        /// The host.
        host: String,
        /// The message of the database or the driver.
        reason: String,
    },
    /// This host was replaced by its standby, and still accepts writes.
    FormerPrimary(String),
    /// The primary confirms commits before a standby has them.
    Asynchronous,
}

impl Primary {
    /// Repeats [`Primary::review`], and logs hosts that begin to fail. Never returns.
    pub(in crate::db) async fn keep_reviewing(&self, db: &Db) -> Infallible {
        loop {
            let risks = self.review(db).await;
            let before = std::mem::replace(&mut *self.risks.lock(), risks.clone());
            for risk in risks.iter().filter(|risk| !before.contains(risk)) {
                if let FailoverRisk::Unusable { host, reason } = risk {
                    warn!(host, reason, "a database host cannot take over");
                }
            }
            sleep(REVIEW_INTERVAL).await;
        }
    }

    /// The risks that [`Primary::keep_reviewing`] has found last.
    pub(crate) fn risks(&self) -> Vec<FailoverRisk> {
        self.risks.lock().clone()
    }

    /// Asks the hosts that are not in use, and changes to a better one, so that all nodes use the same.
    pub(crate) async fn review(&self, db: &Db) -> Vec<FailoverRisk> {
        let in_use = self.choice.lock().index;
        let others = (0..self.endpoints.len()).filter(|index| Some(*index) != in_use);
        let ask = |index| async move { (index, self.open_standby(index).await) };
        let (mut risks, mut has_standby) = (Vec::new(), false);
        for (index, answer) in join_all(others.map(ask)).await {
            let host = self.endpoints[index].address();
            let found = match answer {
                Ok(found) => found,
                Err(reason) => {
                    risks.push(FailoverRisk::Unusable { host, reason });
                    continue;
                }
            };
            has_standby |= !found.is_writable;
            if self.is_better(&found) {
                // It fails only if another task has found a newer primary meanwhile.
                let _ = self.choose(&found);
            } else if found.is_writable && found.timeline < self.choice.lock().timeline {
                risks.push(FailoverRisk::FormerPrimary(host));
            }
            let _ = timeout(ANSWER_TIMEOUT, found.connection.close()).await;
        }
        if has_standby && is_asynchronous(db).await {
            risks.push(FailoverRisk::Asynchronous);
        }
        risks
    }

    async fn open_standby(&self, index: usize) -> Result<Candidate, String> {
        match timeout(2 * ANSWER_TIMEOUT, self.open(index)).await {
            Ok(Ok(found)) if found.is_galera && !found.is_writable => {
                Err("it is outside of its Galera cluster, is catching up, or is read-only".to_owned())
            }
            Ok(result) => result.map_err(|error| error.reason()),
            Err(_) => Err("no answer".to_owned()),
        }
    }

    /// PostgreSQL: a standby may be promoted although the primary still answers. Galera: on different members, the
    /// transactions of the nodes would not wait for each other, and fail at the commit. So the first one that works is used.
    fn is_better(&self, found: &Candidate) -> bool {
        let choice = self.choice.lock();
        found.timeline > choice.timeline || found.is_galera && Some(found.index) < choice.index
    }
}

/// Whether PostgreSQL says that it does not wait for a standby.
async fn is_asynchronous(db: &Db) -> bool {
    const ASK: &str = "SELECT 1 WHERE current_setting('synchronous_standby_names') = '' \
                       OR current_setting('synchronous_commit') IN ('off', 'local')";
    db.kind() == DatabaseKind::Postgres
        && matches!(timeout(ANSWER_TIMEOUT, db.row(ASK, args![])).await, Ok(Ok(Some(_))))
}
