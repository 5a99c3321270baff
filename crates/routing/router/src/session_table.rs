//! The session table: which sessions exist, on this node and on the others.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use protocol::{Jid, StreamError};
use smallvec::SmallVec;

use crate::{
    Account, ClientInfo, Directory, Flow, Inbox, Session,
    peers::{ClusterState, Entries, SessionEntry, frame::HOPS_MAX},
};

/// The sessions of all nodes. It publishes local sessions to the cluster and resolves resource conflicts.
#[derive(Debug)]
pub struct SessionTable {
    pub(crate) directory: Arc<Directory>,
    pub(crate) cluster_state: Arc<ClusterState>,
    generations: AtomicU64,
    inbox_stanzas: usize,
}

impl SessionTable {
    pub(crate) fn new(directory: &Arc<Directory>, cluster_state: &Arc<ClusterState>, inbox_stanzas: usize) -> Self {
        Self {
            directory: directory.clone(),
            cluster_state: cluster_state.clone(),
            generations: AtomicU64::new(1),
            inbox_stanzas,
        }
    }

    /// Lookups of sessions on other nodes since the start: how many found one, and how many did not.
    #[must_use]
    pub fn remote_lookups(&self) -> (u64, u64) {
        self.cluster_state.remote_sessions.lookups()
    }

    /// Whether a session has this full JID, on any node.
    #[must_use]
    pub fn is_bound(&self, full: &Jid) -> bool {
        self.directory.find(full).is_some() || self.cluster_state.remote_sessions.find(full).is_some()
    }

    pub(crate) fn next_generation(&self) -> u64 {
        self.generations.fetch_add(1, Ordering::Relaxed)
    }

    /// Creates a session with an empty inbox. It is not in the table until it is bound.
    pub fn new_session(&self, jid: Jid, account: &Arc<Account>, client: ClientInfo) -> Arc<Session> {
        let inbox = Inbox::new(self.inbox_stanzas);
        Session::new(
            self.next_generation(),
            jid,
            account.clone(),
            client,
            inbox,
            self.cluster_state.clone(),
        )
    }

    /// Whether a guest on any node has this bare JID.
    pub(crate) fn is_guest(&self, bare: &str) -> bool {
        let local = self.directory.sessions(bare);
        let is_remote_guest = || {
            self.cluster_state
                .remote_sessions
                .of(bare)
                .first()
                .is_some_and(|entry| entry.account == 0)
        };
        local
            .first()
            .map_or_else(is_remote_guest, |session| session.account.is_anonymous)
    }

    /// Whether its account has no other session on any node.
    pub(crate) fn is_only_session(&self, session: &Session) -> bool {
        self.directory.sessions(session.account.jid.bare_str()).len() == 1
            && self.cluster_state.remote_sessions.of(session.jid.bare_str()).is_empty()
    }

    /// Whether an account has a session, on any node.
    #[must_use]
    pub fn has_sessions(&self, account: &Jid) -> bool {
        self.directory.has(account.bare_str()) || !self.cluster_state.remote_sessions.of(account.bare_str()).is_empty()
    }

    /// Accounts of a host that have sessions, without duplicates and guests.
    pub(crate) fn accounts_at(&self, domain: &str) -> Vec<Jid> {
        let local = self.directory.all().into_iter();
        let mut accounts: Vec<Jid> = local
            .filter(|session| session.account.jid.domain() == domain && !session.account.is_anonymous)
            .map(|session| session.account.jid.clone())
            .collect();
        accounts.extend(self.cluster_state.remote_sessions.accounts_at(domain));
        accounts.sort_unstable();
        accounts.dedup();
        accounts
    }

    /// All bound resources of the account, on any node. Entries of other nodes may lag behind their sessions.
    #[must_use]
    pub fn resources(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        let local = self.directory.sessions(account.bare_str());
        let mut resources: Vec<_> = local.iter().map(|session| Arc::new(session.entry())).collect();

        // A session is in both tables while it moves between nodes.
        let remote = self.remote_entries(account).into_iter();
        resources.extend(remote.filter(|entry| local.iter().all(|session| session.jid != entry.jid)));
        resources
    }

    /// Sessions of the account on other nodes.
    #[must_use]
    pub fn remote_sessions(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        self.cluster_state.remote_sessions.of(account.bare_str()).into_vec()
    }

    /// Sessions of all accounts of a host on other nodes.
    #[must_use]
    pub fn remote_sessions_at(&self, host: &str) -> Vec<Arc<SessionEntry>> {
        let accounts = self.cluster_state.remote_sessions.accounts_at(host);
        accounts
            .iter()
            .flat_map(|account| self.remote_sessions(account))
            .collect()
    }

    /// Number of client sessions at each host that has any, on all nodes.
    #[must_use]
    pub fn sessions_by_host(&self) -> BTreeMap<String, u64> {
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        let mut add = |host: &str, sessions: usize| match counts.get_mut(host) {
            Some(count) => *count += sessions as u64,
            None => _ = counts.insert(host.to_owned(), sessions as u64),
        };
        self.directory.each_account(&mut add);
        self.cluster_state.remote_sessions.each_account(&mut add);
        counts
    }

    /// Closes every session, because the server stops.
    pub fn close_all(&self, reason: &StreamError) {
        for session in self.directory.all() {
            session.close(reason.clone());
        }
    }

    /// Removes and returns sessions of other nodes that ended without notice to this node. Used after this node has
    /// joined another group of the cluster. Pass the result to
    /// [`Router::on_sessions_lost`](crate::Router::on_sessions_lost).
    #[must_use]
    pub fn take_sessions(&self, has_ended: impl Fn(&SessionEntry) -> bool) -> Vec<Arc<SessionEntry>> {
        self.cluster_state.remote_sessions.take(has_ended)
    }

    /// Publishes changes that the session has had since `entry` was created, its end included.
    pub(crate) async fn sync_published(&self, session: &Arc<Session>, entry: &SessionEntry) {
        let there = self.directory.find(&session.jid);
        if there.is_none_or(|found| found.generation != session.generation) {
            // The session ended before it was published, so its entry was not withdrawn.
            let peers = self.cluster_state.peers();
            peers.withdraw(session.jid.clone(), session.generation).await;
        } else if session.entry() != *entry {
            self.cluster_state.peers().update(session.entry());
        }
    }

    /// Like [`Self::remote_sessions`], but does not allocate for a single session.
    #[must_use]
    pub fn remote_entries(&self, account: &Jid) -> SmallVec<[Arc<SessionEntry>; 1]> {
        self.cluster_state.remote_sessions.of(account.bare_str())
    }

    /// The session with this full JID on another node.
    #[must_use]
    pub fn find_remote(&self, full: &Jid) -> Option<Arc<SessionEntry>> {
        self.cluster_state.remote_sessions.find(full)
    }

    /// The account's sessions on other nodes. Empty if the stanza was sent to too many nodes without success.
    pub(crate) fn reachable_sessions(&self, flow: &Flow<'_>, bare: &str) -> Entries {
        if flow.hops < HOPS_MAX {
            self.cluster_state.remote_sessions.of(bare)
        } else {
            Entries::new()
        }
    }
}
