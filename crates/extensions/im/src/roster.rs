//! RFC 6121 §2: roster management, including roster versioning (§2.6, originally XEP-0237).
//!
//! The roster that a client sees merges the user's personal roster with the contacts from shared groups, which
//! administrators manage. Its version therefore has two parts: the personal roster's version and a fingerprint of the
//! shared groups.

use std::sync::Arc;

use protocol::{Condition, Element, Jid, Stanza, StanzaError, ns};
use router::{
    Account, Contact, Contacts, Context, Feature, Features, Gap, IqPayload, IqResult, IqTarget, Profile, Request,
    Session, SharedSubscription, Xep, async_trait,
};
use storage::{RosterDelta, RosterEdit, RosterEditOutcome, RosterItem, Subscription};

use crate::{
    LiveSettings, RosterSettings,
    contact::{State, audience, check_roster_limit, end_subscriptions, missed_changes, push, push_order, roster_quota},
    errors,
};

/// Maximum number of changes pushed individually after login. A client that is further behind gets the full roster.
const MAX_PUSHES: usize = 100;
/// Maximum combined size of one contact's group names.
const MAX_GROUPS_BYTES: usize = 4096;

/// Handles roster gets and sets.
pub(crate) struct Roster {
    settings: LiveSettings,
}

impl Roster {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
        })
    }
}

#[async_trait]
impl Feature for Roster {
    fn name(&self) -> &'static str {
        "roster"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(237, "1.3")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[(IqTarget::OwnAccount, "query", ns::ROSTER)]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        if !request.is_set() {
            let session = request.sender_session.as_ref();
            let session = session.ok_or_else(|| errors::hidden_account(request))?;
            return get(request, session).await;
        }
        let account = errors::require_account(request)?;
        let settings = self.settings.load().roster.clone();
        match Edit::parse(&request.payload, account, &settings)? {
            Edit::Put(contact, details) => {
                put(
                    &request.cx,
                    account,
                    &contact,
                    (details, forced_subscription(request)),
                    &settings,
                )
                .await
            }
            Edit::Remove(raw_jid) => remove(&request.cx, account, &raw_jid).await,
        }
    }

    fn stream_feature(&self, _all: &Features, _host: &str) -> Option<Element> {
        Some(Element::new("ver", ns::ROSTER_VERSIONING))
    }

    async fn session_bound(&self, cx: &Context, session: &Arc<Session>, _data: Option<&storage::SessionData>) {
        settle_earlier_changes(cx, &session.account).await;
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        settle_earlier_changes(cx, &session.account).await;
    }

    fn gaps_for(&self, notice: &Stanza) -> Vec<Gap> {
        push::item_jids(notice).into_iter().map(Gap::RosterItem).collect()
    }

    async fn fill_gap(&self, cx: &Context, session: &Arc<Session>, gap: &Gap) {
        match gap {
            Gap::RosterSince(version) => push_order::schedule_changes_since(cx, session, *version).await,
            Gap::RosterItem(jid) => {
                if session.is_interested() {
                    push_order::push_again(cx, session, jid).await;
                }
                missed_changes::on_roster_item(cx, session, jid);
            }
            _ => {}
        }
    }

    async fn profile_resynced(&self, cx: &Context, account: &Arc<Account>, before: &Profile) {
        push_order::push_differences(cx, account, before).await;
        audience::update_watchers(cx, account, before).await;
        audience::catch_up_with_new_contacts(cx, account, before).await;
    }

    /// Pushes a roster change made on another node.
    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, push: Stanza) {
        push_order::push_peer_change(cx, account, &push).await;
    }
}

/// Keeps the resync from pushing changes that predate the account's first session on this node.
async fn settle_earlier_changes(cx: &Context, account: &Account) {
    let is_first = cx.local_sessions(&account.jid).len() == 1;
    if is_first && account.loaded_profile().is_some() && account.profile(cx.storage()).await.is_ok() {
        account.push_ledger.settle();
    }
}

/// Returns the full roster (§2.1.4), or an empty result followed by the changes since the client's version (§2.6.3).
async fn get(request: &Request, session: &Session) -> IqResult {
    let account = &session.account;
    // Holding the lock orders later pushes after this response.
    let mut pushed_version = account.roster_push_lock().await;
    let is_first_request = !session.is_interested();
    session.set_interested();
    if account.is_anonymous {
        return Ok(Some(Element::new("query", ns::ROSTER)));
    }

    let client_version = request.payload.get("ver");
    let unavailable = |error| request.cx.unavailable("reading a roster", &error);
    let roster = request.cx.storage().roster();
    let fingerprint = account.shared_roster_fingerprint();
    let cached = cached_roster(&request.cx, session, is_first_request).await;
    // The changes that the cache lacks have been pushed already, so this session would never get them.
    let cached = cached.filter(|contacts| !push_order::is_behind_pushes(account, contacts, *pushed_version));
    let changes_since = async |version| match &cached {
        Some(contacts) if contacts.version() == version => Ok(RosterDelta::Changes(Vec::new())),
        Some(_) if request.cx.storage().is_unavailable() => Ok(RosterDelta::Full),
        _ => roster.changes_since(account.id, version).await,
    };
    if let Some((version, client_fingerprint)) = client_version.and_then(push::parse_version)
        && client_fingerprint == fingerprint
        && let RosterDelta::Changes(changes) = changes_since(version).await.map_err(unavailable)?
        && changes.len() <= MAX_PUSHES
    {
        let newest = changes.last().map_or(version, |(version, _)| *version);
        push_order::set_baseline(&request.cx, session, &mut pushed_version, newest);
        request.hold_lock(pushed_version);
        for (version, change) in changes {
            let item = push_order::changed_item(account, &change);
            request.send(push::item_push(
                &session.jid,
                item,
                &push::format_version(version, fingerprint),
            ));
        }
        return Ok(None);
    }

    let (items, version) = match &cached {
        Some(contacts) => {
            let mut items: Vec<RosterItem> = contacts.iter().map(Contact::to_item).collect();
            items.sort_unstable_by(|one, other| one.jid.cmp(&other.jid));
            (items, contacts.version())
        }
        None => roster.load(account.id).await.map_err(unavailable)?,
    };
    push_order::set_baseline(&request.cx, session, &mut pushed_version, version);
    request.hold_lock(pushed_version);

    let mut view = account.shared_roster();
    let version = push::format_version(version, view.fingerprint);
    let personal = items.iter().filter(|item| item.listed);
    let personal: Vec<Element> = personal
        .filter_map(|item| {
            view.contacts.remove(item.jid.as_str());
            push::item_for_client(&item.jid, Some(item), &account.shared_subscription(&item.jid))
        })
        .collect();
    let shared = view.contacts.iter();
    let shared = shared.filter_map(|(jid, subscription)| push::item_for_client(jid.as_str(), None, subscription));
    let query = Element::new("query", ns::ROSTER)
        .maybe_attr("ver", client_version.map(|_| version))
        .children_from(personal.into_iter().chain(shared));
    Ok(Some(query))
}

/// Returns the cached roster if it can serve the request. That is the case for a session's first request, because login
/// has just checked the version against the database, and whenever the database is unavailable.
async fn cached_roster(cx: &Context, session: &Session, is_first_request: bool) -> Option<Arc<Contacts>> {
    let stored_version = if is_first_request {
        session.recent_roster_version()
    } else {
        None
    };
    let is_database_down = cx.storage().is_unavailable();
    if stored_version.is_none() && !is_database_down {
        return None;
    }
    let contacts = Arc::clone(&session.account.profile(cx.storage()).await.ok()?.contacts());
    (is_database_down || contacts.is_complete() && Some(contacts.version()) >= stored_version).then_some(contacts)
}

/// Returns the subscription state that an administrator's request sets. Clients cannot set one (§2.1.2.5).
fn forced_subscription(request: &Request) -> Option<Subscription> {
    if request.sender_session.is_some() {
        return None;
    }
    let item = request.payload.find("item", ns::ROSTER)?;
    let all = [
        Subscription::None,
        Subscription::To,
        Subscription::From,
        Subscription::Both,
    ];
    all.into_iter()
        .find(|state| item.get("subscription") == Some(state.name()))
}

/// Adds (§2.3) or updates (§2.4) a contact. The subscription state is preserved unless `subscription` overrides it.
async fn put(
    cx: &Context,
    account: &Account,
    contact: &Jid,
    (details, subscription): (ItemDetails, Option<Subscription>),
    settings: &RosterSettings,
) -> IqResult {
    check_roster_limit(account, contact, settings)?;
    let shared = account.shared_subscription(contact.as_str());
    let details = details.without_shared_groups(&shared);
    let decide = |item: Option<&RosterItem>| {
        if shared.to && details.is_empty() && State::from_item(item) == State::default() {
            // The item adds nothing to what the shared group already provides.
            return RosterEdit::Remove;
        }
        let mut item = item.cloned().unwrap_or_default();
        (item.name, item.groups, item.listed) = (details.name, details.groups, true);
        if let Some(subscription) = subscription {
            item.subscription = subscription;
            item.ask &= !matches!(subscription, Subscription::To | Subscription::Both);
            item.pending_in
                .take_if(|_| matches!(subscription, Subscription::From | Subscription::Both));
        }
        RosterEdit::Put(item)
    };
    let edit = push_order::edit(cx, account, contact, roster_quota(settings), decide)
        .await
        .map_err(|error| errors::storage(cx, "changing a contact", &error, Condition::NotAcceptable))?;
    edit.confirm(cx, account).await;
    Ok(None)
}

/// Removes a contact and cancels subscriptions in both directions (§2.5). For a shared contact, this removes only the
/// user's customizations and pushes what remains, or fails if there are none.
///
/// Legacy items may hold a JID that is no longer valid, or the account's own JID. Removing those sends no
/// cancellations.
async fn remove(cx: &Context, account: &Account, raw_jid: &str) -> IqResult {
    let contact = bare_jid(raw_jid);
    let normalized = contact.as_ref().map_or(raw_jid, Jid::as_str);
    let mut edited = remove_item(cx, account, normalized).await?;
    if edited.before.is_none() && normalized != raw_jid {
        edited = remove_item(cx, account, raw_jid).await?;
    }
    let (Some(before), None) = (&edited.before, &edited.after) else {
        return Err(not_removable(account, &contact?));
    };
    if let Ok(contact) = &contact
        && *contact != account.jid
    {
        end_subscriptions(cx, account, contact, State::from_item(Some(before))).await;
    }
    Ok(None)
}

/// Removes the item stored under `raw_jid` and pushes the change.
async fn remove_item(cx: &Context, account: &Account, raw_jid: &str) -> Result<RosterEditOutcome, StanzaError> {
    let removed = push_order::remove(cx, account, raw_jid)
        .await
        .map_err(|error| errors::storage(cx, "removing a contact", &error, Condition::NotAcceptable))?;
    Ok(removed.push(cx, account).await)
}

/// Returns the error for removing a contact that comes from a shared group or does not exist.
fn not_removable(account: &Account, contact: &Jid) -> StanzaError {
    let shared = account.shared_subscription(contact.as_str());
    match shared.groups.first() {
        Some(group) => StanzaError::with_text(
            Condition::NotAllowed,
            format!("this contact is shared with you by the group {group}; only an administrator can remove it"),
        ),
        None => Condition::ItemNotFound.into(),
    }
}

/// The client-editable fields of a roster item.
#[derive(Debug, PartialEq, Eq)]
struct ItemDetails {
    name: String,
    groups: Vec<String>,
}

impl ItemDetails {
    /// Strips the name and groups that merely repeat what shared groups provide. If they were stored in the personal
    /// roster, they would go stale when an administrator changes the shared group.
    fn without_shared_groups(mut self, shared: &SharedSubscription) -> Self {
        self.groups.retain(|group| !shared.groups.contains(group));
        if self.name == shared.name {
            self.name.clear();
        }
        self
    }

    fn is_empty(&self) -> bool {
        self.name.is_empty() && self.groups.is_empty()
    }
}

/// A parsed roster set.
#[derive(Debug, PartialEq, Eq)]
enum Edit {
    Put(Jid, ItemDetails),
    /// Holds the unparsed JID, exactly as the client sent it.
    Remove(String),
}

impl Edit {
    /// Parses a roster set (§2.1.5, §2.3.3). Values of `subscription` other than `remove` are ignored.
    fn parse(query: &Element, account: &Account, settings: &RosterSettings) -> Result<Self, StanzaError> {
        let mut items = query.elements();
        let (Some(item), None) = (items.next().filter(|item| item.is("item", ns::ROSTER)), items.next()) else {
            return Err(bad_request("a roster set must contain exactly one item"));
        };
        let raw_jid = item.get("jid").ok_or_else(|| bad_request("the item has no jid"))?;
        if item.get("subscription") == Some("remove") {
            return Ok(Self::Remove(raw_jid.to_owned()));
        }
        let contact = parse_contact(raw_jid, account)?;
        let name = item.get("name").unwrap_or_default().to_owned();
        if name.len() > settings.name_bytes {
            return Err(limit_exceeded("the name", settings.name_bytes, "bytes"));
        }
        let groups = parse_groups(item, settings)?;
        Ok(Self::Put(contact, ItemDetails { name, groups }))
    }
}

/// Parses a JID and drops its resource, since subscriptions are between bare JIDs.
fn bare_jid(raw_jid: &str) -> Result<Jid, StanzaError> {
    let jid = raw_jid.parse::<Jid>();
    jid.map(|jid| jid.to_bare())
        .map_err(|error| StanzaError::with_text(Condition::JidMalformed, error.to_string()))
}

/// Parses the JID of a contact to add or update, rejecting the account's own.
fn parse_contact(raw_jid: &str, account: &Account) -> Result<Jid, StanzaError> {
    let contact = bare_jid(raw_jid)?;
    if contact == account.jid {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "an account cannot be its own contact",
        ));
    }
    Ok(contact)
}

fn parse_groups(item: &Element, settings: &RosterSettings) -> Result<Vec<String>, StanzaError> {
    let mut groups: Vec<String> = Vec::new();
    for group in item.elements().filter(|child| child.is("group", ns::ROSTER)) {
        let name = group.own_text();
        if name.is_empty() {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "group name must not be empty",
            ));
        }
        if name.len() > settings.name_bytes {
            return Err(limit_exceeded("a group name", settings.name_bytes, "bytes"));
        }
        if groups.len() >= settings.max_groups {
            return Err(limit_exceeded("the contact", settings.max_groups, "groups"));
        }
        if groups.contains(&name) {
            return Err(bad_request("duplicate group name"));
        }
        groups.push(name);
    }
    if groups.iter().map(String::len).sum::<usize>() > MAX_GROUPS_BYTES {
        return Err(limit_exceeded(
            "a contact's combined group names",
            MAX_GROUPS_BYTES,
            "bytes",
        ));
    }
    Ok(groups)
}

fn bad_request(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, text)
}

fn limit_exceeded(what: &str, limit: usize, unit: &str) -> StanzaError {
    StanzaError::with_text(
        Condition::NotAcceptable,
        format!("{what} must not exceed {limit} {unit}"),
    )
}
