//! Delivery traces record each message's path through the server, without its content, so that administrators can find
//! out what happened to it.
//!
//! A trace consists of *steps*, such as "stored offline" or "acknowledged". Each step identifies its message by hashes
//! of the sender, recipient and `id`, which any node can compute from the stanza. No trace context has to travel
//! between nodes, and an offline message that is delivered days later still belongs to the same trace.
//!
//! To keep a flood from displacing other traces, storage is split into three *partitions*: known senders, strangers and
//! rooms. Each step is also charged to the hourly quota of a *payer*, which is usually the sender.
//!
//! - `step` defines the steps and their encoding.
//! - `buffers` holds unwritten steps and enforces per-sender quotas.
//! - `writer` stores and prunes blocks of steps.
//! - `search` and `gaps` reconstruct a conversation's traces and report where they may be incomplete.

mod buffers;
mod gaps;
mod search;
mod step;
mod writer;

use std::sync::Arc;

use base::settings::Properties;
use protocol::{Child, Jid, Kind, MessageType, Stanza, StanzaError, ns, xep::carbons};
use storage::{LogId, Storage, trace_hash};

use crate::{
    Account, Accounts, Delivery, Hosts, RoutingState, Services, Session, SessionDirectory, TrustPolicy,
    message_rules::is_invitation,
};
use buffers::{Buffers, Partition};
pub(crate) use buffers::{HOURLY_QUOTA_LIMIT, WRITE_BUFFER_LIMIT};
pub use gaps::{GapCause, TraceGap};
pub(crate) use search::register_rpc;
pub use search::{TraceQuery, TraceSearch, TraceSearchResult, TracedMessage, TracedStep};
pub use step::Step;
use step::{MessageKey, StepDetails};
use writer::Writer;

/// Delivery trace settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct TraceSettings {
    /// A delivery trace records the path of a message, but not its content. A value of 0 disables tracing and deletes
    /// existing traces.
    #[property("trace.retention_days", "Delivery trace retention", range = 0..=90)]
    #[default(3)]
    pub retention_days: u32,
    /// Each message takes about 300 bytes in the database. Above this limit, the oldest traces are deleted. Messages
    /// from strangers and messages from rooms can each use a quarter of the space.
    #[property("trace.max_bytes", "Storage limit for delivery traces", range = 1 << 24..=1 << 40)]
    #[default(512 << 20)]
    pub max_bytes: u64,
}

/// A handle for recording a message's steps, even after the stanza is gone. The default handle records nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Trace(Option<TraceKey>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TraceKey {
    message: MessageKey,
    partition: Partition,
    /// Index of the quota that the steps are charged to.
    quota: u16,
    /// Whether the handle is for a copy delivered to the sender's own account.
    is_for_sender: bool,
}

impl Trace {
    /// Returns whether the message is being traced.
    #[must_use]
    pub fn is_recorded(&self) -> bool {
        self.0.is_some()
    }
}

/// Records delivery traces and writes them to the database.
pub struct Tracer {
    storage: Storage,
    hosts: Arc<Hosts>,
    services: Arc<Services>,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    trust_policy: Arc<TrustPolicy>,
    buffers: Buffers,
    writer: tokio::sync::Mutex<Writer>,
}

impl Tracer {
    pub(crate) fn new(
        storage: &Storage,
        hosts: &Arc<Hosts>,
        services: &Arc<Services>,
        accounts: &Arc<Accounts>,
        directory: &Arc<SessionDirectory>,
        trust_policy: &Arc<TrustPolicy>,
        settings: TraceSettings,
    ) -> Self {
        Self {
            storage: storage.clone(),
            hosts: hosts.clone(),
            services: services.clone(),
            accounts: accounts.clone(),
            directory: directory.clone(),
            trust_policy: trust_policy.clone(),
            buffers: Buffers::new(settings, storage.now()),
            writer: tokio::sync::Mutex::default(),
        }
    }

    /// Records a step for a message. Does nothing for other stanzas, or for messages without user-visible content.
    pub fn trace(&self, stanza: &Stanza, step: Step) {
        self.trace_step(self.trace_for_message(stanza), step, "");
    }

    /// Records that this server rejected a message with `error`.
    pub fn trace_rejection(&self, stanza: &Stanza, error: &StanzaError) {
        let trace = self.trace_for_message(stanza);
        let condition = error.condition.as_str();
        if matches!(stanza.kind, Kind::Message(_))
            && let Some(from) = &stanza.from
            && let Some(id) = stanza.id.as_deref()
        {
            // The simulator reads this event by its target and field names.
            tracing::debug!(target: "router::rejections", sender = from.bare_str(), id, condition, "message rejected");
        }

        match &error.text {
            Some(text) if trace.is_recorded() => {
                self.trace_step(trace, Step::Rejected, &format!("{condition}: {text}"));
            }
            _ => self.trace_step(trace, Step::Rejected, condition),
        }
    }

    /// Records that a message was rejected as malformed or too large. `stanza` may be missing its content.
    pub fn trace_malformed(&self, stanza: &Stanza, error: &StanzaError) {
        if matches!(stanza.kind, Kind::Message(kind) if kind != MessageType::Error) {
            let trace = self.build_trace(stanza, None);
            self.trace_step(trace, Step::Malformed, stanza.id.as_deref().unwrap_or_default());
            // Omit the error text, which may quote the stanza.
            self.trace_step(trace, Step::Rejected, error.condition.as_str());
        }
    }

    /// Records a step for a message to a remote server or a component. Skips the copies that a room fans out to its
    /// occupants.
    pub fn trace_outgoing(&self, stanza: &Stanza, step: Step) {
        if !self.is_local_fan_out(stanza) {
            self.trace(stanza, step);
        }
    }

    /// Returns the trace handle for a message.
    pub fn trace_for_message(&self, stanza: &Stanza) -> Trace {
        match is_traceable(stanza) {
            true => self.build_trace(stanza, None),
            false => Trace::default(),
        }
    }

    /// Records a step. [`Step`] documents what `detail` contains, which must never be message content.
    fn trace_step(&self, trace: Trace, step: Step, detail: &str) {
        if let Some(key) = trace.0 {
            self.record(key, step, StepDetails::new(None, detail));
        }
    }

    /// Records a step for one of an account's devices. `resource` is empty if it is unknown.
    pub fn trace_device(&self, trace: Trace, step: Step, resource: &str, detail: &str) {
        let details = StepDetails {
            resource,
            ..StepDetails::new(None, detail)
        };
        self.record_for_device(trace, step, details);
    }

    /// Records a step for a session, including the name of its client software.
    pub fn trace_session(&self, session: &Session, stanza: &Stanza, step: Step) {
        self.record_for_device(
            self.trace_for_session(session, stanza),
            step,
            StepDetails::new(Some(session), ""),
        );
    }

    /// Records that a stanza was written to a session's connection.
    pub fn trace_sent(&self, session: &Session, delivery: &mut Delivery) {
        let trace = self.trace_for_delivery(session, delivery);
        delivery.trace = Some(trace);
        if trace.is_recorded() {
            let step = match carbons::is_carbon(&delivery.stanza) {
                true => Step::SentAsCarbon,
                false => Step::Sent,
            };
            self.record_for_device(trace, step, StepDetails::new(Some(session), ""));
        }
    }

    /// Records a subsequent step for a stanza that was queued for a session.
    pub fn trace_delivery(&self, session: &Session, delivery: &Delivery, step: Step) {
        self.trace_device(self.trace_for_delivery(session, delivery), step, session.resource(), "");
    }

    /// Records that a room has fanned out a message to its occupants. `message` is the stanza that the room received.
    pub fn trace_distribution(&self, message: &Stanza, occupants: usize, is_stored: bool) {
        let Some(key) = self.trace_for_message(message).0 else {
            return;
        };
        // Also record the fan-out as a message from the room to itself, so that a search for any occupant finds it.
        let mut room_key = key;
        room_key.message.from = key.message.to;
        if is_stored {
            self.record(key, Step::StoredInRoom, StepDetails::default());
        }
        for key in [key, room_key] {
            self.record(key, Step::Distributed, StepDetails::new(None, &occupants.to_string()));
        }
    }

    /// Records the first step for a stanza that enters the router.
    pub(crate) fn begin_trace(&self, flow: &mut RoutingState<'_>) {
        let stanza = &flow.stanza;
        if self.is_local_fan_out(stanza) {
            return;
        }
        let sender = flow.sender_session.map(AsRef::as_ref);
        let trace = match is_traceable(stanza) {
            true => self.build_trace(stanza, sender.map(|sender| sender.account.as_ref())),
            false => Trace::default(),
        };
        flow.trace = Some(trace);
        let (Some(key), Some(from)) = (trace.0, &stanza.from) else {
            return;
        };

        let step = match sender {
            Some(_) => Step::FromClient,
            None if self.services.is_local(from.domain()) => Step::FromService,
            None => Step::FromServer,
        };
        let mut details = StepDetails::new(sender, stanza.id.as_deref().unwrap_or_default());
        if sender.is_none() {
            details.resource = stanza.to.as_ref().and_then(Jid::resource).unwrap_or_default();
        }
        self.record(key, step, details);
    }

    /// Chooses the partition again for a message whose sender was presumed to be a stranger, now that the recipient's
    /// contacts are loaded.
    pub(crate) fn reclassify_trace(&self, flow: &mut RoutingState<'_>) {
        if matches!(flow.trace, Some(Trace(Some(key))) if key.partition == Partition::Strangers) {
            flow.trace = Some(self.build_trace(&flow.stanza, None));
        }
    }

    /// Records an error from a client, component or remote server as a step of the message that caused it. The error
    /// text is omitted, because it may quote the message.
    pub(crate) fn trace_returned_error(&self, stanza: &Stanza) {
        if stanza.kind == Kind::Message(MessageType::Error)
            && let Some(mut key) = self.build_trace(stanza, None).0
            && let Some(error) = StanzaError::from_stanza(stanza)
        {
            (key.message.from, key.message.to) = (key.message.to, key.message.from);
            self.record(
                key,
                Step::ErrorReturned,
                StepDetails::new(None, error.condition.as_str()),
            );
        }
    }

    /// Records a step for a stanza that is being routed.
    pub fn trace_flow(&self, flow: &RoutingState<'_>, step: Step) {
        self.trace_step(
            flow.trace.unwrap_or_else(|| self.trace_for_message(&flow.stanza)),
            step,
            "",
        );
    }

    /// Attaches the message's trace, if known, to a delivery. Records a waiting step if the session is disconnected.
    pub(crate) fn with_trace(&self, session: &Session, mut delivery: Delivery, trace: Option<Trace>) -> Delivery {
        delivery.trace = trace;
        if !session.stats.is_connected() {
            let trace = self.trace_for_delivery(session, &delivery);
            self.record_for_device(trace, Step::Waiting, StepDetails::new(Some(session), ""));
        }
        delivery
    }

    fn trace_for_delivery(&self, session: &Session, delivery: &Delivery) -> Trace {
        match delivery.trace {
            Some(trace) => trace,
            None if delivery.log_id.is_none() && self.is_local_fan_out(&delivery.stanza) => Trace::default(),
            None => self.trace_for_session(session, &delivery.stanza),
        }
    }

    /// Returns the trace for a stanza that is delivered to a session. A carbon uses the trace of the message that it
    /// wraps.
    fn trace_for_session(&self, session: &Session, stanza: &Stanza) -> Trace {
        let may_be_carbon = matches!(stanza.kind, Kind::Message(_))
            && stanza.from.as_ref() == Some(&session.account.jid)
            && self.buffers.is_enabled();
        match may_be_carbon.then(|| carbons::unwrap_carbon(stanza)).flatten() {
            Some((_, message)) => self.trace_for_account(&session.account, &message),
            None => self.trace_for_account(&session.account, stanza),
        }
    }

    /// Returns the trace for a message that `account` sent or received.
    pub(crate) fn trace_for_account(&self, account: &Account, message: &Stanza) -> Trace {
        let is_for_sender = (message.to.as_ref()).is_some_and(|to| to.bare_str() != account.jid.as_str());
        Trace(
            self.trace_for_message(message)
                .0
                .map(|key| TraceKey { is_for_sender, ..key }),
        )
    }

    /// Returns whether this is a local room's fan-out copy for one occupant. Tracing each copy would be too expensive.
    fn is_local_fan_out(&self, stanza: &Stanza) -> bool {
        stanza.kind == Kind::Message(MessageType::Groupchat)
            && stanza
                .from
                .as_ref()
                .is_some_and(|from| self.trust_policy.is_relay(from))
    }

    /// Builds the trace handle for a message regardless of its content. `sender` is the sending account, if available.
    fn build_trace(&self, stanza: &Stanza, sender: Option<&Account>) -> Trace {
        if !self.buffers.is_enabled() || sender.is_some_and(|sender| sender.is_self_test) {
            return Trace::default();
        }
        let Some(from) = &stanza.from else {
            return Trace::default();
        };

        let to = stanza.to.as_ref().unwrap_or(from);
        let message = MessageKey::new(from, to, stanza.id.as_deref());
        let is_known = sender.map_or_else(|| self.is_known_sender(from, to), |sender| self.is_established(sender));
        let (partition, payer) = match is_known {
            true if sender.is_none() && self.is_from_room(stanza.kind, from, to) => {
                // Charge remote occupants by domain, because a remote server can invent any number of them.
                let is_local = self.hosts.contains(to.domain());
                let payer = if is_local {
                    message.conversation()
                } else {
                    trace_hash(self.trust_policy.origin(to))
                };
                (Partition::Rooms, payer)
            }
            true => (Partition::KnownSenders, message.from),
            false => (Partition::Strangers, trace_hash(self.trust_policy.origin(from))),
        };
        let quota = self.buffers.quota_for(partition, payer);
        Trace(Some(TraceKey {
            message,
            partition,
            quota,
            is_for_sender: false,
        }))
    }

    /// Returns whether this is a groupchat message from a local or remote room to one occupant.
    fn is_from_room(&self, kind: Kind, from: &Jid, to: &Jid) -> bool {
        kind == Kind::Message(MessageType::Groupchat)
            && !self.hosts.contains(from.domain())
            && !self.trust_policy.is_relay(to)
    }

    /// Returns whether the sender is an established account, a local service, or a contact of an established recipient.
    fn is_known_sender(&self, from: &Jid, to: &Jid) -> bool {
        let online = |jid: &Jid| Some(self.directory.sessions(jid.bare_str()).first()?.account.clone());
        if self.services.is_local(from.domain()) {
            return online(from).is_none_or(|sender| self.is_established(&sender));
        }
        let recipient = online(to).or_else(|| self.accounts.get_cached(to.bare_str()));
        recipient.is_some_and(|recipient| recipient.has_contact(from.bare_str()) && self.is_established(&recipient))
    }

    /// Returns whether an account is neither new nor a guest, both of which an attacker can create in bulk.
    fn is_established(&self, account: &Account) -> bool {
        !account.is_anonymous && self.accounts.new_account_limits(account).is_none()
    }

    /// Records a step that concerns one device. A recipient can trigger such steps repeatedly, so they are charged to
    /// the conversation instead of the sender. Otherwise a recipient could exhaust a contact's quota.
    fn record_for_device(&self, trace: Trace, step: Step, details: StepDetails<'_>) {
        let buffers = &self.buffers;
        let Some(mut key) = trace.0.filter(|key| buffers.has_quota_left(key.quota)) else {
            return;
        };
        if key.partition == Partition::KnownSenders {
            key.quota = buffers.quota_for(key.partition, key.message.conversation());
        }
        let is_for_sender = key.is_for_sender;
        self.record(
            key,
            step,
            StepDetails {
                is_for_sender,
                ..details
            },
        );
    }

    fn record(&self, key: TraceKey, step: Step, details: StepDetails<'_>) {
        self.buffers.add(key, self.storage.now(), step, details);
    }

    /// Records that a session fetched a message from the archive, unless the rest of its trace has already expired.
    pub fn trace_fetched(&self, session: &Session, message: &Stanza, row: LogId) {
        if self.storage.clock().id_to_time(row) >= self.retention_start() {
            self.trace_session(session, message, Step::Fetched);
        }
    }
}

/// Returns whether a stanza is a message with user-visible content, unlike chat states, receipts and notifications.
fn is_traceable(stanza: &Stanza) -> bool {
    let is_content = |child: &Child| {
        child.is("body", ns::CLIENT)
            || match child.name() {
                "encrypted" | "openpgp" | "propose" | "reactions" | "retract" => true,
                "x" => child.is_in(ns::CONFERENCE) || is_invitation(child),
                _ => false,
            }
    };
    matches!(stanza.kind, Kind::Message(kind) if kind != MessageType::Error) && stanza.children.iter().any(is_content)
}
