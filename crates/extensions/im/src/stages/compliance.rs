//! Records messages in a host's compliance archive, a record of all its users' messages that administrators can search
//! and users cannot opt out of.
//!
//! Invariant: each message is recorded once, at the point where it enters the host. That is either when a local client
//! sends it, or when it arrives from outside for an account or room. Storage hints, archiving preferences and
//! retractions have no effect.

use std::{
    collections::{HashMap, HashSet},
    hash::BuildHasher as _,
    sync::Arc,
};

use parking_lot::Mutex;
use protocol::{Child, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use router::{
    Account, Content, ContentBarrier, Core, Hosts, Router, RoutingState, StanzaView, Trust, TrustPolicy, Verdict,
    is_archive_result, stored_bytes,
};
use storage::{HostId, LogOwner, Storage, StoredMessage};

/// Capacity of [`RecentMessages`] and of [`Replays`].
const DEDUP_CAPACITY: usize = 10_000;

/// Deduplicates room messages, which a room sends separately to each of a user's devices. Maps the hash of each recent
/// message to the first device that received it.
#[derive(Default)]
struct RecentMessages(Mutex<HashMap<u64, Option<Jid>>>);

/// Hashes of recently recorded replays. A replay is a MAM result or a PubSub node's last published item, which remote
/// servers send again to every device and at every login.
#[derive(Default)]
struct Replays(Mutex<HashSet<u64>>);

/// State shared by the compliance archive stages.
pub(crate) struct ComplianceRecorder {
    storage: Storage,
    hosts: Arc<Hosts>,
    trust_policy: Arc<TrustPolicy>,
    recently_recorded: RecentMessages,
    recorded_replays: Replays,
}

impl ComplianceRecorder {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            trust_policy: core.trust_policy.clone(),
            recently_recorded: RecentMessages::default(),
            recorded_replays: Replays::default(),
        }
    }

    /// Routing stage that records a local client's message.
    pub(super) fn archive_sent<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        self.record_sent(router, flow).into()
    }

    /// Records a message sent by a local client.
    ///
    /// # Errors
    /// Fails if the database write queue is full. A message that cannot be recorded is not sent.
    fn record_sent(&self, router: &Arc<Router>, flow: &RoutingState<'_>) -> Result<(), StanzaError> {
        match flow
            .sender_session
            .and_then(|session| self.hosts.compliance_host_id(session.jid.domain()))
        {
            Some(host) if is_recordable(&flow.stanza) => self.add_record(router, host, flow, Trust::Trusted),
            _ => Ok(()),
        }
    }

    /// Routing stage that records a message from outside the host for one of its accounts.
    pub(super) fn archive_received<'a>(
        &'a self,
        router: &'a Arc<Router>,
        flow: &'a mut RoutingState<'_>,
    ) -> Verdict<'a> {
        match &flow.recipient {
            Some(account) => self.record_received(router, flow, account).into(),
            None => Verdict::Continue,
        }
    }

    /// Records an inbound message for a local account. See [`Self::record_sent`] for errors.
    fn record_received(
        &self,
        router: &Arc<Router>,
        flow: &RoutingState<'_>,
        account: &Account,
    ) -> Result<(), StanzaError> {
        let domain = account.jid.domain();
        let message = &flow.stanza;
        let Some((host, from)) = self.hosts.compliance_host_id(domain).zip(message.from.as_ref()) else {
            return Ok(());
        };

        // A private message in a room is recorded a second time here, because the sender's record identifies the
        // recipient only by nickname.
        let is_private = matches!(message.kind, Kind::Message(MessageType::Chat | MessageType::Normal))
            && self.trust_policy.is_relay(from);
        let view = StanzaView::new(message);
        // Whether the message carries a PubSub event or a MAM result.
        let is_wrapped = view.wrappers().next().is_some();
        let is_new = if is_wrapped && self.trust_policy.is_server_generated(flow) {
            // Content retrieved from local archives and PubSub nodes is not recorded, but an item pushed to a user who
            // never subscribed counts as a message.
            let is_unrequested = flow.initiator().is_some_and(|initiator| *initiator != account.jid);
            is_unrequested && is_first_hop(flow)
        } else {
            self.is_entering_host(flow, from, domain) || is_private && is_first_hop(flow)
        };
        if !is_new || view.is_notification() && view.content() == Content::Metadata {
            return Ok(());
        }

        let is_per_device = is_private || is_wrapped || message.kind == Kind::Message(MessageType::Groupchat);
        if is_per_device && !self.recently_recorded.add(message, account) {
            return Ok(());
        }

        let replay = self.recorded_replays.key(&view, account);
        if replay.is_some_and(|key| self.recorded_replays.contains(key)) {
            return Ok(());
        }
        self.add_record(
            router,
            host,
            flow,
            self.trust_policy.effective_sender(account, message).trust,
        )?;
        if let Some(key) = replay {
            self.recorded_replays.insert(key);
        }
        Ok(())
    }

    /// Routing stage that records a message from outside the host for one of its rooms.
    pub(super) fn archive_for_room<'a>(
        &'a self,
        router: &'a Arc<Router>,
        flow: &'a mut RoutingState<'_>,
    ) -> Verdict<'a> {
        self.record_for_room(router, flow).into()
    }

    /// Records an inbound message for a local room. See [`Self::record_sent`] for errors.
    fn record_for_room(&self, router: &Arc<Router>, flow: &RoutingState<'_>) -> Result<(), StanzaError> {
        let (Kind::Message(_), Some(from), Some(to)) = (flow.stanza.kind, &flow.stanza.from, &flow.stanza.to) else {
            return Ok(());
        };
        let domain = self
            .trust_policy
            .is_relay(to)
            .then(|| self.hosts.parent_host(to.domain()))
            .flatten();
        match domain.and_then(|domain| self.hosts.compliance_host_id(domain).zip(Some(domain))) {
            Some((host, domain)) if self.is_entering_host(flow, from, domain) => {
                self.add_record(router, host, flow, self.trust_policy.trust_for_server(from))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a recordable message is entering `host` from outside. Messages from the host's own users and
    /// rooms have already been recorded.
    fn is_entering_host(&self, flow: &RoutingState<'_>, from: &Jid, host: &str) -> bool {
        let is_own = from.domain() == host
            || self.trust_policy.is_relay(from) && self.hosts.parent_host(from.domain()) == Some(host);
        !is_own && is_first_hop(flow)
    }

    fn add_record(
        &self,
        router: &Arc<Router>,
        host: HostId,
        flow: &RoutingState<'_>,
        trust: Trust,
    ) -> Result<(), StanzaError> {
        let message = &flow.stanza;
        let id = self.storage.log().next_id();
        let stranger = match trust {
            Trust::RemoteStranger => message.from.as_ref(),
            _ => None,
        };
        let view = self.trust_policy.view(message);
        let sender = flow.publisher.as_ref().or(view.author()).map_or("", Jid::as_str);
        let row = StoredMessage {
            stranger_origin: stranger.map(|from| self.trust_policy.origin(from).to_owned()),
            ..StoredMessage::archived(LogOwner::Host(host), id, sender, stored_bytes(message))
        };

        match flow.identity {
            Some(identity) => identity.queue_once(&self.storage, row, flow.ack_guard())?,
            None => router.message_log().queue(row, Vec::new(), flow.ack_guard())?,
        }
        flow.keep_commit_on_bounce();
        router.message_log().throttle_sender(flow);
        if stranger.is_some()
            && let Some(archive) = router.features().providers().archive.as_deref()
        {
            archive.stranger_recorded(&router.context(), host, message);
        }
        Ok(())
    }
}

impl RecentMessages {
    /// Remembers the message. Returns `false` if another of the account's devices has just received it.
    fn add(&self, message: &Stanza, account: &Account) -> bool {
        let mut hashes = self.0.lock();
        if hashes.len() >= DEDUP_CAPACITY {
            hashes.clear();
        }
        let content: Vec<_> = message.children.iter().map(Child::bytes).collect();
        let parts = (&account.jid, &message.from, &message.id, content);
        let hash = hashes.hasher().hash_one(parts);
        *hashes.entry(hash).or_insert_with(|| message.to.clone()) == message.to
    }
}

impl Replays {
    /// Returns a replay's deduplication key, or `None` for a live message. The key covers the entire payload, so a
    /// sender cannot evade recording by reusing an ID.
    fn key(&self, view: &StanzaView<'_>, account: &Account) -> Option<u64> {
        let message = view.stanza();
        let is_replay = is_archive_result(message) || message.has("delay", ns::DELAY);
        if !is_replay || !view.is_notification() {
            return None;
        }
        let mut payloads = Vec::new();
        for wrapper in view.wrappers() {
            let mut element = wrapper.to_element();
            element.attributes.retain(|(name, _)| name.as_str() != "queryid");
            payloads.push(element.to_xml());
        }
        Some(self.0.lock().hasher().hash_one((&account.jid, &message.from, payloads)))
    }

    fn contains(&self, key: u64) -> bool {
        self.0.lock().contains(&key)
    }

    fn insert(&self, key: u64) {
        let mut keys = self.0.lock();
        if keys.len() >= DEDUP_CAPACITY {
            keys.clear();
        }
        keys.insert(key);
    }
}

/// Returns whether the message is recordable and this is the first node to handle it.
fn is_first_hop(flow: &RoutingState<'_>) -> bool {
    flow.hops == 0 && !flow.local_only() && is_recordable(&flow.stanza)
}

/// Returns whether `stanza` is a message with more than chat states and receipts, or a subscription stanza with text.
fn is_recordable(stanza: &Stanza) -> bool {
    use PresenceType::{Subscribe, Subscribed, Unsubscribe, Unsubscribed};
    let view = StanzaView::new(stanza);
    match stanza.kind {
        Kind::Message(_) => view.meets_threshold(ContentBarrier::Compliance),
        Kind::Presence(Subscribe | Subscribed | Unsubscribe | Unsubscribed) => view.is_visible(),
        Kind::Presence(_) | Kind::Iq(_) => false,
    }
}
