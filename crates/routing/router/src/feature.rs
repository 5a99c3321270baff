//! The [`Feature`] trait for protocol extensions. Each feature has its own file in the `im` crate and an entry in that
//! crate's feature table.

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use protocol::{Condition, Element, Jid, Stanza, StanzaError, xep::Xep, xep::disco::Item};
use storage::SessionData;

use crate::{
    Account, Context, Features, FilterResult, Gap, Phase, Profile, Providers, Request, RoutingState, Session,
    SessionEntry, SharedGroupChange, Side,
};

/// A protocol extension.
///
/// Every method except `name` defaults to a no-op, so an `impl` lists exactly the events that the feature handles.
#[async_trait]
pub trait Feature: Any + Send + Sync {
    /// Returns the name used for the feature in file names, configuration, log targets and metrics.
    fn name(&self) -> &'static str;

    /// Returns the XEPs that the feature implements.
    fn xeps(&self) -> &'static [Xep] {
        &[]
    }

    /// Registers the feature in [`Providers`]. A provider performs a task that the router delegates to
    /// exactly one feature, such as offline storage. Called once, when the router is created.
    fn connect(self: Arc<Self>, _ports: &mut Providers) {}

    /// Returns the IQ payloads that the feature handles. Service discovery advertises their namespaces.
    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[]
    }

    /// Handles an IQ request whose payload is listed in [`Feature::iq_payloads`].
    async fn handle_iq(&self, _request: &Request) -> IqResult {
        Err(Condition::ServiceUnavailable.into())
    }

    /// Handles a disco#info or disco#items request for a disco node of a host or account. Returns `None` if the feature
    /// does not own the node, or the node is hidden from the sender.
    async fn handle_disco_node(&self, _node: &str, _request: &Request) -> Option<IqResult> {
        None
    }

    /// Returns the feature's service discovery entries under the current settings.
    fn disco(&self) -> Disco {
        Disco::default()
    }

    /// Returns the account's disco#items entries that are visible to the sender.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    async fn account_items(&self, _request: &Request) -> Result<Vec<Item>, StanzaError> {
        Ok(Vec::new())
    }

    /// Returns the stream feature to offer after authentication (RFC 6120 §4.3.2), given all installed features and the
    /// stream's host.
    fn stream_feature(&self, _all: &Features, _host: &str) -> Option<Element> {
        None
    }

    /// Called when a client binds its resource during login (XEP-0386). `request` is the client's `<bind/>` element.
    /// Returns an element to include in the response.
    async fn on_bind2(&self, _cx: &Context, _session: &Arc<Session>, _request: &Element) -> Option<Element> {
        None
    }

    /// Returns the sides and phases in which the feature filters stanzas.
    fn filters(&self) -> &'static [(Side, Phase)] {
        &[]
    }

    /// Filters a stanza in one of the phases listed by [`Feature::filters`].
    fn filter(&self, _side: Side, _phase: Phase, _flow: &mut RoutingState<'_>) -> FilterResult {
        FilterResult::Continue
    }

    /// Checks that the recipient still accepts a message that passed the filters earlier. During a failure, a message can
    /// wait a long time for the account's sequencer. Only called on features that filter on [`Side::Receiving`].
    fn recheck(&self, _flow: &RoutingState<'_>) -> FilterResult {
        FilterResult::Continue
    }

    /// Called after a session is bound, before its first stanza is handled.
    ///
    /// This runs on every login, so implementations should use the preloaded `data` instead of querying the database.
    /// `data` is `None` for a guest or during a database outage.
    async fn session_bound(&self, _cx: &Context, _session: &Arc<Session>, _data: Option<&SessionData>) {}

    /// Called when a session sends its initial presence (RFC 6121 §4.2). If the session moves before all features have
    /// returned, its new node calls this again.
    async fn session_available(&self, _cx: &Context, _session: &Arc<Session>) {}

    /// Called when an available session updates its presence. `before` is the previous presence.
    fn presence_changed(&self, _cx: &Context, _session: &Arc<Session>, _before: &Stanza) {}

    /// Called when the account's local sessions receive available or unavailable presence from a remote server or a
    /// component.
    fn remote_presence(&self, _cx: &Context, _account: &Arc<Account>, _presence: &Stanza) {}

    /// Like [`Self::remote_presence`], for a bare JID that has no session on any node. The account may not exist, and
    /// its blocklist has not been applied.
    async fn remote_presence_while_offline(&self, _cx: &Context, _presence: &Stanza) {}

    /// Called when a contact gains access to the account's presence, after that presence has been sent.
    async fn watcher_added(&self, _cx: &Context, _account: &Account, _contact: &Jid) {}

    /// Called when a session has ended, before its resource is released.
    async fn session_ended(&self, _cx: &Context, _session: &Arc<Session>) {}

    /// Called after this node has joined a cluster and published the session to its peers.
    async fn session_joined_cluster(&self, _cx: &Context, _session: &Arc<Session>) {}

    /// Called when this node has rejoined a cluster and is about to end the session silently, because a peer has a copy
    /// that was restored from the database. Unlike after a move, that copy lacks whatever was delivered here.
    fn session_yielded(&self, _cx: &Context, _session: &Session) {}

    /// Called when a session moves to this node through stream resumption. Some peers may not have seen the move yet.
    async fn session_moved(&self, _cx: &Context, _session: &Arc<Session>) {}

    /// Called after the session's state is saved to the database, which allows a peer to restore the session if this
    /// node goes down.
    async fn session_persisted(&self, _cx: &Context, _session: &Arc<Session>) {}

    /// Called when remote sessions were lost with their node. Every surviving node is notified once per session.
    async fn sessions_lost(&self, _cx: &Context, _lost: &[Arc<SessionEntry>]) {}

    /// Called for sessions that ended or became unavailable shortly before their node was lost, and whose unavailable
    /// presence never reached this node. The entries reflect their last available state. A newer session may already be
    /// using the same full JID.
    async fn unavailable_presence_lost(&self, _cx: &Context, _departed: &[Arc<SessionEntry>]) {}

    /// Called when a message arrives from the same feature on `node`, before [`Self::on_peer_message`] and even if none
    /// of its accounts has a local session.
    fn peer_message_arrived(&self, _node: u64, _stanza: &Stanza) {}

    /// Handles a message that the same feature on a peer sent with [`Context::send_to_nodes`], for an account with
    /// local sessions. [`Context::send_to_account_nodes`] also calls this on the sending node.
    async fn on_peer_message(&self, _cx: &Context, _account: &Arc<Account>, _stanza: Stanza) {}

    /// Returns whether [`Self::late_node_message`] should be called.
    fn wants_late_messages(&self) -> bool {
        false
    }

    /// Called instead of [`Self::on_peer_message`] if the account's last local session ended or moved while the message
    /// was in transit.
    async fn late_node_message(&self, _cx: &Context, _stanza: Stanza) {}

    /// Called when reloading an account from the database reveals a roster or blocklist change that this node missed.
    /// The account already has the new data, and `before` holds the old. Each node notifies only its own sessions.
    async fn profile_resynced(&self, _cx: &Context, _account: &Arc<Account>, _before: &Profile) {}

    /// Returns the gaps of a session that moved away before [`Self::on_peer_message`] could handle `notice`.
    fn gaps_for(&self, _notice: &Stanza) -> Vec<Gap> {
        Vec::new()
    }

    /// Sends a session the current state for a gap, if it concerns this feature. To retry, add the gap again.
    async fn fill_gap(&self, _cx: &Context, _session: &Arc<Session>, _gap: &Gap) {}

    /// Called before an account is deleted, while its data is still in the database.
    async fn account_removed(&self, _cx: &Context, _account: &Arc<Account>) {}

    /// Called on every node when the server-wide blocklist may have grown. Returns the number of occupants removed from
    /// this node's rooms.
    async fn blocklist_grown(&self, _cx: &Context) -> u64 {
        0
    }

    /// Handles a message addressed to a host. Returns `false` if the message is not for this feature.
    async fn host_message(&self, _cx: &Context, _message: &Stanza) -> bool {
        false
    }

    /// Called when feature settings may have changed. Requests always see the current settings, so this is only needed
    /// for changes that must reach users immediately.
    async fn settings_changed(&self, _cx: &Context) {}

    /// Called when shared groups change. Each node notifies its own sessions.
    async fn sharing_changed(&self, _cx: &Context, _change: &SharedGroupChange) {}
}

/// Identifies a kind of IQ request by recipient, payload element name and namespace.
pub type IqPayload = (IqTarget, &'static str, &'static str);

/// The response to an IQ request: an optional result payload, or an error.
pub type IqResult = Result<Option<Element>, StanzaError>;

/// A feature's service discovery entries (XEP-0030), in addition to the namespaces from [`Feature::iq_payloads`].
#[derive(Debug, Default)]
pub struct Disco {
    /// Whether the feature is disabled, in which case nothing is advertised for it.
    pub is_disabled: bool,
    /// Features advertised by hosts.
    pub host: &'static [&'static str],
    /// Extended information form advertised by hosts (XEP-0128).
    pub host_form: Option<Element>,
    /// Features advertised by every account.
    pub account: &'static [&'static str],
    /// Features that an account advertises only to its own clients.
    pub own_account: &'static [&'static str],
    /// Additional identities advertised by every account, as `(category, type)` pairs.
    pub account_identities: &'static [(&'static str, &'static str)],
    /// Features that a client can request inline during resource binding (XEP-0386).
    pub inline: &'static [&'static str],
}

/// Recipient of an IQ request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IqTarget {
    /// A host, addressed by its domain.
    Host,
    /// An account, addressed by one of its own clients.
    OwnAccount,
    /// An account, addressed by any sender. The handler must authorize the sender, and must respond identically for a
    /// nonexistent account and for one that is hidden from the sender.
    AnyAccount,
}
