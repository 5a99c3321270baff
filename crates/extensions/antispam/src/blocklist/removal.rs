//! Cleanup of data left behind by blocked senders.
//!
//! Every path that delivers a pending stanza also checks the blocklist, so a late or interrupted cleanup never lets one
//! through.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use protocol::{Jid, PresenceType, Stanza};
use router::{Account, Accounts, Blocklist as _, Router, Session, room_removal_presence};
use storage::{PurgeContext, Storage, StorageError};

use super::{Rules, changes::RemovalNotice};
use crate::ServerBlocklist;

/// Counts of the data that was removed when a sender was blocked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemovalCounts {
    /// Undelivered messages, which are also deleted from the archives.
    pub messages: u64,
    /// Messages that were being held for the recipient's review.
    pub held: u64,
    /// Pending contact requests.
    pub requests: u64,
    /// PubSub subscriptions.
    pub subscriptions: u64,
    /// Room occupants.
    pub occupants: u64,
    /// Contacts and rooms marked unavailable, counted once per session.
    pub presences: u64,
}

impl ServerBlocklist {
    /// Removes stored messages, contact requests and subscriptions from blocked JIDs across all accounts, adding the
    /// counts to `removed`. Returns `false` if it did not finish within `time_limit`.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn remove_blocked(
        &self,
        removed: &mut RemovalCounts,
        time_limit: Duration,
    ) -> Result<bool, StorageError> {
        let is_blocked = |sender: &str| sender.parse().is_ok_and(|sender| self.blocks(&sender));
        let roster_changed = |account: &str| self.accounts.reload_profile(account);
        removed
            .sweep(&self.storage, purge_context(&is_blocked, &roster_changed), time_limit)
            .await
    }

    /// Like [`Self::remove_blocked`], but for the bare JID of a locked or deleted local account. If `time_limit` elapses
    /// first, the cleanup continues in the background for as long as this node is running.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn remove_sent_by(
        &self,
        sender: &Jid,
        removed: &mut RemovalCounts,
        time_limit: Duration,
    ) -> Result<bool, StorageError> {
        self.announce_removal(self.cluster_state.peers().nodes());
        let is_finished = removed
            .sweep_sender(&self.storage, Some(self.accounts.as_ref()), sender, time_limit)
            .await?;
        if !is_finished {
            let storage = self.storage.clone();
            let accounts = self.accounts.clone();
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut rest = RemovalCounts::default();
                let sweep = rest.sweep_sender(&storage, Some(accounts.as_ref()), &sender, Duration::MAX);
                if let Err(error) = sweep.await {
                    tracing::warn!(target: "router", %error, %sender, "failed to remove pending stanzas sent by account");
                }
            });
        }
        Ok(is_finished)
    }

    /// Returns whether the blocklist has changed since the last call, in which case [`Self::remove_blocked`] may have
    /// work to do. The initial load at startup counts as a change.
    #[must_use]
    pub fn take_blocklist_change(&self) -> bool {
        self.needs_cleanup.swap(false, Ordering::AcqRel)
    }

    /// Records that a sender was just blocked, which means that any message stored up to now may get deleted.
    pub(super) fn record_block(&self) {
        let now = self.storage.log().next_id().timestamp();
        let mut blocked_at = self.last_blocked_at.lock();
        *blocked_at = now.max(*blocked_at);
    }

    /// Updates this node's in-memory state for JIDs that are blocked now but were not under the `before` rules: removes
    /// them from rooms, and reports them as unavailable to local sessions.
    pub(super) async fn evict_newly_blocked(&self, router: &Arc<Router>, before: &Rules) -> RemovalCounts {
        let cx = router.context();
        let mut removed = RemovalCounts::default();
        for feature in router.features().iter() {
            removed.occupants += feature.blocklist_grown(&cx).await;
        }
        let is_newly_blocked = |jid: &Jid| self.blocks(jid) && !before.blocks(jid.bare_str());
        for session in self.directory.all() {
            for presence in unavailable_presences(&session, is_newly_blocked) {
                self.forwarder
                    .send_to_session(&session, presence.to(session.jid.clone()));
                removed.presences += 1;
            }
            // Yield periodically, since there may be many sessions with large rosters.
            tokio::task::consume_budget().await;
        }
        removed
    }

    /// Removes an account's undelivered messages, held messages and contact requests from senders it has blocked.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn remove_pending(
        &self,
        account: &Account,
        is_blocked: &(dyn Fn(&Jid) -> bool + Sync),
    ) -> Result<RemovalCounts, StorageError> {
        let is_blocked = |sender: &str| sender.parse().is_ok_and(|sender| is_blocked(&sender));
        let roster_changed = |account: &str| self.accounts.reload_profile(account);
        let mut purge = purge_context(&is_blocked, &roster_changed);
        let mut removed = RemovalCounts::default();
        self.announce_removal(self.cluster_state.nodes_with_sessions(&account.jid));
        self.storage
            .pending_deliveries()
            .remove_for_account(account.id, &mut purge)
            .await?;
        removed.add(&purge);
        Ok(removed)
    }

    /// Notifies this node and `nodes` that stored messages are about to be deleted.
    ///
    /// A session that has fallen behind reads its backlog from the message log, and is normally closed if a message is
    /// missing there. After this notice, it skips the missing message instead.
    fn announce_removal(&self, nodes: impl IntoIterator<Item = u64>) {
        self.record_block();
        for node in nodes {
            // Best effort. At worst, a node that misses the notice closes such a session, and the client reconnects.
            let _ = self.forwarder.send_to_service(node, &RemovalNotice);
        }
    }
}

impl RemovalCounts {
    /// Removes everything the bare JID `sender` has left pending for any account, adding the counts to `self`. Returns
    /// `false` if it did not finish within `time_limit`.
    ///
    /// `accounts` is `None` when no server is running.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn sweep_sender(
        &mut self,
        storage: &Storage,
        accounts: Option<&Accounts>,
        sender: &Jid,
        time_limit: Duration,
    ) -> Result<bool, StorageError> {
        let is_sender = |peer: &str| peer.split('/').next() == Some(sender.as_str());
        let roster_changed = |account: &str| accounts.iter().for_each(|accounts| accounts.reload_profile(account));
        self.sweep(storage, purge_context(&is_sender, &roster_changed), time_limit)
            .await
    }

    async fn sweep(
        &mut self,
        storage: &Storage,
        mut purge: PurgeContext<'_>,
        time_limit: Duration,
    ) -> Result<bool, StorageError> {
        let outcome = tokio::time::timeout(time_limit, storage.pending_deliveries().remove_for_all(&mut purge)).await;
        self.add(&purge);
        outcome.map_or(Ok(false), |outcome| outcome.map(|()| true))
    }

    fn add(&mut self, purge: &PurgeContext<'_>) {
        self.messages += purge.messages;
        self.held += purge.held;
        self.requests += purge.requests;
        self.subscriptions += purge.subscriptions;
    }
}

fn purge_context<'a>(
    is_blocked: &'a (dyn Fn(&str) -> bool + Sync),
    roster_changed: &'a (dyn Fn(&str) + Sync),
) -> PurgeContext<'a> {
    PurgeContext {
        is_blocked,
        roster_changed,
        messages: 0,
        held: 0,
        requests: 0,
        subscriptions: 0,
    }
}

/// Builds unavailable presence on behalf of a session's blocked contacts and rooms.
///
/// The server does not track which of a contact's resources are online, so it sends that presence from the bare JID.
fn unavailable_presences(session: &Session, is_blocked: impl Fn(&Jid) -> bool) -> Vec<Stanza> {
    let Some(profile) = session.account.loaded_profile() else {
        return Vec::new();
    };
    let unavailable = |from: Jid| Stanza::presence(PresenceType::Unavailable).from(from);
    let contacts = profile.contacts();
    let visible_contacts = contacts
        .iter()
        .filter(|contact| session.priority().is_some() && contact.has_subscription_to() && is_blocked(&contact.jid));
    let mut presences: Vec<Stanza> = visible_contacts
        .map(|contact| unavailable(contact.jid.clone()))
        .collect();
    for to in session
        .directed_recipients()
        .into_iter()
        .filter(|to| !to.is_bare() && is_blocked(to))
    {
        session.remove_directed_presence(&to);
        presences.push(room_removal_presence(to));
    }
    presences
}
