//! RFC 6121 §2: the roster, with roster versioning (§2.6, first in XEP-0237).

use std::sync::Arc;

use protocol::{Condition, Element, Jid, Stanza, StanzaError, ns};
use router::{
    Account, Answer, Contacts, Context, Feature, Features, IqPayload, Profile, Request, Session, Share, To, Xep,
    async_trait,
};
use storage::{RosterEdit, RosterEdited, RosterItem, RosterSince, Subscription};

use crate::{
    LiveSettings, RosterSettings,
    contact::{State, audience, check_roster_limit, end_subscriptions, push, push_order, roster_quota},
    errors,
};

/// Maximum number of changes that are pushed one by one after a login. After more changes the client gets the whole
/// roster.
const MAX_PUSHES: usize = 100;
/// Maximum size of the names of all groups of one contact, in bytes.
const MAX_GROUPS_BYTES: usize = 4096;

/// Answers roster requests.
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

    fn answers(&self) -> &'static [IqPayload] {
        &[(To::OwnAccount, "query", ns::ROSTER)]
    }

    async fn answer(&self, request: &Request) -> Answer {
        if !request.is_set() {
            let session = request.sender.as_ref();
            let session = session.ok_or_else(|| errors::hidden_account(request))?;
            return get(request, session).await;
        }
        let account = errors::owner(request)?;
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
            Edit::Remove(address) => remove(&request.cx, account, &address).await,
        }
    }

    fn stream_feature(&self, _all: &Features, _host: &str) -> Option<Element> {
        Some(Element::new("ver", ns::ROSTER_VERSIONING))
    }

    async fn profile_resynced(&self, cx: &Context, account: &Arc<Account>, before: &Profile) {
        push_order::push_differences(cx, account, before).await;
        audience::update_watchers(cx, account, before).await;
    }

    /// The roster was changed on another node.
    async fn node_message(&self, cx: &Context, account: &Arc<Account>, push: Stanza) {
        push_order::push_announced(cx, account, &push).await;
    }
}

/// §2.1.4, §2.6.3: returns the whole roster, or an empty result followed by the changes since the client's version.
async fn get(request: &Request, session: &Session) -> Answer {
    let account = &session.account;
    // Later changes are pushed after this answer.
    let mut pushed = account.push_lock().await;
    let is_first = !session.is_interested();
    session.set_interested();
    if account.is_anonymous {
        return Ok(Some(Element::new("query", ns::ROSTER)));
    }
    let known = request.payload.get("ver");
    let unavailable = |error| request.cx.unavailable("reading a roster", &error);
    let roster = request.cx.storage().roster();
    let fingerprint = account.shared_fingerprint();
    let in_memory = in_memory(&request.cx, session, is_first).await;
    let since = async |version| match &in_memory {
        Some(contacts) if contacts.version() == version => Ok(RosterSince::Changes(Vec::new())),
        Some(_) if request.cx.storage().is_away() => Ok(RosterSince::Whole),
        _ => roster.since(account.id, version).await,
    };
    if let Some((version, known_fingerprint)) = known.and_then(push::read_version)
        && known_fingerprint == fingerprint
        && let RosterSince::Changes(changes) = since(version).await.map_err(unavailable)?
        && changes.len() <= MAX_PUSHES
    {
        let newest = changes.last().map_or(version, |(version, _)| *version);
        push_order::begin(&request.cx, session, &mut pushed, newest);
        request.keep(pushed);
        for (version, change) in changes {
            let item = push_order::changed_item(account, &change);
            request.send(push::item_push(
                &session.jid,
                item,
                &push::version(version, fingerprint),
            ));
        }
        return Ok(None);
    }
    let (items, version) = match &in_memory {
        Some(contacts) => {
            let mut items: Vec<RosterItem> = contacts.iter().map(|(_, item)| RosterItem::clone(item)).collect();
            items.sort_unstable_by(|one, other| one.jid.cmp(&other.jid));
            (items, contacts.version())
        }
        None => roster.load(account.id).await.map_err(unavailable)?,
    };
    push_order::begin(&request.cx, session, &mut pushed, version);
    request.keep(pushed);
    let mut view = account.shared_view();
    let version = push::version(version, view.fingerprint);
    let own = items.iter().filter(|item| item.listed);
    let own: Vec<Element> = own
        .filter_map(|item| {
            view.contacts.remove(item.jid.as_str());
            push::item_for_client(&item.jid, Some(item), &account.share(&item.jid))
        })
        .collect();
    let shared = view.contacts.iter();
    let shared = shared.filter_map(|(jid, share)| push::item_for_client(jid.as_str(), None, share));
    let query = Element::new("query", ns::ROSTER)
        .maybe_attr("ver", known.map(|_| version))
        .children_from(own.into_iter().chain(shared));
    Ok(Some(query))
}

/// The roster in memory, if it can answer a request: the first one of a login, which has just compared it with the
/// database, and any while the database is away.
async fn in_memory(cx: &Context, session: &Session, is_first: bool) -> Option<Arc<Contacts>> {
    let (stored, is_away) = (
        session.recent_roster_version().filter(|_| is_first),
        cx.storage().is_away(),
    );
    if stored.is_none() && !is_away {
        return None;
    }
    let contacts = Arc::clone(&session.account.profile(cx.storage()).await.ok()?.contacts());
    (is_away || contacts.is_complete() && Some(contacts.version()) >= stored).then_some(contacts)
}

/// The subscription that an administrator gives a contact. That of a client is ignored (§2.1.2.5).
fn forced_subscription(request: &Request) -> Option<Subscription> {
    let item = request
        .payload
        .find("item", ns::ROSTER)
        .filter(|_| request.sender.is_none())?;
    let all = [
        Subscription::None,
        Subscription::To,
        Subscription::From,
        Subscription::Both,
    ];
    all.into_iter().find(|it| item.get("subscription") == Some(it.name()))
}

/// §2.3, §2.4: adds or changes a contact. Its subscription stays, unless another one is given.
async fn put(
    cx: &Context,
    account: &Account,
    contact: &Jid,
    (details, subscription): (ItemDetails, Option<Subscription>),
    settings: &RosterSettings,
) -> Answer {
    check_roster_limit(account, contact, settings)?;
    let share = account.share(contact.as_str());
    let details = details.without_shared_groups(&share);
    let decide = |item: Option<&RosterItem>| {
        if share.to && details.is_empty() && State::of(item) == State::default() {
            // The item has nothing that the shared group does not provide.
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

/// §2.5: removes a contact and its subscriptions in both directions. Of a shared contact, only the user's own changes
/// are removed, and the push contains the rest. If there are none, the request is refused.
///
/// Items from an earlier time can have an address that the present rules refuse, or that of the account itself. Nobody
/// is notified when they are removed.
async fn remove(cx: &Context, account: &Account, address: &str) -> Answer {
    let contact = bare_jid(address);
    let normalised = contact.as_ref().map_or(address, Jid::as_str);
    let mut edited = remove_item(cx, account, normalised).await?;
    if edited.before.is_none() && normalised != address {
        edited = remove_item(cx, account, address).await?;
    }
    let (Some(before), None) = (&edited.before, &edited.after) else {
        return Err(not_removable(account, &contact?));
    };
    if let Ok(contact) = &contact
        && *contact != account.jid
    {
        end_subscriptions(cx, account, contact, State::of(Some(before))).await;
    }
    Ok(None)
}

/// Removes the item that is stored with this address, and pushes the change.
async fn remove_item(cx: &Context, account: &Account, address: &str) -> Result<RosterEdited, StanzaError> {
    let removed = push_order::remove(cx, account, address)
        .await
        .map_err(|error| errors::storage(cx, "removing a contact", &error, Condition::NotAcceptable))?;
    Ok(removed.push(cx, account).await)
}

/// Error for a contact that is shared by a group, or does not exist.
fn not_removable(account: &Account, contact: &Jid) -> StanzaError {
    let share = account.share(contact.as_str());
    match share.groups.first() {
        Some(group) => StanzaError::with_text(
            Condition::NotAllowed,
            format!("this contact is shared with you by the group {group}; only an administrator can remove it"),
        ),
        None => Condition::ItemNotFound.into(),
    }
}

/// Name and groups of a contact, which clients may set.
#[derive(Debug, PartialEq, Eq)]
struct ItemDetails {
    name: String,
    groups: Vec<String>,
}

impl ItemDetails {
    /// Removes the groups and the name that come from shared groups. They go on following their source.
    fn without_shared_groups(mut self, share: &Share) -> Self {
        self.groups.retain(|group| !share.groups.contains(group));
        if self.name == share.name {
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
    /// The address as the client wrote it.
    Remove(String),
}

impl Edit {
    /// Parses a roster set (§2.1.5, §2.3.3). Values of `subscription` other than `remove` are ignored.
    fn parse(query: &Element, account: &Account, settings: &RosterSettings) -> Result<Self, StanzaError> {
        let mut items = query.elements();
        let (Some(item), None) = (items.next().filter(|item| item.is("item", ns::ROSTER)), items.next()) else {
            return Err(bad("a roster set has exactly one item"));
        };
        let address = item.get("jid").ok_or_else(|| bad("the item has no jid"))?;
        if item.get("subscription") == Some("remove") {
            return Ok(Self::Remove(address.to_owned()));
        }
        let contact = contact(address, account)?;
        let name = item.get("name").unwrap_or_default().to_owned();
        if name.len() > settings.name_bytes {
            return Err(too_much("the name", settings.name_bytes, "bytes"));
        }
        let groups = groups(item, settings)?;
        Ok(Self::Put(contact, ItemDetails { name, groups }))
    }
}

/// Parses an address. Subscriptions are between bare JIDs.
fn bare_jid(address: &str) -> Result<Jid, StanzaError> {
    let jid = address.parse::<Jid>();
    jid.map(|jid| jid.to_bare())
        .map_err(|error| StanzaError::with_text(Condition::JidMalformed, error.to_string()))
}

/// The contact to add or change.
fn contact(address: &str, account: &Account) -> Result<Jid, StanzaError> {
    let contact = bare_jid(address)?;
    if contact == account.jid {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "an account cannot be its own contact",
        ));
    }
    Ok(contact)
}

fn groups(item: &Element, settings: &RosterSettings) -> Result<Vec<String>, StanzaError> {
    let mut groups: Vec<String> = Vec::new();
    for group in item.elements().filter(|child| child.is("group", ns::ROSTER)) {
        let name = group.own_text();
        if name.is_empty() {
            return Err(StanzaError::with_text(Condition::NotAcceptable, "a group has no name"));
        }
        if name.len() > settings.name_bytes {
            return Err(too_much("a group's name", settings.name_bytes, "bytes"));
        }
        if groups.len() >= settings.max_groups {
            return Err(too_much("the contact", settings.max_groups, "groups"));
        }
        if groups.contains(&name) {
            return Err(bad("a group is named twice"));
        }
        groups.push(name);
    }
    if groups.iter().map(String::len).sum::<usize>() > MAX_GROUPS_BYTES {
        return Err(too_much("all groups of a contact together", MAX_GROUPS_BYTES, "bytes"));
    }
    Ok(groups)
}

fn bad(what: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, what)
}

fn too_much(what: &str, limit: usize, unit: &str) -> StanzaError {
    StanzaError::with_text(
        Condition::NotAcceptable,
        format!("{what} may have {limit} {unit} at most"),
    )
}
