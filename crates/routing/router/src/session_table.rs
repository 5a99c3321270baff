//! A combined view of the sessions on this node and on its peers.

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
    Account, ClientInfo, Inbox, RoutingState, Session, SessionDirectory,
    peers::{ClusterState, Entries, SessionEntry, frame::MAX_HOPS},
};

/// The cluster-wide session table. Publishes local sessions to peers and resolves resource conflicts.
#[derive(Debug)]
pub struct SessionTable {
    pub(crate) directory: Arc<SessionDirectory>,
    pub(crate) cluster_state: Arc<ClusterState>,
    /// The next *generation* to assign. A generation is a session's unique ID on this node.
    generations: AtomicU64,
    /// Maximum number of stanzas queued per session.
    inbox_stanzas: usize,
}

impl SessionTable {
    pub(crate) fn new(
        directory: &Arc<SessionDirectory>,
        cluster_state: &Arc<ClusterState>,
        inbox_stanzas: usize,
    ) -> Self {
        Self {
            directory: directory.clone(),
            cluster_state: cluster_state.clone(),
            generations: AtomicU64::new(1),
            inbox_stanzas,
        }
    }

    /// Returns the number of remote session lookups since startup, as `(hits, misses)`.
    #[must_use]
    pub fn remote_lookups(&self) -> (u64, u64) {
        self.cluster_state.remote_sessions.lookups()
    }

    /// Returns whether this full JID is bound on any node.
    #[must_use]
    pub fn is_bound(&self, full_jid: &Jid) -> bool {
        self.directory.find(full_jid).is_some() || self.cluster_state.remote_sessions.find(full_jid).is_some()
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

    /// Returns whether this bare JID belongs to a guest on any node.
    pub(crate) fn is_guest(&self, bare: &str) -> bool {
        let local = self.directory.sessions(bare);
        let is_remote_guest = || {
            self.cluster_state
                .remote_sessions
                .sessions(bare)
                .first()
                .is_some_and(|entry| entry.account == 0)
        };
        local
            .first()
            .map_or_else(is_remote_guest, |session| session.account.is_anonymous)
    }

    /// Returns whether `session` is its account's only session on any node.
    pub(crate) fn is_only_session(&self, session: &Session) -> bool {
        self.directory.sessions(session.account.jid.bare_str()).len() == 1
            && self
                .cluster_state
                .remote_sessions
                .sessions(session.jid.bare_str())
                .is_empty()
    }

    /// Returns whether an account has a session on any node.
    #[must_use]
    pub fn has_sessions(&self, account: &Jid) -> bool {
        self.directory.contains(account.bare_str())
            || !self
                .cluster_state
                .remote_sessions
                .sessions(account.bare_str())
                .is_empty()
    }

    /// Returns a host's distinct online accounts, excluding guests.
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

    /// Returns the account's bound resources across all nodes. Remote entries may be slightly stale.
    #[must_use]
    pub fn resources(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        let local = self.directory.sessions(account.bare_str());
        let mut resources: Vec<_> = local.iter().map(|session| Arc::new(session.entry())).collect();

        // A session can be listed as both local and remote while it moves between nodes.
        let remote = self.remote_entries(account).into_iter();
        resources.extend(remote.filter(|entry| local.iter().all(|session| session.jid != entry.jid)));
        resources
    }

    /// Returns the account's sessions on peers.
    #[must_use]
    pub fn remote_sessions(&self, account: &Jid) -> Vec<Arc<SessionEntry>> {
        self.cluster_state
            .remote_sessions
            .sessions(account.bare_str())
            .into_vec()
    }

    /// Returns all of a host's sessions on peers, excluding guests.
    #[must_use]
    pub fn remote_sessions_at(&self, host: &str) -> Vec<Arc<SessionEntry>> {
        let accounts = self.cluster_state.remote_sessions.accounts_at(host);
        accounts
            .iter()
            .flat_map(|account| self.remote_sessions(account))
            .collect()
    }

    /// Returns the cluster-wide session count for each host that has sessions.
    #[must_use]
    pub fn sessions_by_host(&self) -> BTreeMap<String, u64> {
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        let mut add = |host: &str, sessions: usize| match counts.get_mut(host) {
            Some(count) => *count += sessions as u64,
            None => _ = counts.insert(host.to_owned(), sessions as u64),
        };
        self.directory.for_each_account(&mut add);
        self.cluster_state.remote_sessions.for_each_account(&mut add);
        counts
    }

    /// Closes every local session, for example at shutdown.
    pub fn close_all(&self, reason: &StreamError) {
        for session in self.directory.all() {
            session.close(reason.clone());
        }
    }

    /// Removes and returns the remote sessions that ended without this node being notified. Call this after rejoining
    /// the cluster, and pass the result to [`Router::on_sessions_lost`](crate::Router::on_sessions_lost).
    #[must_use]
    pub fn take_ended_remote_sessions(&self, has_ended: impl Fn(&SessionEntry) -> bool) -> Vec<Arc<SessionEntry>> {
        let remote_sessions = &self.cluster_state.remote_sessions;
        // A snapshot that still lists a session on this node predates its move.
        remote_sessions
            .take(|entry| has_ended(entry) && remote_sessions.moved_from(entry).is_none_or(|old| has_ended(&old)))
    }

    /// Publishes any change to the session since `entry` was created, including its end.
    pub(crate) async fn sync_published(&self, session: &Arc<Session>, entry: &SessionEntry) {
        let current = self.directory.find(&session.jid);
        if current.is_none_or(|found| found.generation != session.generation) {
            // The session ended before it was published, so its entry was not withdrawn.
            let peers = self.cluster_state.peers();
            peers.withdraw(session.jid.clone(), session.generation).await;
        } else if session.entry() != *entry {
            session.publish_change();
        }
    }

    /// Like [`Self::remote_sessions`], but does not allocate for a single session.
    #[must_use]
    pub fn remote_entries(&self, account: &Jid) -> SmallVec<Arc<SessionEntry>, 1> {
        self.cluster_state.remote_sessions.sessions(account.bare_str())
    }

    /// Returns the remote session bound to a full JID.
    #[must_use]
    pub fn find_remote(&self, full_jid: &Jid) -> Option<Arc<SessionEntry>> {
        self.cluster_state.remote_sessions.find(full_jid)
    }

    /// Returns the account's sessions on peers, or nothing if the stanza has reached its hop limit.
    pub(crate) fn reachable_sessions(&self, flow: &RoutingState<'_>, bare: &str) -> Entries {
        if flow.hops < MAX_HOPS {
            self.cluster_state.remote_sessions.sessions(bare)
        } else {
            Entries::new()
        }
    }
}
