//! The session directory: this node's live sessions, keyed by bare JID. Lookups are synchronous and release their lock
//! before returning.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use base::hash::RandomState;
use parking_lot::{Mutex, RwLock};
use protocol::Jid;
use smallvec::SmallVec;

use crate::{Session, Traffic};

/// One account's sessions, oldest first.
pub type Sessions = SmallVec<Arc<Session>, 2>;

/// Number of shards. Sharding keeps logins and deliveries for different accounts from contending for one lock.
const SHARDS: usize = 64;

/// All live sessions on this node.
#[derive(Debug)]
pub struct SessionDirectory {
    shards: Vec<RwLock<HashMap<Jid, Sessions, RandomState>>>,
    hasher: RandomState,
    /// Accumulated traffic of sessions that have ended.
    ended_traffic: Mutex<Traffic>,
    /// Number of sessions, excluding the one that the server's self-test uses.
    count: AtomicUsize,
}

/// The reason a session could not be inserted.
#[derive(Debug)]
pub enum InsertError {
    /// Another session is bound to the same full JID.
    Conflict(Arc<Session>),
    /// The account is at its session limit, counting disconnected sessions.
    TooManySessions,
}

impl Default for SessionDirectory {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            hasher: RandomState::default(),
            ended_traffic: Mutex::default(),
            count: AtomicUsize::default(),
        }
    }
}

impl SessionDirectory {
    fn shard(&self, bare_jid: &str) -> &RwLock<HashMap<Jid, Sessions, RandomState>> {
        use std::hash::BuildHasher;
        let hash = self.hasher.hash_one(bare_jid);
        &self.shards[usize::try_from(hash % SHARDS as u64).expect("index is less than SHARDS")]
    }

    /// Returns the sessions for a bare JID.
    #[must_use]
    pub fn sessions(&self, bare_jid: &str) -> Sessions {
        self.shard(bare_jid).read().get(bare_jid).cloned().unwrap_or_default()
    }

    /// Returns whether a bare JID has any session.
    #[must_use]
    pub fn contains(&self, bare_jid: &str) -> bool {
        self.shard(bare_jid).read().contains_key(bare_jid)
    }

    /// Returns the session bound to a full JID.
    #[must_use]
    pub fn find(&self, full_jid: &Jid) -> Option<Arc<Session>> {
        let shard = self.shard(full_jid.bare_str()).read();
        shard
            .get(full_jid.bare_str())?
            .iter()
            .find(|session| session.jid == *full_jid)
            .cloned()
    }

    /// Adds a session.
    ///
    /// # Errors
    /// Fails if the full JID is in use or the account already has `max` sessions.
    pub fn insert(&self, session: &Arc<Session>, max: usize) -> Result<(), InsertError> {
        let mut shard = self.shard(session.jid.bare_str()).write();
        let others = shard.get(session.jid.bare_str());
        let others = others.map_or_default(SmallVec::as_slice);
        if let Some(other) = others.iter().find(|other| other.jid == session.jid) {
            return Err(InsertError::Conflict(other.clone()));
        }
        if others.len() >= max {
            return Err(InsertError::TooManySessions);
        }
        if let Some(other) = others.first() {
            let period = other.online_period.load(Ordering::Relaxed);
            session.online_period.store(period, Ordering::Relaxed);
        }
        // Create the entry only after the checks, because any account with an entry counts as online.
        let account = session.account.jid.clone();
        shard.entry(account).or_default().push(session.clone());
        self.count
            .fetch_add(usize::from(!session.account.is_self_test), Ordering::Relaxed);
        Ok(())
    }

    /// Removes exactly this session, leaving any successor with the same full JID in place.
    pub fn remove(&self, session: &Session) {
        let bare_jid = session.jid.bare_str();
        let mut shard = self.shard(bare_jid).write();
        if let Some(sessions) = shard.get_mut(bare_jid) {
            let before = sessions.len();
            sessions.retain(|other| other.generation != session.generation);
            if sessions.len() < before {
                *self.ended_traffic.lock() += session.stats.traffic();
                self.count
                    .fetch_sub(usize::from(!session.account.is_self_test), Ordering::Relaxed);
            }
            if sessions.is_empty() {
                shard.remove(bare_jid);
            }
        }
    }

    /// Returns all sessions, in arbitrary order.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Session>> {
        self.shards
            .iter()
            .flat_map(|shard| shard.read().values().flatten().cloned().collect::<Vec<_>>())
            .collect()
    }

    /// Returns the total client traffic since startup. Sessions that start or end during the call may be missed.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        let mut total = *self.ended_traffic.lock();
        for shard in &self.shards {
            for session in shard.read().values().flatten() {
                total += session.stats.traffic();
            }
        }
        total
    }

    /// Calls `visit` with each account's host and session count, excluding the self-test.
    pub(crate) fn for_each_account(&self, visit: &mut dyn FnMut(&str, usize)) {
        for shard in &self.shards {
            for (account, sessions) in shard.read().iter() {
                if sessions.first().is_some_and(|session| !session.account.is_self_test) {
                    visit(account.domain(), sessions.len());
                }
            }
        }
    }

    /// Returns the number of sessions, excluding the self-test.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns whether there are no sessions other than the self-test.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
