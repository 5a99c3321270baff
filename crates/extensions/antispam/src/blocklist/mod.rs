//! The server-wide blocklist, which stops all traffic to and from the listed JIDs and domains.
//!
//! Entries come from administrators and from shared lists, which third parties publish over PubSub. Local domains are
//! never blocked, even if they are listed. This module checks each stanza, and its submodules maintain the list:
//!
//! - `rules`: the in-memory list and rule precedence
//! - `rtbl`: the entry format of shared blocklists
//! - `changes`: cluster-wide propagation and hit counters
//! - `removal`: cleanup of data left behind by blocked senders

mod changes;
mod removal;
pub mod rtbl;
mod rules;

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Condition, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};
use router::{
    Accounts, Blocklist, ClusterState, Core, Forwarder, Router, RoutingState, Services, SessionDirectory, Tracer,
    Verdict, expects_response, inviters,
};
use storage::{LogId, Storage, StoredMessage};

pub(crate) use changes::{BlocklistService, register_rpc};
pub use removal::RemovalCounts;
pub use rules::BlockRule;
use rules::Rules;

/// How long in-flight messages can still reach storage after their sender is blocked.
const IN_FLIGHT_WINDOW: Duration = Duration::from_secs(5);

/// How often each rule has matched since the counts were last written to the database.
#[derive(Default)]
struct HitCounts {
    /// Keyed by the blocked bare JID or domain.
    entries: HashMap<String, u32>,
    /// Keyed by shared list ID.
    lists: HashMap<i64, u32>,
}

/// This node's copy of the server-wide blocklist.
pub struct ServerBlocklist {
    storage: Storage,
    services: Arc<Services>,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    cluster_state: Arc<ClusterState>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
    rules: ArcSwap<Rules>,
    /// Fast path for the per-stanza check, since most servers have no rules.
    has_rules: AtomicBool,
    /// The result of the last refresh. The lock also serializes refreshes.
    last_refresh: tokio::sync::Mutex<changes::LastRefresh>,
    hits: Mutex<HitCounts>,
    /// Whether the rules have changed since this node last deleted undelivered stanzas from blocked senders.
    needs_cleanup: AtomicBool,
    /// When a sender was last blocked by an administrator, a shared list or a user. Blocking deletes the sender's
    /// undelivered messages, so a message stored before this time may legitimately be missing from the message log.
    last_blocked_at: Mutex<Timestamp>,
}

impl ServerBlocklist {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            services: core.services.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            forwarder: core.forwarder.clone(),
            tracer: core.tracer.clone(),
            rules: ArcSwap::default(),
            has_rules: AtomicBool::default(),
            last_refresh: tokio::sync::Mutex::default(),
            hits: Mutex::default(),
            needs_cleanup: AtomicBool::default(),
            last_blocked_at: Mutex::default(),
        }
    }

    /// Returns the rule that applies to `jid`, if any.
    #[must_use]
    pub fn rule(&self, jid: &Jid) -> Option<BlockRule> {
        if !self.has_rules() || self.services.is_local(jid.domain()) {
            return None;
        }
        self.rules.load().find(jid.bare_str())
    }

    /// Returns the ID of the shared list published at PubSub node `node` on `service`, if the server subscribes to it.
    #[must_use]
    pub fn shared_list(&self, service: &Jid, node: &str) -> Option<i64> {
        let rules = self.rules.load();
        let mut lists = rules.stored.lists();
        let found = lists.find(|list| list.service == service.as_str() && list.node == node);
        found.map(|list| list.id)
    }

    /// Checks a stanza against the blocklist, returning `false` if it must be silently dropped.
    ///
    /// # Errors
    /// Returns `not-allowed` if either party is blocked and the sender expects a response.
    pub(crate) fn check(&self, flow: &RoutingState<'_>) -> Result<bool, StanzaError> {
        let stanza = &flow.stanza;
        let (true, Some(from), Some(to)) = (self.has_rules(), &stanza.from, &stanza.to) else {
            return Ok(true);
        };
        if flow.is_bounce || from.domain() == to.domain() {
            return Ok(true);
        }
        // Users must still be able to leave a blocked room, or to unsubscribe from a blocked contact and have their
        // roster updated.
        let is_unsubscribe = matches!(
            stanza.kind,
            Kind::Presence(PresenceType::Unsubscribe | PresenceType::Unsubscribed)
        );
        let text = if flow.sender_session.is_none() && self.record_hit(self.rule_for_sender(stanza)) {
            "the administrator of the recipient's server has blocked the sender"
        } else if !is_unsubscribe && !is_error_or_unavailable(stanza) && self.record_hit(self.rule(to)) {
            "the administrator of this server has blocked this address"
        } else {
            return Ok(true);
        };
        self.tracer.trace(stanza, router::Step::BlockedByServer);
        let is_local_subscribe =
            flow.sender_session.is_some() && stanza.kind == Kind::Presence(PresenceType::Subscribe);
        match is_local_subscribe || expects_response(stanza) {
            true => Err(StanzaError::with_text(Condition::NotAllowed, text)),
            false => Ok(false),
        }
    }

    fn has_rules(&self) -> bool {
        self.has_rules.load(Ordering::Acquire)
    }

    /// Returns the rule that blocks the stanza's sender or, for a relayed stanza, one of its original authors.
    fn rule_for_sender(&self, stanza: &Stanza) -> Option<BlockRule> {
        let blocking = |jid: &Jid| self.rule(jid).filter(BlockRule::is_block);
        blocking(stanza.from.as_ref()?).or_else(|| authors(stanza).iter().find_map(blocking))
    }

    /// If `rule` is a blocking rule, records a hit and returns `true`.
    fn record_hit(&self, rule: Option<BlockRule>) -> bool {
        let hits = &self.hits;
        let increment = |count: &mut u32| *count = count.saturating_add(1);
        match rule {
            Some(BlockRule::Entry(jid)) => increment(hits.lock().entries.entry(jid).or_default()),
            Some(BlockRule::SharedList(id)) => increment(hits.lock().lists.entry(id).or_default()),
            Some(BlockRule::Exemption(_)) | None => return false,
        }
        true
    }

    /// Routing stage that rejects a local client's stanza to a blocked JID.
    pub fn filter_client_stanza<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        self.check(flow).into()
    }

    /// Routing stage that rejects a stanza to or from a blocked JID. Stanzas from local clients are skipped, because
    /// `filter_client_stanza` has already checked them.
    pub fn filter_routed_stanza<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        if flow.sender_session.is_some() {
            return Verdict::Continue;
        }
        self.check(flow).into()
    }
}

impl Blocklist for ServerBlocklist {
    fn blocks(&self, jid: &Jid) -> bool {
        self.rule(jid).is_some_and(|rule| rule.is_block())
    }

    fn rejects_domain(&self, domain: &str) -> bool {
        if !self.has_rules() {
            return false;
        }
        let rules = self.rules.load();
        !rules.stored.has_exemption_in(domain) && self.record_hit(rules.find(domain))
    }

    fn rejects_stanza(&self, stanza: &Stanza) -> bool {
        self.has_rules() && !is_error_or_unavailable(stanza) && self.rule_for_sender(stanza).is_some()
    }

    fn rejects_stored_message(&self, row: &StoredMessage) -> bool {
        self.has_rules()
            && !row.is_delivered
            && Stanza::parse(&row.stanza).is_ok_and(|stanza| self.rejects_stanza(&stanza))
    }

    fn set_configured_domains(&self, domains: Vec<String>) {
        let configured = Arc::new(domains.into_iter().collect::<HashSet<_>>());
        if configured != self.rules.load().configured {
            self.update_rules(|rules| rules.configured = configured.clone());
        }
    }

    fn may_have_deleted(&self, message_id: LogId) -> bool {
        message_id.timestamp() <= *self.last_blocked_at.lock() + IN_FLIGHT_WINDOW
    }
}

fn is_error_or_unavailable(stanza: &Stanza) -> bool {
    stanza.kind.is_error() || stanza.kind == Kind::Presence(PresenceType::Unavailable)
}

/// Returns the original authors of a relayed message: a mediated invitation or decline (XEP-0045 §7.8.2), or a
/// multicast copy (XEP-0033 §4.6.7).
///
/// Groupchat messages are exempt, because bouncing one would make the room kick the recipient.
fn authors(stanza: &Stanza) -> Vec<Jid> {
    if !matches!(stanza.kind, Kind::Message(kind) if kind != MessageType::Groupchat) {
        return Vec::new();
    }
    let mut authors = inviters(stanza);
    for addresses in stanza.children.iter().filter(|child| child.is_in(ns::ADDRESSES)) {
        let addresses = addresses.to_element();
        let origins = addresses
            .elements()
            .filter(|address| address.get("type") == Some("ofrom"));
        authors.extend(origins.filter_map(|address| address.get("jid")?.parse::<Jid>().ok()));
    }
    authors
}
