//! Delivery of last published items to clients that come online (XEP-0060 §6.1.7, XEP-0163 §4.3.4).
//!
//! A client receives the last item of each node that it is subscribed to or *interested* in, meaning that it advertises
//! the node's `+notify` feature. Items are loaded a page at a time, and nearly all clients need only one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use jiff::Timestamp;
use protocol::{
    Jid, Kind, PresenceType, Stanza, ns,
    xep::{
        delay::Delay,
        pubsub::{Event, LastItem, SubscriptionOptions, SubscriptionState},
    },
};
use router::{Account, AffectedContacts, Contact, Context, Gap, Session, SharedGroupChange, SharedGroupIndex};
use storage::{ItemStart, LastItemCursor, LastItemOwners, LastItemsQuery, PubsubItem, RosterItem, Subscription};
use tokio::time::timeout;

use crate::{
    clients::{Capabilities, Interests},
    deferred_items::{self, DeferredNode},
    engine::Engine,
    fan_out::{FEATURE_NAME, has_blocked, notification_message},
    interest_changes::{self, CapsChange},
    legacy,
    node::Node,
    permissions::{Action, Roster},
    requests::to_published_item,
    resync::RecentNotifications,
};

/// Bytes charged against a client's rate limit for each capabilities change, which triggers a disco request or database
/// queries.
const CAPS_CHANGE_COST: usize = 2048;
/// Number of roster items above which a session's last items count as a large query.
const LARGE_ROSTER: usize = 100;
/// Number of new contacts up to which each is queried separately, rather than along with all members of their groups.
const MAX_SINGLE_QUERIES: usize = 20;

/// Builds a last-item notification with no recipient.
pub(crate) fn message(owner: &Jid, node: &Node, item: PubsubItem) -> Stanza {
    let delay = Delay::new(owner.clone(), item.published_at);
    let mut item = to_published_item(&node.config, item);
    if !node.config.delivers_payloads {
        item.payload = None;
    }
    notification_message(owner, node, &Event::Published(Some(item))).child(&delay.to_element())
}

/// A recipient of last items.
#[derive(Clone, Copy)]
struct Client<'a> {
    jid: &'a Jid,
    /// Names of the nodes that the client is interested in.
    names: &'a [String],
    /// Whether this is the client's initial presence, in which case its subscriptions are included.
    is_initial_presence: bool,
    skip: Skip,
}

/// The last items that a client does not need. The default skips none.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Skip {
    /// Skips the items published before this Unix time, in seconds.
    since: Option<i64>,
    /// Skips the pages that have been sent.
    pub(crate) after: Option<LastItemCursor>,
}

impl Skip {
    /// Skips only what both `self` and `other` do.
    pub(crate) fn intersect(self, other: Self) -> Self {
        Self {
            since: self.since.min(other.since),
            after: self.after.min(other.after),
        }
    }

    /// Returns the gap of a client that may not have received the other items.
    fn gap(self) -> Gap {
        self.since.map_or(Gap::LastItems, Gap::LastItemsSince)
    }
}

/// Sends last items to an available session. Items published before the Unix time `since` are skipped, unless the
/// client's interests are still unknown.
pub(crate) async fn send_to_session(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>, since: Option<i64>) {
    if session.account.is_anonymous {
        return;
    }
    let mut skip = Skip { since, after: None };
    let capabilities = session.presence().as_deref().and_then(Capabilities::from_presence);
    let interests = match &capabilities {
        Some(capabilities) => engine.clients.interests(&session.jid, capabilities),
        None => Some(Arc::default()),
    };

    if let Some(interests) = interests {
        if capabilities.is_some() {
            legacy::group_bookmarks::record_interests(session, &interests);
        }
        let needs_slot = capabilities.is_some() && needs_large_query(cx, &session.account);
        let slot = needs_slot.then(|| engine.large_queries.try_acquire());
        if let Ok(_slot) = slot.transpose() {
            skip.after = send_visible(engine, cx, session, interests.names(), true, skip).await;
            if skip.after.is_none() {
                return;
            }
        }
    } else {
        skip = Skip::default();
    }

    // Continue in the background. The client's response to a query can only be processed after this presence, and its
    // other stanzas should not wait for a slot or for further pages.
    session.add_cost(CAPS_CHANGE_COST);
    let change = CapsChange {
        capabilities,
        previous_interests: Arc::default(),
        is_initial_presence: true,
        skip,
    };
    interest_changes::send_later(engine, cx, session, change);
}

/// Returns whether loading the last items of the account's contacts needs a slot in [`Engine::large_queries`].
pub(crate) fn needs_large_query(cx: &Context, account: &Account) -> bool {
    let has_large_roster = account
        .loaded_profile()
        .is_some_and(|profile| profile.contacts().jids().count() > LARGE_ROSTER);
    has_large_roster || !cx.sharing().visible_groups(&account.jid).is_empty()
}

/// Sends a session the last items for interests added since its previous presence.
pub(crate) fn send_after_change(engine: &Arc<Engine>, cx: &Context, session: &Arc<Session>, before: &Stanza) {
    let before = Capabilities::from_presence(before);
    let capabilities = session.presence().as_deref().and_then(Capabilities::from_presence);
    let Some(capabilities) = capabilities.filter(|current| before.as_ref() != Some(current)) else {
        return;
    };
    if session.account.is_anonymous {
        return;
    }
    session.add_cost(CAPS_CHANGE_COST);
    let before = before.and_then(|before| engine.clients.interests(&session.jid, &before));
    let change = CapsChange {
        capabilities: Some(capabilities),
        previous_interests: before.unwrap_or_default(),
        is_initial_presence: false,
        skip: Skip::default(),
    };
    interest_changes::send_later(engine, cx, session, change);
}

/// Sends an account's last items to a contact who has just gained access to its presence.
pub(crate) async fn send_to_contact(engine: &Arc<Engine>, cx: &Context, account: &Jid, contact: &Jid) {
    send_from_owner(engine, cx, account, contact).await;
    for (client, capabilities) in engine.remote_clients.visible_to(account) {
        if client.bare_str() == contact.bare_str() {
            send_to_remote(engine, cx, account, &client, capabilities);
        }
    }
    // Ask peers to do the same for the contact's clients; see `on_peer_message`.
    let presence = Stanza::presence(PresenceType::Available).from(account.clone());
    cx.send_to_nodes(FEATURE_NAME, [contact], &presence);
}

/// Sends local clients the last items of the contacts, online or not, that they have gained through a shared group.
pub(crate) fn send_after_group_change(engine: &Arc<Engine>, cx: &Context, change: &SharedGroupChange) {
    let mut sessions = cx.all_local_sessions();
    sessions.retain(|session| {
        !session.account.is_anonymous
            && session.priority().is_some()
            && change.affected_contacts(&session.account.jid) != AffectedContacts::None
    });
    if sessions.is_empty() {
        return;
    }

    let engine = engine.clone();
    let context = cx.clone();
    let change = change.clone();
    // Each session costs a query, which must not delay the next group change.
    cx.spawn(async move {
        for session in sessions {
            send_from_new_contacts(&engine, &context, &change, &session).await;
        }
    });
}

async fn send_from_new_contacts(engine: &Arc<Engine>, cx: &Context, change: &SharedGroupChange, session: &Session) {
    let Some(interests) = interests_or_resync(engine, cx, session) else {
        return;
    };

    let account = &session.account;
    let contacts = new_contacts(change, account);
    let client = Client {
        jid: &session.jid,
        names: interests.names(),
        is_initial_presence: false,
        skip: Skip::default(),
    };
    if contacts.len() <= MAX_SINGLE_QUERIES {
        for contact in &contacts {
            let owners = LastItemOwners::One(contact.as_str());
            send_filtered(engine, cx, owners, client, |owner| owner == contact).await;
        }
        return;
    }

    let groups = change.after.visible_groups(&account.jid);
    let owners = LastItemOwners::VisibleTo(account.id, &groups);
    send_filtered(engine, cx, owners, client, |owner| contacts.contains(owner)).await;
}

/// Returns the contacts whose presence the account could not see before `change`.
fn new_contacts(change: &SharedGroupChange, account: &Account) -> BTreeSet<Jid> {
    let mut contacts: BTreeSet<Jid> = match change.affected_contacts(&account.jid) {
        AffectedContacts::None => BTreeSet::new(),
        AffectedContacts::Only(jids) => jids.iter().cloned().collect(),
        AffectedContacts::All => change.after.view(&account.jid).contacts.into_keys().collect(),
    };
    let viewer = account.jid.as_str();
    let profile = account.loaded_profile();
    contacts.retain(|contact| {
        let contact = contact.as_str();
        let is_subscribed = profile.is_some_and(|profile| {
            profile
                .contacts()
                .get(contact)
                .is_some_and(Contact::has_subscription_to)
        });
        !is_subscribed && !change.before.sees(viewer, contact) && change.after.sees(viewer, contact)
    });
    contacts
}

/// Sends an offline account's last items to a remote subscriber's client that has come online (XEP-0163 §4.3.4).
pub(crate) async fn send_from_offline_account(engine: &Arc<Engine>, cx: &Context, presence: &Stanza) {
    let (Some(client), Some(owner)) = (&presence.from, &presence.to) else {
        return;
    };
    if presence.kind != Kind::Presence(PresenceType::Available) {
        engine.offline_watchers.remove(owner, client);
        return;
    }
    let Some(capabilities) = Capabilities::from_presence(presence) else {
        return;
    };
    // Waiting for an unavailable database would stall the remote server's stream.
    if engine.offline_watchers.is_current(owner, client, &capabilities) || cx.storage().is_unavailable() {
        return;
    }

    let Some(permit) = engine.reserve_remote_client(cx.trust_policy().origin(client)) else {
        return;
    };
    let Ok(Some(account)) = cx.find_account(owner).await else {
        return;
    };
    let Ok(profile) = account.profile(cx.storage()).await else {
        return;
    };
    if account.shares_presence_with(client.bare_str()) && !profile.blocked().matches(client) {
        engine.remote_clients.remove(owner, client);
        engine.offline_watchers.add(owner, client.clone(), capabilities.clone());
        // The background task reserves its own slot.
        drop(permit);
        send_to_remote(engine, cx, owner, client, capabilities);
    }
}

/// Handles a stanza from a cluster peer for a locally connected account.
///
/// A message stanza is a notification to deliver to the account's interested clients. A presence stanza is an internal
/// request to send those clients the last items of the account in its `from` attribute.
pub(crate) async fn on_peer_message(engine: &Arc<Engine>, cx: &Context, account: &Arc<Account>, stanza: &Stanza) {
    match (stanza.kind, &stanza.from, Event::extract_node(stanza)) {
        (Kind::Message(_), Some(owner), Some(node)) => {
            engine.recent_notifications.record(owner, &node);
            legacy::on_notification(engine, cx, account, stanza).await;
            for notification in engine.messages_for_clients(cx, &account.jid, &node, stanza) {
                notification.send(cx).await;
            }
        }
        (Kind::Presence(_), Some(owner), _) => send_from_owner(engine, cx, owner, &account.jid).await,
        _ => {}
    }
}

/// Sends one owner's last items to the locally connected clients of `account`.
async fn send_from_owner(engine: &Arc<Engine>, cx: &Context, owner: &Jid, account: &Jid) {
    for session in cx.local_sessions(account) {
        if let Some(interests) = interests_or_resync(engine, cx, &session) {
            let client = Client {
                jid: &session.jid,
                names: interests.names(),
                is_initial_presence: false,
                skip: Skip::default(),
            };
            send(engine, cx, LastItemOwners::One(owner.as_str()), client).await;
        }
    }
}

/// Returns a session's interests, if it has any and they are cached.
///
/// On a cache miss, schedules a resync, which queries the client and sends it all last items. No query need be pending,
/// because the session may have moved here from another cluster node, or its hash may have been evicted.
fn interests_or_resync(engine: &Engine, cx: &Context, session: &Session) -> Option<Arc<Interests>> {
    let capabilities = session.presence().as_deref().and_then(Capabilities::from_presence)?;
    let Some(interests) = engine.clients.interests(&session.jid, &capabilities) else {
        send_again(cx, &session.jid, Gap::LastItems);
        return None;
    };
    (!interests.names().is_empty()).then_some(interests)
}

/// Sends an account's last items to a remote client that is subscribed to its presence.
pub(crate) fn send_to_remote(
    engine: &Arc<Engine>,
    cx: &Context,
    account: &Jid,
    client: &Jid,
    capabilities: Capabilities,
) {
    let Some(permit) = engine.reserve_remote_client(cx.trust_policy().origin(client)) else {
        return;
    };
    let account = account.clone();
    let queried = client.clone();
    let recipient = client.clone();
    let task_engine = engine.clone();
    engine.with_interests(
        cx,
        account.clone(),
        queried,
        capabilities,
        move |cx, interests| async move {
            let _permit = permit;
            if !interests.names().is_empty() {
                let client = Client {
                    jid: &recipient,
                    names: interests.names(),
                    is_initial_presence: false,
                    skip: Skip::default(),
                };
                let _slot = task_engine.remote_queries.acquire().await;
                send(&task_engine, &cx, LastItemOwners::One(account.as_str()), client).await;
            }
        },
    );
}

/// Sends a session one page of the last items from its own account and from every account whose presence it can see.
/// Returns the position of the next page, if there may be one.
pub(crate) async fn send_visible(
    engine: &Arc<Engine>,
    cx: &Context,
    session: &Session,
    names: &[String],
    is_initial_presence: bool,
    skip: Skip,
) -> Option<LastItemCursor> {
    let account = &session.account;
    let groups = cx.sharing().visible_groups(&account.jid);
    let owners = LastItemOwners::VisibleTo(account.id, &groups);
    let client = Client {
        jid: &session.jid,
        names,
        is_initial_presence,
        skip,
    };
    let next = send_page(engine, cx, owners, client, |_| true).await;
    if skip.after.is_some() || !names.iter().any(|name| name == ns::LEGACY_BOOKMARKS) {
        return next;
    }

    let read = ItemRead::start(engine, cx);
    if let Some(message) = legacy::last_bookmarks(cx, account).await {
        cx.send(message.to(session.jid.clone())).await;
        let key = RecentNotifications::key(&account.jid, ns::LEGACY_BOOKMARKS);
        read.finish(engine, cx, &session.jid, &[key]);
    }
    next
}

async fn send(engine: &Arc<Engine>, cx: &Context, owners: LastItemOwners<'_>, client: Client<'_>) {
    send_filtered(engine, cx, owners, client, |_| true).await;
}

/// Sends all last items of those `owners` that `is_wanted` accepts.
async fn send_filtered(
    engine: &Arc<Engine>,
    cx: &Context,
    owners: LastItemOwners<'_>,
    mut client: Client<'_>,
    is_wanted: impl Fn(&Jid) -> bool + Copy,
) {
    while let Some(next) = send_page(engine, cx, owners, client, is_wanted).await {
        client.skip.after = Some(next);
    }
}

/// Sends one page of last items, and resyncs if a notification may have overtaken one. Returns the position of the next
/// page, if there may be one.
async fn send_page(
    engine: &Arc<Engine>,
    cx: &Context,
    owners: LastItemOwners<'_>,
    client: Client<'_>,
    is_wanted: impl Fn(&Jid) -> bool,
) -> Option<LastItemCursor> {
    let to = client.jid;
    let read = ItemRead::start(engine, cx);

    let (mut items, next) = load(engine, cx, owners, client).await;
    items.retain(|item| is_wanted(&item.from));
    let keys: Vec<u64> = items
        .iter()
        .map(|item| RecentNotifications::key(&item.from, item.node.name()))
        .collect();
    deliver(engine, cx, to, items).await;

    read.finish(engine, cx, to, &keys);
    // This node does not see the notifications of a session that has moved away.
    if cx.session_node(to).is_some_and(|node| node != cx.node()) {
        send_again(cx, to, client.skip.gap());
        return None;
    }
    next
}

/// Spans the reading and sending of last items, during which a newer notification can overtake them.
pub(crate) struct ItemRead {
    position: u64,
    racing_items: Gap,
}

impl ItemRead {
    pub(crate) fn start(engine: &Engine, cx: &Context) -> Self {
        Self {
            position: engine.recent_notifications.position(),
            racing_items: Gap::recent_items(cx, Duration::ZERO),
        }
    }

    /// Schedules a resync if any of the items that were sent, identified by `keys`, may have been overtaken.
    pub(crate) fn finish(self, engine: &Engine, cx: &Context, client: &Jid, keys: &[u64]) {
        if engine.recent_notifications.includes_since(self.position, keys) {
            send_again(cx, client, self.racing_items);
        }
    }
}

/// Loads one page of last items. Returns those that the client wants and may read, and the position of the next page.
async fn load(
    engine: &Arc<Engine>,
    cx: &Context,
    owners: LastItemOwners<'_>,
    client: Client<'_>,
) -> (Vec<OutgoingItem>, Option<LastItemCursor>) {
    let query = LastItemsQuery {
        jid: client.jid.bare_str(),
        domain: client.jid.domain(),
        full_jid: client.jid.as_str(),
        owners,
        names: client.names,
        service_config_filter: LastItem::OnSubscriptionAndPresence.as_str(),
        published_since: client.skip.since.and_then(|since| Timestamp::from_second(since).ok()),
        after: client.skip.after,
    };
    let found = match cx.storage().pubsub().last_items(&query).await {
        Ok(found) => found,
        Err(error) => {
            tracing::warn!(target: "pubsub", %error, "failed to load last items");
            if error.is_transient() {
                send_again(cx, client.jid, client.skip.gap());
            }
            return (Vec::new(), None);
        }
    };
    let next = query.next_page(&found);

    let sharing = cx.sharing();
    let mut items = Vec::new();
    for last in found {
        let Some(outgoing) = select_item(engine, &sharing, last, &client) else {
            continue;
        };
        if !is_publisher_blocked(cx, client.jid, &outgoing.from, &outgoing.item).await {
            items.push(outgoing);
        }
    }
    (items, next)
}

/// Makes the resync send a local client its last items again.
pub(crate) fn send_again(cx: &Context, client: &Jid, gap: Gap) {
    if cx.is_bound(client) {
        cx.resync().gaps.add_by_jid(cx, client, gap);
    }
}

/// Returns whether `client` has blocked the publisher of a service's item. Such items are not sent from the publisher's
/// JID, so the usual blocklist check would miss them.
pub(crate) async fn is_publisher_blocked(cx: &Context, client: &Jid, from: &Jid, item: &PubsubItem) -> bool {
    let is_relayed = from.local().is_none();
    match is_relayed.then(|| item.publisher.parse::<Jid>()) {
        Some(Ok(publisher)) => has_blocked(cx, client, &publisher).await,
        _ => false,
    }
}

/// Delivers last items with backpressure.
///
/// Overflowing a session's inbox would close it, so a slow client's remaining items are handed to a background task
/// instead of blocking the caller.
async fn deliver(engine: &Arc<Engine>, cx: &Context, client: &Jid, outgoing: Vec<OutgoingItem>) {
    let session = cx
        .local_sessions(client)
        .into_iter()
        .find(|session| session.jid == *client);
    let mut outgoing = outgoing.into_iter();
    while let Some(item) = outgoing.next() {
        if let Some(session) = &session
            && timeout(Duration::ZERO, session.inbox.until_half_empty()).await.is_err()
        {
            let rest = std::iter::once(item).chain(outgoing);
            let rest = rest.map(|outgoing| (outgoing.deferred_node(client), outgoing.item.ordinal));
            deferred_items::send_later(engine, cx, session, rest);
            return;
        }
        item.send(cx, client).await;
    }
}

/// A last item that should be sent to a client.
struct OutgoingItem {
    /// The account or service that the notification is sent from.
    from: Jid,
    node: Node,
    item: PubsubItem,
    /// Whether the payload still has to be loaded separately.
    has_large_payload: bool,
    reason: DeliveryReason,
}

/// The reason a client receives a last item.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DeliveryReason {
    /// The client's capabilities express interest in a contact's node (XEP-0163 §4.2).
    Interest,
    /// The user subscribed to the node.
    Subscription,
    /// A node owner subscribed the user.
    OwnerSubscription,
}

/// Sends a last item, subject to the same checks as a live notification with this `reason`.
pub(crate) async fn send_item(
    cx: &Context,
    from: &Jid,
    node: &Node,
    item: PubsubItem,
    reason: DeliveryReason,
    to: &Jid,
) {
    let cx = match reason {
        DeliveryReason::Interest => return cx.send(message(from, node, item).to(to.clone())).await,
        DeliveryReason::Subscription => cx.without_initiator(),
        DeliveryReason::OwnerSubscription => {
            cx.on_behalf_of(&node.stored.creator.parse::<Jid>().unwrap_or_else(|_| from.clone()))
        }
    };
    let publisher = item.publisher.parse::<Jid>().unwrap_or_else(|_| from.clone());
    cx.send_notification(&publisher, message(from, node, item).to(to.clone()))
        .await;
}

impl OutgoingItem {
    fn deferred_node(&self, client: &Jid) -> DeferredNode {
        DeferredNode {
            is_foreign: self.node.stored.owner != client.bare_str(),
            node_id: self.node.stored.id(),
            reason: self.reason,
        }
    }

    async fn send(mut self, cx: &Context, client: &Jid) {
        if self.has_large_payload {
            let newest = ItemStart::Before(i64::MAX);
            match cx.storage().pubsub().items(&self.node.stored, newest, 1).await {
                Ok(items) => match items.into_iter().next() {
                    Some(item) => self.item = item,
                    // The item was removed or the node was reconfigured in the meantime.
                    None => return,
                },
                Err(error) => {
                    tracing::warn!(target: "pubsub", %error, "failed to load last item");
                    if error.is_transient() {
                        send_again(cx, client, Gap::LastItems);
                    }
                    return;
                }
            }
        }
        send_item(cx, &self.from, &self.node, self.item, self.reason, client).await;
    }
}

/// Returns the item if the client wants it and is allowed to read it.
fn select_item(
    engine: &Engine,
    sharing: &SharedGroupIndex,
    last: storage::LastItem,
    client: &Client<'_>,
) -> Option<OutgoingItem> {
    let bare_jid = client.jid.bare_str();
    let owner: Jid = last.node.owner.parse().ok()?;
    let node = Node::from_stored(bare_jid, last.node, &last.relation);
    let roster = StoredRoster {
        owner: owner.as_str(),
        contact: last.contact.as_ref(),
        sharing,
    };

    let options = last.options.as_deref().map(SubscriptionOptions::from_stored);
    let has_subscribed = node.subscription == SubscriptionState::Subscribed
        && options.is_some_and(|options| options.delivers)
        && client.is_initial_presence;
    let is_interested = owner.local().is_some() && client.names.iter().any(|name| name == node.name());
    let should_send = node.config.delivers_notifications
        && node.config.last_item == LastItem::OnSubscriptionAndPresence
        && (has_subscribed || is_interested)
        && node.entity(bare_jid).check(Action::Read, &node.config, &roster).is_ok();

    let from = sender(engine, owner.as_str())?;
    let reason = match options {
        // This takes precedence over interest, which skips the policy checks. Otherwise a stranger could bypass them by
        // subscribing the user to a node whose name every client is interested in.
        Some(options) if options.is_unrequested => DeliveryReason::OwnerSubscription,
        _ if is_interested => DeliveryReason::Interest,
        _ => DeliveryReason::Subscription,
    };
    should_send.then_some(OutgoingItem {
        reason,
        from,
        node,
        item: last.item,
        has_large_payload: last.has_large_payload,
    })
}

/// Returns the JID that an owner's notifications come from: the account itself, or the host's service.
pub(crate) fn sender(engine: &Engine, owner: &str) -> Option<Jid> {
    let owner: Jid = owner.parse().ok()?;
    match owner.local() {
        Some(_) => Some(owner),
        None => engine.service_domain(owner.as_str()),
    }
}

/// The owner's roster entry for the recipient, which the database returns with each item for access checks.
struct StoredRoster<'a> {
    owner: &'a str,
    contact: Option<&'a RosterItem>,
    /// Shared groups, which make users contacts without a roster entry.
    sharing: &'a SharedGroupIndex,
}

impl Roster for StoredRoster<'_> {
    fn shares_presence_with(&self, bare_jid: &str) -> bool {
        let is_subscribed = |item: &RosterItem| matches!(item.subscription, Subscription::From | Subscription::Both);
        self.contact.is_some_and(is_subscribed) || self.sharing.sees(bare_jid, self.owner)
    }

    fn is_in_any_group(&self, bare_jid: &str, groups: &[String]) -> bool {
        let roster_groups = self.contact.into_iter().flat_map(|contact| &contact.groups);
        let shared = self.sharing.subscription(self.owner, bare_jid).groups;
        roster_groups.chain(&shared).any(|group| groups.contains(group))
    }
}
