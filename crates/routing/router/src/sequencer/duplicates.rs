//! Determines whether a resent or resubmitted message has already been stored.
//!
//! A row moves from some node's write queue to the database, so searching in that order cannot miss it. No new row can
//! appear meanwhile, because the caller has the account's turn.

use std::{collections::HashSet, mem, time::Duration};

use storage::{AccountId, Provenance};
use tokio::time::{Instant, sleep, timeout};

use super::barrier::MAX_WAIT;
use crate::{MessageIdentity, Router, database_timeout::is_outage, peers::frame::FindQueued};

/// Long enough for a silent peer to be declared dead, which fences its queued rows.
const PEER_TIMEOUT: Duration = Duration::from_secs(7);
/// Maximum time for which an unresponsive database holds up the account's messages.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(2);
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A commit that takes longer than this raises the question of an outage.
const PROBE_AFTER: Duration = Duration::from_millis(250);
/// At least this many resends are remembered, and at most twice as many.
const RESEND_CAPACITY: usize = 2000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    /// No duplicate was found. If the database was unavailable, the log writer may still find one.
    New,
    /// A duplicate is waiting for its commit, which may yet fail.
    Queued,
    Committed,
}

/// Returns one result per message. Except during a database outage, this waits for queued duplicates to commit or fail.
pub(super) async fn look_up(router: &Router, account: AccountId, messages: Vec<Provenance>) -> Vec<Lookup> {
    router.sequencer.wait_for_dissolution().await;

    // If a queued original fails, its resend is stored instead, and must still precede the sender's later messages.
    let request = FindQueued { account, messages };
    let started_at = Instant::now();
    let mut results = search_queues(router, &request).await;
    while results.contains(&Lookup::Queued) && should_wait(router, started_at.elapsed()).await {
        sleep(COMMIT_POLL_INTERVAL).await;
        results = search_queues(router, &request).await;
    }

    let log = router.storage.log();
    if !log.is_stalled()
        && results.contains(&Lookup::New)
        && let Ok(Ok(rows)) = timeout(DATABASE_TIMEOUT, log.find_duplicates(account.into(), &request.messages)).await
    {
        mark(&mut results, rows.iter().map(Option::is_some), Lookup::Committed);
    }
    results
}

async fn should_wait(router: &Router, waited: Duration) -> bool {
    if waited >= MAX_WAIT || !router.is_active() || is_outage(&router.storage) {
        return false;
    }
    let me = router.cluster_state.me();
    waited < PROBE_AFTER || !router.forwarder.is_affected_by_outage(me).await
}

async fn search_queues(router: &Router, request: &FindQueued) -> Vec<Lookup> {
    let peers = router.cluster_state.peers();
    let responses = peers.call(peers.nodes(), request, PEER_TIMEOUT).await;
    let responses = responses.into_iter().filter_map(|(_, response)| response.ok());

    let mut results = vec![Lookup::New; request.messages.len()];
    for response in responses.chain([request.answer(router.storage.log())]) {
        mark(&mut results, response, Lookup::Queued);
    }
    results
}

fn mark(results: &mut [Lookup], hits: impl IntoIterator<Item = bool>, lookup: Lookup) {
    for (result, is_hit) in results.iter_mut().zip(hits) {
        if is_hit {
            *result = lookup;
        }
    }
}

impl FindQueued {
    pub(crate) fn answer(&self, log: &storage::Log) -> Vec<bool> {
        let is_queued = |message| log.find_queued(self.account.into(), message).is_some();
        self.messages.iter().map(is_queued).collect()
    }
}

/// Fingerprints of the possible resends that had no original yet, since that may still arrive over a slower link.
#[derive(Default)]
pub(super) struct RecentResends {
    recent: HashSet<u64>,
    older: HashSet<u64>,
}

impl RecentResends {
    pub(super) fn record(&mut self, message: &Provenance) {
        if !message.may_be_resend {
            return;
        }
        if self.recent.len() >= RESEND_CAPACITY {
            self.older = mem::take(&mut self.recent);
        }
        self.recent.insert(message.fingerprint);
    }

    pub(super) fn needs_lookup(&self, message: &MessageIdentity) -> bool {
        let fingerprint = &message.provenance.fingerprint;
        message.needs_lookup || self.recent.contains(fingerprint) || self.older.contains(fingerprint)
    }
}
