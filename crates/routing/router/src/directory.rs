//! The session directory: live sessions by bare JID. Lookups never await, and hold no lock afterwards.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use foldhash::fast::RandomState;
use parking_lot::{Mutex, RwLock};
use protocol::Jid;
use smallvec::SmallVec;

use crate::{Session, Traffic};

/// Sessions of one account, oldest first.
pub type Sessions = SmallVec<[Arc<Session>; 2]>;

/// Shards, so that logins and deliveries of different accounts do not block each other.
const SHARDS: usize = 64;

/// Every live session of this server.
#[derive(Debug)]
pub struct Directory {
    shards: Vec<RwLock<HashMap<Jid, Sessions, RandomState>>>,
    hasher: RandomState,
    /// Traffic of ended sessions.
    ended: Mutex<Traffic>,
    /// Number of sessions, without those of the self-test.
    count: AtomicUsize,
}

/// Reason why a session was not added.
#[derive(Debug)]
pub enum InsertError {
    /// Another session has the full JID.
    Conflict(Arc<Session>),
    /// The account has the maximum number of sessions, with or without a connection.
    TooMany,
}

impl Default for Directory {
    fn default() -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            hasher: RandomState::default(),
            ended: Mutex::default(),
            count: AtomicUsize::default(),
        }
    }
}

impl Directory {
    fn shard(&self, bare: &str) -> &RwLock<HashMap<Jid, Sessions, RandomState>> {
        use std::hash::BuildHasher;
        let hash = self.hasher.hash_one(bare);
        &self.shards[usize::try_from(hash % SHARDS as u64).expect("below SHARDS")]
    }

    /// Sessions of the account with this bare JID.
    #[must_use]
    pub fn sessions(&self, bare: &str) -> Sessions {
        self.shard(bare).read().get(bare).cloned().unwrap_or_default()
    }

    /// Whether the account with this bare JID has a session.
    #[must_use]
    pub fn has(&self, bare: &str) -> bool {
        self.shard(bare).read().contains_key(bare)
    }

    /// The session with this full JID.
    #[must_use]
    pub fn find(&self, full: &Jid) -> Option<Arc<Session>> {
        let shard = self.shard(full.bare_str()).read();
        shard
            .get(full.bare_str())?
            .iter()
            .find(|session| session.jid == *full)
            .cloned()
    }

    /// Adds a session.
    ///
    /// # Errors
    /// If another session has its full JID, or the account already has `max` sessions.
    pub fn insert(&self, session: &Arc<Session>, max: usize) -> Result<(), InsertError> {
        let mut shard = self.shard(session.jid.bare_str()).write();
        let others = shard.get(session.jid.bare_str());
        let others = others.map(SmallVec::as_slice).unwrap_or_default();
        if let Some(other) = others.iter().find(|other| other.jid == session.jid) {
            return Err(InsertError::Conflict(other.clone()));
        }
        if others.len() >= max {
            return Err(InsertError::TooMany);
        }
        // Added only now: an account with an entry counts as online.
        let account = session.account.jid.clone();
        shard.entry(account).or_default().push(session.clone());
        self.count
            .fetch_add(usize::from(!session.account.is_self_test), Ordering::Relaxed);
        Ok(())
    }

    /// Removes this session. A later one with the same full JID stays.
    pub fn remove(&self, session: &Session) {
        let bare = session.jid.bare_str();
        let mut shard = self.shard(bare).write();
        if let Some(sessions) = shard.get_mut(bare) {
            let before = sessions.len();
            sessions.retain(|other| other.generation != session.generation);
            if sessions.len() < before {
                *self.ended.lock() += session.stats.traffic();
                self.count
                    .fetch_sub(usize::from(!session.account.is_self_test), Ordering::Relaxed);
            }
            if sessions.is_empty() {
                shard.remove(bare);
            }
        }
    }

    /// Every session, in no order.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Session>> {
        self.shards
            .iter()
            .flat_map(|shard| shard.read().values().flatten().cloned().collect::<Vec<_>>())
            .collect()
    }

    /// Stanzas and bytes of all clients since the server started. Sessions that start or end during the call may be
    /// missing.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        let mut all = *self.ended.lock();
        for shard in &self.shards {
            for session in shard.read().values().flatten() {
                all += session.stats.traffic();
            }
        }
        all
    }

    /// Calls `visit` with the host and the number of sessions of each account. The self-test is left out.
    pub(crate) fn each_account(&self, visit: &mut dyn FnMut(&str, usize)) {
        for shard in &self.shards {
            for (account, sessions) in shard.read().iter() {
                if sessions.first().is_some_and(|session| !session.account.is_self_test) {
                    visit(account.domain(), sessions.len());
                }
            }
        }
    }

    /// Number of sessions, without those of the self-test.
    #[must_use]
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Whether there is no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
