//! Keeps an origin's messages in the order in which it received them, across a handover (RFC 6120 §10.1).
//!
//! A former sequencer still commits the rows that it has queued. If it fails instead, their origins submit them again,
//! and they get new stanza IDs. Such a *straggler* would then follow whatever its sender has had stored since.
//!
//! **Invariant:** an origin sends nothing to an account's sequencer while it has a straggler for that account, unless the
//! barrier is *waived*. That happens if the sequencer cannot commit either, because chat continues during a database
//! outage, after [`MAX_WAIT`], and when the origin stops.

use std::{sync::Arc, time::Duration};

use protocol::Jid;
use storage::AccountId;
use tokio::time::{Instant, sleep, timeout};

use super::state::{LOCAL, Lane, State};
use crate::{Router, database_timeout::is_outage};

/// Maximum time to wait for a peer's commit. A node that alone has lost the database leaves the cluster well before then.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The state of the barrier in front of one account's unsent submissions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Barrier {
    #[default]
    Idle,
    /// They have been waiting for stragglers since this time.
    Waiting(Instant),
    /// They may overtake stragglers. Submissions that are made after they have left need a new waiver.
    Waived,
}

impl State {
    /// Returns whether the account has unsent submissions that may go to `node`, which is [`LOCAL`] for this one. If they
    /// must wait, the account is advanced again as soon as they need not.
    pub(super) fn may_send(&mut self, router: &Arc<Router>, account: &Jid, node: u64) -> bool {
        let Some(lane) = self.lanes.get_mut(account) else {
            return false;
        };
        let Some(owner) = lane.outbox.next_owner() else {
            lane.barrier = Barrier::Idle;
            return false;
        };
        match lane.barrier {
            Barrier::Waived => return true,
            // This node's own rows are on their way from the write queue back to the outbox.
            _ if self.is_rejoining && !self.is_departing => return false,
            Barrier::Waiting(_) if *self.is_writer_fenced.borrow() || !router.is_active() => return false,
            Barrier::Waiting(_) | Barrier::Idle => {}
        }

        // Rows that this node stored on the fast path are not in the outbox.
        let has_own_rows = || node != LOCAL && router.storage.log().has_queued(owner.into());
        if !lane.outbox.has_stragglers(node) && !has_own_rows() {
            lane.barrier = Barrier::Idle;
            return true;
        }

        if lane.barrier == Barrier::Idle {
            let since = Instant::now();
            lane.barrier = Barrier::Waiting(since);
            spawn_watcher(router.clone(), account.clone(), owner, since);
        }
        false
    }

    /// Sends the submissions that are waiting at a barrier, because a stopping node would otherwise lose them.
    pub(super) fn waive_barriers(&mut self, router: &Arc<Router>) {
        for lane in self.lanes.values_mut().filter(|lane| lane.outbox.has_unsent()) {
            lane.barrier = Barrier::Waived;
        }
        self.advance_all(router);
    }
}

/// Ends the wait that began at `since` in the cases that no frame announces: a local commit, or a waiver.
fn spawn_watcher(router: Arc<Router>, account: Jid, owner: AccountId, since: Instant) {
    // Only the first attempt counts as pending work, because a drain must not wait for the database.
    let work = router.cluster_state.begin_work();
    tokio::spawn(async move {
        // An ordinary handover is over after one commit, and needs no probe.
        if is_outage(&router.storage) {
            drop(work);
        } else {
            let _ = timeout(POLL_INTERVAL, router.storage.log().flush_owner(owner.into())).await;
            retry(&router, &account, since, false);
            drop(work);
            sleep(POLL_INTERVAL).await;
        }

        while retry(&router, &account, since, false) {
            if since.elapsed() >= MAX_WAIT || is_sequencer_affected(&router, &account).await {
                retry(&router, &account, since, true);
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    });
}

/// Tries to send the submissions that have been waiting since `since`, and returns whether they still are.
fn retry(router: &Arc<Router>, account: &Jid, since: Instant, is_waived: bool) -> bool {
    let is_waiting = |lane: &Lane| lane.barrier == Barrier::Waiting(since);
    let mut state = router.sequencer.state.lock();
    let Some(lane) = state.lanes.get_mut(account).filter(|lane| is_waiting(lane)) else {
        return false;
    };
    if is_waived {
        lane.barrier = Barrier::Waived;
    }
    state.advance(router, account);
    state.lanes.get(account).is_some_and(is_waiting)
}

/// Returns whether an outage affects the node that would store the account's next message.
async fn is_sequencer_affected(router: &Router, account: &Jid) -> bool {
    let sequencer = {
        let locks = &router.sequencer.state.lock().locks;
        match locks.holder(account) {
            Some(holder) => holder.node,
            None if locks.is_free(account) => locks.me(),
            None => return false,
        }
    };
    router.forwarder.is_affected_by_outage(sequencer).await
}
