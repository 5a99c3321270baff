//! Tracks each account's *correspondents*: the JIDs outside the roster that the user has written to, plus the rooms
//! that the user has joined. They count as [contacts](Trust::Contact), so their replies are exempt from the spam limits
//! that apply to strangers (unknown senders).
//!
//! Only the first stanza to a JID incurs any work. The local cache and peers are updated immediately, because a reply
//! can arrive right away. The database is updated in the background.

use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use base::limits::{Batcher, Batches, Bound, Limit, Unit};
use protocol::{IqType, Jid, Kind, MessageType, PresenceType, Stanza, ns};
use storage::{AccountId, Correspondent, Storage, StorageError};
use tokio::time::sleep;

use crate::{
    Account, Accounts, ClusterState, Core, RoutingState, Services, SessionTable, Trust, TrustPolicy,
    message_rules::has_user_content,
    peers::frame::{self, Frame},
    solicited_traffic,
};

/// Feature name that identifies correspondent updates in a [`Frame::FeatureMessage`].
pub(crate) const FEATURE_NAME: &str = "correspondents";

const MAX_PER_ACCOUNT: usize = storage::Correspondents::MAX_PER_ACCOUNT;
/// Maximum number of new correspondents queued for the database.
const MAX_QUEUED_WRITES: usize = 20_000;
/// Maximum number of correspondents per commit.
const ROWS_PER_COMMIT: usize = 100;
/// Delay after each write, which lets a larger batch accumulate.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(5);

pub(crate) const CORRESPONDENT_LIMIT: Limit = Limit {
    name: "trust_correspondents",
    subject: "JIDs outside the roster that count as contacts because the user has written to them",
    unit: Unit::Count,
    bounds: &[("account", Bound::Fixed(MAX_PER_ACCOUNT))],
    when_exceeded: "The oldest JID reverts to a stranger until the user writes to it again.",
};

pub(crate) const WRITE_QUEUE_LIMIT: Limit = Limit {
    name: "trust_unwritten",
    subject: "JIDs that users have written to, queued for storage in the database",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_QUEUED_WRITES))],
    when_exceeded: "The JID counts as a contact only while the account stays cached.",
};

/// One account's correspondents. Reads are lock-free.
#[derive(Debug, Default)]
pub(crate) struct Correspondents {
    /// JID hashes, oldest first. Hashing bounds the list at 8 KB regardless of JID length.
    hashes: ArcSwap<Vec<u64>>,
    hasher: RandomState,
}

impl Correspondents {
    pub(crate) fn contains(&self, jid: &str) -> bool {
        let hashes = self.hashes.load();
        !hashes.is_empty() && hashes.contains(&self.hasher.hash_one(jid))
    }

    /// Merges in JIDs loaded from the database, oldest first. Entries that exist only in memory are treated as newer.
    pub(crate) fn add_stored(&self, jids: &[String]) {
        let hashes = jids.iter().map(|jid| self.hasher.hash_one(jid.as_str()));
        let stored: Vec<u64> = hashes.collect();
        if !stored.is_empty() {
            self.hashes.rcu(|current| merge_newest(&stored, current));
        }
    }

    /// Loads the stored JIDs in the background, retrying until the database is available. Used when the database is
    /// slow or down and the account's other data was fetched from a peer instead.
    pub(crate) fn load_in_background(self: &Arc<Self>, storage: &Storage, account: AccountId) {
        let this = Arc::downgrade(self);
        let storage = storage.clone();
        tokio::spawn(async move {
            loop {
                match (storage.correspondents().list(account).await, this.upgrade()) {
                    (Ok(stored), Some(this)) => return this.add_stored(&stored),
                    (Err(StorageError::Unavailable(_)), Some(_)) => {}
                    _ => return,
                }
                sleep(RETRY_DELAY).await;
            }
        });
    }

    fn add(&self, jid: &Jid) {
        let hash = self.hasher.hash_one(jid.as_str());
        self.hashes.rcu(|current| merge_newest(current, &[hash]));
    }
}

/// Merges two lists without duplicates, keeping the newest `MAX_PER_ACCOUNT` hashes.
fn merge_newest(older: &[u64], newer: &[u64]) -> Vec<u64> {
    let mut added: HashSet<&u64> = newer.iter().collect();
    added.retain(|hash| !older.contains(hash));
    let added = newer.iter().filter(|hash| added.contains(hash));
    let mut all: Vec<u64> = older.iter().chain(added).copied().collect();
    all.drain(..all.len().saturating_sub(MAX_PER_ACCOUNT));
    all
}

/// Records new correspondents in memory, on peers and in the database.
pub(crate) struct CorrespondentLog {
    storage: Storage,
    services: Arc<Services>,
    accounts: Arc<Accounts>,
    cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    write_queue: Batcher<Correspondent>,
}

impl CorrespondentLog {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            trust_policy: core.trust_policy.clone(),
            write_queue: Batcher::new(&WRITE_QUEUE_LIMIT, MAX_QUEUED_WRITES),
        }
    }

    /// Records the recipient of a client's stanza as a correspondent if the user deliberately contacted a stranger.
    pub(crate) fn record_correspondent(&self, flow: &RoutingState<'_>) {
        let (Some(session), Some(to)) = (flow.sender_session, &flow.stanza.to) else {
            return;
        };
        let account = &session.account;
        // An archive query or PEP subscription does not make a remote stranger a correspondent. Record only a
        // key for the request, so that its results can be recognized (see `solicited_traffic`).
        if matches!(flow.stanza.kind, Kind::Iq(_))
            && !self.services.is_local(to.domain())
            && !account.has_contact(to.bare_str())
            && !self.is_deliberate(&flow.stanza, to)
            && let Some(request_key) = solicited_traffic::key_for_request(&flow.stanza)
            && !account.correspondents.contains(request_key.as_str())
        {
            self.add_correspondent(account, request_key);
        }

        // A private message in a local room makes only that occupant a correspondent, rather than the whole room.
        let is_private =
            !to.is_bare() && matches!(flow.stanza.kind, Kind::Message(_)) && self.trust_policy.is_relay(to);
        let jid = if is_private { to.as_str() } else { to.bare_str() };
        if account.has_contact(jid) || !self.is_deliberate(&flow.stanza, to) {
            return;
        }
        // A gateway is trusted, but only those of its addresses that are contacts may wake a device without limit.
        let is_behind_gateway = to.local().is_some() && self.trust_policy.is_component(to);
        if self.trust_policy.trust(account, to) == Trust::Trusted && !is_behind_gateway {
            return;
        }
        self.add_correspondent(account, if is_private { to.clone() } else { to.to_bare() });
    }

    fn add_correspondent(&self, account: &Account, jid: Jid) {
        account.correspondents.add(&jid);
        if account.is_anonymous {
            return;
        }
        let correspondent = Correspondent {
            account: account.id,
            jid: jid.to_string(),
            id: self.storage.log().next_id(),
        };
        if let Some(batches) = self.write_queue.add(correspondent, 1) {
            tokio::spawn(write_batches(self.storage.clone(), batches));
        }
        self.cluster_state.send_all(&Frame::FeatureMessage {
            feature: FEATURE_NAME,
            accounts: vec![account.jid.as_str()],
            stanza: &frame::encode_stanza(&Stanza::message(MessageType::Normal).to(jid)),
        });
    }

    /// Returns whether the stanza reflects a deliberate user action. Clients send errors, receipts, markers, keys and
    /// most requests automatically, even to spammers.
    fn is_deliberate(&self, stanza: &Stanza, to: &Jid) -> bool {
        match stanza.kind {
            Kind::Message(MessageType::Error | MessageType::Headline) => false,
            Kind::Message(_) => has_user_content(stanza),
            Kind::Presence(PresenceType::Available) => stanza.has("x", ns::MUC),
            // A subscription to a remote PubSub service. Local services are excluded, because their PubSub node owners
            // can subscribe users without consent.
            Kind::Iq(IqType::Set) if to.local().is_none() && !self.trust_policy.is_relay(to) => {
                let request = stanza.find("pubsub", ns::PUBSUB);
                request.is_some_and(|request| request.to_element().find("subscribe", ns::PUBSUB).is_some())
            }
            Kind::Presence(_) | Kind::Iq(_) => false,
        }
    }

    /// Adds a correspondent reported by a peer. Its JID is the `to` attribute of `notice`.
    pub(crate) async fn on_correspondent(&self, accounts: &[&str], notice: &Stanza) {
        for jid in accounts.iter().filter_map(|account| account.parse::<Jid>().ok()) {
            // Looking up an account that has a session needs no query.
            let account = match self.session_table.has_sessions(&jid) {
                true => self.accounts.find(&jid).await.ok().flatten(),
                false => self.accounts.get_cached(jid.as_str()),
            };
            if let (Some(account), Some(correspondent)) = (account, &notice.to) {
                account.correspondents.add(correspondent);
            }
        }
    }
}

async fn write_batches(storage: Storage, batches: Batches<Correspondent>) {
    for batch in batches {
        for rows in batch.chunks(ROWS_PER_COMMIT) {
            while let Err(error) = storage.correspondents().add(rows).await {
                tracing::warn!(target: "router", %error, "failed to store correspondents");
                if !matches!(error, StorageError::Unavailable(_)) {
                    break;
                }
                sleep(RETRY_DELAY).await;
            }
        }
        sleep(WRITE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn newest_correspondents_survive_reload() {
        let correspondents = Correspondents::default();
        let stored: Vec<String> = (0..MAX_PER_ACCOUNT).map(|number| format!("{number}.example")).collect();
        correspondents.add(&"new.example".parse().unwrap());
        for _ in 0..2 {
            correspondents.add_stored(&stored);
            assert_eq!(correspondents.hashes.load().len(), MAX_PER_ACCOUNT);
            for (jid, expected) in [("0.example", false), ("1.example", true), ("new.example", true)] {
                assert_eq!(correspondents.contains(jid), expected, "{jid}");
            }
        }
    }
}
