//! Replicated record of available presence that cannot be derived from rosters: directed presence from a session to a
//! remote server or component (RFC 6121 §4.6.3), and presence from a component to a user.
//!
//! Invariant: every recorded presence is followed by unavailable presence, even if the sender's node crashes.
//!
//! 1. The sender's node *owns* each sender-recipient pair, and replicates it to all peers.
//! 2. On an orderly end, the owner sends the unavailable presence and removes the pair.
//! 3. When an owner is lost, its pairs are kept for a grace period. A node that rejoins under a new ID or adopts a
//!    hibernating session records them again in that time, so surviving sessions stay in their rooms.
//! 4. The node with the lowest ID then sends unavailable presence for the pairs that have no live owner.

use std::{collections::BTreeSet, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::{Condition, Jid, PresenceType, Stanza, StanzaError};
use serde::{Deserialize, Serialize};

use crate::{Context, RoutingState, Service, Session};

const NAME: &str = "presence_ledger";
/// Memory budget. Presence beyond it is delivered but not recorded.
const MAX_BYTES: usize = 128 << 20;
/// Keeps a message below the size limit even if every JID has the maximum length.
const PAIRS_PER_MESSAGE: usize = 128;

/// Tracks the recipients who are owed unavailable presence when a session or component ends.
#[derive(Default)]
pub struct PresenceLedger(Mutex<State>);

/// Changes are sent to peers under the lock, so that replicas apply them in the same order.
#[derive(Default)]
struct State {
    entries: BTreeSet<(Pair, Owner)>,
    bytes: usize,
    /// The node ID under which the local pairs were last replicated.
    joined_as: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Pair {
    from: String,
    to: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    Local,
    Peer(u64),
}

#[derive(Debug, Serialize, Deserialize)]
enum Message {
    Add(Vec<Pair>),
    Remove(Vec<Pair>),
    /// The session with this full JID has moved to the sending node, which supersedes its earlier owners.
    Moved(String),
    /// The sending node has joined the cluster and needs the receiver's pairs.
    Joined,
}

base::rpc::message!(NAME, Message);

impl PresenceLedger {
    /// How long the sessions and components of a lost node have to reappear.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

    /// Records that `from` has sent available presence to `to`.
    pub fn add(&self, cx: &Context, from: &Jid, to: &Jid) {
        let pair = Pair::new(from.as_str(), to.as_str());
        let mut state = self.0.lock();
        if state.insert(pair.clone(), Owner::Local) {
            send_pairs(cx, &cx.nodes(), Message::Add, &[pair]);
        }
    }

    /// Records a session's directed presence. Local users and rooms are skipped, because they detect node loss
    /// themselves.
    pub fn add_directed(&self, cx: &Context, session: &Session, to: &Jid) {
        if is_external(cx, to) {
            self.add(cx, &session.jid, to);
        }
    }

    /// Records that `from` has sent unavailable presence to `to`.
    pub fn remove(&self, cx: &Context, from: &Jid, to: &Jid) {
        let pair = Pair::new(from.as_str(), to.as_str());
        let mut state = self.0.lock();
        if state.remove(pair.clone(), Owner::Local) {
            send_pairs(cx, &cx.nodes(), Message::Remove, &[pair]);
        }
    }

    /// Records that a session has sent unavailable presence to all of its recipients.
    pub fn remove_session(&self, cx: &Context, session: &Session) {
        let mut state = self.0.lock();
        let entries = state.entries_from(session.jid.as_str());
        let local = entries.filter(|(_, owner)| *owner == Owner::Local);
        let pairs: Vec<Pair> = local.map(|(pair, _)| pair.clone()).collect();
        state.withdraw(cx, &pairs);
    }

    /// Takes ownership of the directed presence of a session that has moved to this node.
    pub fn adopt_session(&self, cx: &Context, session: &Session) {
        let mut state = self.0.lock();
        if state.remove_sender(session.jid.as_str()) {
            send(cx, &cx.nodes(), &Message::Moved(session.jid.to_string()));
        }
        drop(state);

        for to in session.directed_recipients() {
            self.add_directed(cx, session, &to);
        }
    }

    /// Removes the sender-recipient pairs of a component that has disconnected from this node. The caller must pass each
    /// one to [`Self::send_unavailable`].
    #[must_use]
    pub fn take_component(&self, cx: &Context, domain: &str) -> Vec<(Jid, Jid)> {
        let mut state = self.0.lock();
        let pairs = state.local_pairs_where(|from| from.domain() == domain);
        state.withdraw(cx, &pairs);
        drop(state);

        pairs.iter().filter_map(Pair::parse).collect()
    }

    /// Sends unavailable presence for a removed pair, unless the sender has since become available to the recipient
    /// again.
    pub async fn send_unavailable(&self, cx: &Context, from: Jid, to: Jid) {
        let is_session = cx.hosts().contains(from.domain());
        if is_session && is_watcher_or_blocked(cx, &from, &to).await {
            return;
        }
        if self.0.lock().has_recipient(&from, &to) {
            return;
        }

        let presence = Stanza::presence(PresenceType::Unavailable).from(from).to(to);
        if is_session {
            cx.send(presence).await;
        } else {
            // Apply the same rules and hooks as to the component's available presence.
            cx.router.route_incoming(presence, None).await;
        }
    }
}

#[async_trait]
impl Service for PresenceLedger {
    async fn receive(&self, _cx: &Context, _flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        // This service has no domain.
        Err(Condition::ServiceUnavailable.into())
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn on_peer_message(&self, cx: &Context, node: u64, message: Bytes) {
        let mut state = self.0.lock();
        match base::rpc::decode(node, &message) {
            Some(Message::Add(pairs)) => {
                for pair in pairs {
                    state.insert(pair, Owner::Peer(node));
                }
            }
            Some(Message::Remove(pairs)) => {
                for pair in pairs {
                    state.remove(pair, Owner::Peer(node));
                }
            }
            Some(Message::Moved(session)) => _ = state.remove_sender(&session),
            Some(Message::Joined) => send_pairs(cx, &[node], Message::Add, &state.pairs(Owner::Local)),
            None => {}
        }
    }

    async fn nodes_changed(&self, cx: &Context) {
        let mut state = self.0.lock();
        // Sessions that ended on a fenced node or were adopted by a peer did not remove their pairs.
        let ended = state
            .local_pairs_where(|from| cx.hosts().contains(from.domain()) && cx.router.directory().find(from).is_none());
        state.withdraw(cx, &ended);

        if cx.is_standalone() {
            // The former peers still serve their clients.
            let peers = state.peers();
            state.take_peers(&peers);
            state.joined_as = None;
            return;
        }

        let nodes = cx.nodes();
        if state.joined_as.replace(cx.node()) != Some(cx.node()) {
            // This node may have missed removals, so it replaces its replicas.
            state.take_peers(&nodes);
            send(cx, &nodes, &Message::Joined);
            send_pairs(cx, &nodes, Message::Add, &state.pairs(Owner::Local));
        }

        let mut lost = state.peers();
        lost.retain(|node| !nodes.contains(node));
        if !lost.is_empty() {
            // Detached, so that draining this node does not wait for the grace period.
            tokio::spawn(expire(cx.clone(), lost));
        }
    }
}

/// Ends the presence owned by the `lost` nodes after the grace period.
async fn expire(cx: Context, mut lost: Vec<u64>) {
    tokio::time::sleep(PresenceLedger::GRACE_PERIOD).await;
    cx.wait_until_active().await;

    let _work = cx.begin_work();
    let nodes = cx.nodes();
    lost.retain(|node| !nodes.contains(node));
    let ledger = cx.router.services().presence_ledger();
    let pairs = ledger.0.lock().take_peers(&lost);
    if !cx.has_lowest_node_id() {
        return;
    }

    for pair in pairs {
        if let Some((from, to)) = pair.parse() {
            ledger.send_unavailable(&cx, from, to).await;
        }
        // Let the recipients drain their queues.
        tokio::task::yield_now().await;
    }
}

fn is_external(cx: &Context, jid: &Jid) -> bool {
    !cx.hosts().contains(jid.domain()) && !cx.trust_policy().is_relay(jid)
}

/// Returns whether `to` needs no notice of the session's end: a subscriber gets the presence broadcast, and a blocked
/// JID was notified when it was blocked.
async fn is_watcher_or_blocked(cx: &Context, session: &Jid, to: &Jid) -> bool {
    let Ok(Some(account)) = cx.find_account(&session.to_bare()).await else {
        return false;
    };
    let Ok(profile) = account.profile(cx.storage()).await else {
        return false;
    };
    profile.blocked().matches(to) || account.shares_presence_with(to.bare_str())
}

fn send_pairs(cx: &Context, nodes: &[u64], message: fn(Vec<Pair>) -> Message, pairs: &[Pair]) {
    for chunk in pairs.chunks(PAIRS_PER_MESSAGE) {
        send(cx, nodes, &message(chunk.to_vec()));
    }
}

fn send(cx: &Context, nodes: &[u64], message: &Message) {
    for node in nodes {
        // A peer that is gone requests all pairs when it rejoins.
        let _ = cx.send_to_service(*node, message);
    }
}

impl State {
    fn insert(&mut self, pair: Pair, owner: Owner) -> bool {
        let bytes = pair.bytes();
        let is_inserted = self.bytes + bytes <= MAX_BYTES && self.entries.insert((pair, owner));
        if is_inserted {
            self.bytes += bytes;
        }
        is_inserted
    }

    fn remove(&mut self, pair: Pair, owner: Owner) -> bool {
        let bytes = pair.bytes();
        let is_removed = self.entries.remove(&(pair, owner));
        if is_removed {
            self.bytes -= bytes;
        }
        is_removed
    }

    /// Removes local pairs on all nodes.
    fn withdraw(&mut self, cx: &Context, pairs: &[Pair]) {
        if pairs.is_empty() {
            return;
        }
        for pair in pairs {
            self.remove(pair.clone(), Owner::Local);
        }
        send_pairs(cx, &cx.nodes(), Message::Remove, pairs);
    }

    /// Removes a sender's pairs regardless of their owner, and returns whether there were any.
    fn remove_sender(&mut self, from: &str) -> bool {
        let entries: Vec<_> = self.entries_from(from).cloned().collect();
        let has_entries = !entries.is_empty();
        for (pair, owner) in entries {
            self.remove(pair, owner);
        }
        has_entries
    }

    fn take_peers(&mut self, nodes: &[u64]) -> BTreeSet<Pair> {
        let mut taken = BTreeSet::new();
        for owner in nodes.iter().copied().map(Owner::Peer) {
            for pair in self.pairs(owner) {
                self.remove(pair.clone(), owner);
                taken.insert(pair);
            }
        }
        taken
    }

    /// Ignores the recipient's resource, because a room removes an occupant whichever nickname the presence names.
    fn has_recipient(&self, from: &Jid, to: &Jid) -> bool {
        self.entries_from(from.as_str())
            .any(|(pair, _)| pair.to.split('/').next() == Some(to.bare_str()))
    }

    fn entries_from<'a>(&'a self, from: &'a str) -> impl Iterator<Item = &'a (Pair, Owner)> {
        let first = (Pair::new(from, ""), Owner::Local);
        self.entries
            .range(first..)
            .take_while(move |(pair, _)| pair.from == from)
    }

    fn pairs(&self, owner: Owner) -> Vec<Pair> {
        let entries = self.entries.iter().filter(|(_, other)| *other == owner);
        entries.map(|(pair, _)| pair.clone()).collect()
    }

    fn local_pairs_where(&self, matches_sender: impl Fn(&Jid) -> bool) -> Vec<Pair> {
        let mut pairs = self.pairs(Owner::Local);
        pairs.retain(|pair| pair.from.parse::<Jid>().is_ok_and(|from| matches_sender(&from)));
        pairs
    }

    /// Returns the peers that own pairs.
    fn peers(&self) -> Vec<u64> {
        let mut nodes = Vec::new();
        for (_, owner) in &self.entries {
            if let Owner::Peer(node) = owner
                && !nodes.contains(node)
            {
                nodes.push(*node);
            }
        }
        nodes
    }
}

impl Pair {
    fn new(from: &str, to: &str) -> Self {
        Self {
            from: from.to_owned(),
            to: to.to_owned(),
        }
    }

    fn parse(&self) -> Option<(Jid, Jid)> {
        Some((self.from.parse().ok()?, self.to.parse().ok()?))
    }

    fn bytes(&self) -> usize {
        size_of::<(Self, Owner)>() + self.from.len() + self.to.len()
    }
}
