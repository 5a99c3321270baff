//! Removal of what blocked senders have left. Whatever delivers a waiting stanza asks the block list, too. So a removal
//! that is late, or interrupted, lets nothing through.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use protocol::{Jid, PresenceType, Stanza};
use router::{Account, Accounts, Blocklist as _, Router, Session, removed_from_room};
use storage::{Removal, Storage, StorageError};

use super::{Rules, changes::Removing};
use crate::ServerBlocklist;

/// Numbers of things that a block has removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Removed {
    /// Undelivered messages. They are gone from the archives, too.
    pub messages: u64,
    /// Held messages of strangers.
    pub held: u64,
    /// Unanswered contact requests.
    pub requests: u64,
    /// Subscriptions to publish-subscribe nodes.
    pub subscriptions: u64,
    /// Occupants of rooms.
    pub occupants: u64,
    /// Contacts and rooms that were declared unavailable, once for each session.
    pub presences: u64,
}

impl ServerBlocklist {
    /// Removes the stored messages, contact requests and subscriptions of all blocked JIDs, for all accounts. Adds their
    /// numbers to `removed`. Returns false if `limit` was over before the end.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn remove_blocked(&self, removed: &mut Removed, limit: Duration) -> Result<bool, StorageError> {
        let is_blocked = |sender: &str| sender.parse().is_ok_and(|sender| self.blocks(&sender));
        let roster_changed = |account: &str| self.accounts.reload_profile(account);
        removed
            .sweep(&self.storage, removal(&is_blocked, &roster_changed), limit)
            .await
    }

    /// Like [`Self::remove_blocked`], for the bare JID of a local account that is locked or deleted. If `limit` is over
    /// before the end, this node continues in the background until it stops.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn remove_sent_by(
        &self,
        sender: &Jid,
        removed: &mut Removed,
        limit: Duration,
    ) -> Result<bool, StorageError> {
        self.announce_removal(self.cluster_state.peers().nodes());
        let is_finished = removed
            .sweep_sender(&self.storage, Some(self.accounts.as_ref()), sender, limit)
            .await?;
        if !is_finished {
            let storage = self.storage.clone();
            let accounts = self.accounts.clone();
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut rest = Removed::default();
                let sweep = rest.sweep_sender(&storage, Some(accounts.as_ref()), &sender, Duration::MAX);
                if let Err(error) = sweep.await {
                    tracing::warn!(target: "router", %error, %sender, "could not remove all that an account has sent");
                }
            });
        }
        Ok(is_finished)
    }

    /// Returns whether the block list has changed since the last call, so that [`Self::remove_blocked`] may find
    /// something. The list that a server reads at its start counts as a change.
    #[must_use]
    pub fn take_blocklist_change(&self) -> bool {
        self.needs_clean_up.swap(false, Ordering::AcqRel)
    }

    /// Notes that the messages that are stored so far may be removed.
    pub(super) fn note_block(&self) {
        let now = self.storage.log().next_id().timestamp();
        let mut blocked_at = self.blocked_at.lock();
        *blocked_at = now.max(*blocked_at);
    }

    /// Removes the occupants and the presence of JIDs that the rules `before` did not block, on this node.
    pub(super) async fn remove_live(&self, router: &Arc<Router>, before: &Rules) -> Removed {
        let (cx, mut removed) = (router.context(), Removed::default());
        for feature in router.features().iter() {
            removed.occupants += feature.blocklist_grown(&cx).await;
        }
        let is_new = |jid: &Jid| self.blocks(jid) && !before.blocks(jid.bare_str());
        for session in self.directory.all() {
            for presence in unavailable_for(&session, is_new) {
                self.forwarder
                    .send_to_session(&session, presence.to(session.jid.clone()));
                removed.presences += 1;
            }
            // There may be many sessions, each with a long roster.
            tokio::task::consume_budget().await;
        }
        removed
    }

    /// Removes the undelivered messages, held messages and contact requests that wait for an account and come from
    /// senders that it has blocked.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn remove_waiting(
        &self,
        account: &Account,
        is_blocked: &(dyn Fn(&Jid) -> bool + Sync),
    ) -> Result<Removed, StorageError> {
        let is_blocked = |sender: &str| sender.parse().is_ok_and(|sender| is_blocked(&sender));
        let roster_changed = |account: &str| self.accounts.reload_profile(account);
        let (mut removal, mut removed) = (removal(&is_blocked, &roster_changed), Removed::default());
        self.announce_removal(self.cluster_state.nodes_of(&account.jid));
        self.storage.waiting().remove_for(account.id, &mut removal).await?;
        removed.add(&removal);
        Ok(removed)
    }

    /// Tells this node, and these others, that stored messages are about to be removed.
    fn announce_removal(&self, nodes: impl IntoIterator<Item = u64>) {
        self.note_block();
        for node in nodes {
            // A node that misses this closes a slow session, whose client then logs in again.
            let _ = self.forwarder.send_to_service(node, &Removing);
        }
    }
}

impl Removed {
    /// Removes what one bare JID has left for all accounts, and adds the numbers. `accounts` are those of the running
    /// server, if there is one. Returns false if `limit` was over before the end.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn sweep_sender(
        &mut self,
        storage: &Storage,
        accounts: Option<&Accounts>,
        sender: &Jid,
        limit: Duration,
    ) -> Result<bool, StorageError> {
        let is_sender = |peer: &str| peer.split('/').next() == Some(sender.as_str());
        let roster_changed = |account: &str| accounts.iter().for_each(|accounts| accounts.reload_profile(account));
        self.sweep(storage, removal(&is_sender, &roster_changed), limit).await
    }

    async fn sweep(
        &mut self,
        storage: &Storage,
        mut removal: Removal<'_>,
        limit: Duration,
    ) -> Result<bool, StorageError> {
        let outcome = tokio::time::timeout(limit, storage.waiting().remove_for_all(&mut removal)).await;
        self.add(&removal);
        outcome.map_or(Ok(false), |outcome| outcome.map(|()| true))
    }

    fn add(&mut self, removal: &Removal<'_>) {
        self.messages += removal.messages;
        self.held += removal.held;
        self.requests += removal.requests;
        self.subscriptions += removal.subscriptions;
    }
}

fn removal<'a>(
    is_blocked: &'a (dyn Fn(&str) -> bool + Sync),
    roster_changed: &'a (dyn Fn(&str) + Sync),
) -> Removal<'a> {
    Removal {
        is_blocked,
        roster_changed,
        messages: 0,
        held: 0,
        requests: 0,
        subscriptions: 0,
    }
}

/// Unavailable presence in the name of a session's blocked contacts and rooms. The server does not remember which
/// resources of a contact are online, so it comes from the bare JID.
fn unavailable_for(session: &Session, is_blocked: impl Fn(&Jid) -> bool) -> Vec<Stanza> {
    let Some(profile) = session.account.loaded() else {
        return Vec::new();
    };
    let unavailable = |from: Jid| Stanza::presence(PresenceType::Unavailable).from(from);
    let contacts = profile.contacts();
    let seen = contacts.iter().map(|(jid, _)| jid);
    let seen = seen.filter(|jid| session.priority().is_some() && contacts.sees(jid.as_str()) && is_blocked(jid));
    let mut presences: Vec<Stanza> = seen.cloned().map(unavailable).collect();
    for to in session
        .directed()
        .into_iter()
        .filter(|to| !to.is_bare() && is_blocked(to))
    {
        session.remove_directed(&to);
        presences.push(removed_from_room(to));
    }
    presences
}
