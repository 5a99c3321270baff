//! XEP-0016: Privacy Lists, as a compatibility layer for clients that do not support the blocking command.
//!
//! Invariant: every list that a client selects is enforced. A list may therefore only deny JIDs, and the selected list
//! *is* the blocklist (XEP-0191 §5), whatever its name. Because there is one blocklist per account, activating a list
//! also makes it the default, and is refused if that would unblock anyone.
//!
//! Two names are reserved. A session activates them to become invisible or visible again (XEP-0126 §3.1, §3.3), and
//! the blocklist applies in both cases.

mod lease;
mod rules;
mod stored;

use std::sync::Arc;

use protocol::{
    Condition, Element, Jid, StanzaError, ns,
    xep::privacy_lists::{PrivacyRequest, Rule},
};
use router::{Account, Context, Feature, IqResult, Request, Session};

use super::Blocking;
use crate::{
    contact::{
        audience::{broadcast, send_to_session, unavailable},
        push,
    },
    errors,
};
use lease::exclusively;
use rules::{denied_jids, is_invisible_list, unsupported};
use stored::{Denied, StoredLists, list_element};

/// Name of the list that hides a session's presence.
const INVISIBLE_LIST: &str = "invisible";
/// Name of the list that makes a session visible again.
const VISIBLE_LIST: &str = "visible";
/// Maximum size of a list name.
const MAX_NAME_BYTES: usize = 255;

/// Session flag: the client uses privacy lists and therefore receives list pushes (§2.2).
const INTERESTED_FLAG: &str = ns::PRIVACY_LISTS;
/// Session flag: the client has asked not to have the blocklist as its active list.
const DECLINED_FLAG: &str = "declined privacy list";
/// Prefix of the session flag that caches the blocklist's name for pushes.
const NAME_FLAG: &str = "privacy list name:";

pub(super) async fn handle_iq(feature: &Blocking, request: &Request) -> IqResult {
    let account = errors::require_account(request)?;
    let parsed = PrivacyRequest::parse(&request.payload, request.is_set())?;
    if let Some(session) = &request.sender_session {
        session.set_flag(INTERESTED_FLAG);
    }

    let cx = &request.cx;
    let load = || Lists::load(feature, request, account);
    match parsed {
        PrivacyRequest::Get(name) if name == INVISIBLE_LIST => Ok(Some(presence_list(INVISIBLE_LIST, "deny"))),
        PrivacyRequest::Get(name) if name == VISIBLE_LIST => Ok(Some(presence_list(VISIBLE_LIST, "allow"))),
        PrivacyRequest::Set(name, rules) if name == INVISIBLE_LIST && is_invisible_list(&rules) => Ok(None),
        PrivacyRequest::Set(name, rules) if name == VISIBLE_LIST && rules.iter().all(|rule| !rule.is_deny) => Ok(None),
        PrivacyRequest::Set(name, _) | PrivacyRequest::SetDefault(Some(name))
            if name == INVISIBLE_LIST || name == VISIBLE_LIST =>
        {
            Err(unsupported())
        }
        PrivacyRequest::SetActive(Some(name)) if name == INVISIBLE_LIST => activate(request, Active::Invisible).await,
        PrivacyRequest::SetActive(Some(name)) if name == VISIBLE_LIST => activate(request, Active::Nothing).await,
        PrivacyRequest::SetActive(None) => activate(request, Active::Nothing).await,

        PrivacyRequest::GetNames => Ok(Some(load().await?.names())),
        PrivacyRequest::Get(name) => {
            let list = list_element(&name, load().await?.find(&name)?);
            Ok(Some(Element::new("query", ns::PRIVACY_LISTS).child(list)))
        }
        PrivacyRequest::Set(name, rules) if rules.is_empty() => {
            exclusively(cx, account, async { load().await?.remove(&name).await }).await
        }
        PrivacyRequest::Set(name, rules) => {
            exclusively(cx, account, async { load().await?.store(&name, &rules).await }).await
        }
        PrivacyRequest::SetActive(Some(name)) => {
            let select = async {
                let lists = load().await?;
                lists.check_unblocks_nobody(&name)?;
                lists.select(&name).await
            };
            exclusively(cx, account, select).await?;
            activate(request, Active::Blocklist).await
        }
        PrivacyRequest::SetDefault(Some(name)) => {
            exclusively(cx, account, async { load().await?.select(&name).await }).await
        }
        PrivacyRequest::SetDefault(None) if blocked_jids(cx, account).await?.is_empty() => Ok(None),
        PrivacyRequest::SetDefault(None) => Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "the blocklist cannot be disabled; remove JIDs from the list instead",
        )),
    }
}

/// An account's lists, loaded for one request. A request that changes them must load them [`exclusively`].
struct Lists<'a> {
    feature: &'a Blocking,
    request: &'a Request,
    account: &'a Account,
    stored: StoredLists,
    /// The blocklist as it was before this request's changes.
    blocked: Denied,
}

impl<'a> Lists<'a> {
    async fn load(feature: &'a Blocking, request: &'a Request, account: &'a Account) -> Result<Self, StanzaError> {
        let stored = StoredLists::load(&request.cx, account).await?;
        if let Some(session) = &request.sender_session {
            session.set_flag_values(NAME_FLAG, stored.selected.clone());
        }
        Ok(Self {
            feature,
            request,
            account,
            stored,
            blocked: blocked_jids(&request.cx, account).await?,
        })
    }

    /// Enumerates the lists (§2.3). The invisible list is included only while it is active. Otherwise, clients would
    /// offer to edit it, which is not supported.
    fn names(&self) -> Element {
        let session = self.request.sender_session.as_deref();
        let invisible = session.is_some_and(Session::is_invisible).then_some(INVISIBLE_LIST);
        let default = self.has_blocklist().then(|| self.stored.blocklist_name());
        // COMPAT(Psi+, 1.4): without an active list, it blocks through a list of its own and never checks that it is
        // in effect.
        let active = match session {
            Some(session) if session.has_flag(DECLINED_FLAG) => invisible,
            _ => invisible.or(self.stored.selected.as_deref()),
        };

        let inactive = self.stored.inactive.keys().map(String::as_str);
        let all = default.into_iter().chain(inactive).chain(invisible);
        Element::new("query", ns::PRIVACY_LISTS)
            .children_from(active.map(|name| named_element("active", name)))
            .children_from(default.map(|name| named_element("default", name)))
            .children_from(all.map(|name| named_element("list", name)))
    }

    /// Returns whether the blocklist counts as an existing list. One that a client has stored does, even if it denies
    /// nobody.
    fn has_blocklist(&self) -> bool {
        self.stored.selected.is_some() || !self.blocked.is_empty()
    }

    fn find(&self, name: &str) -> Result<&Denied, StanzaError> {
        if name == self.stored.blocklist_name() && self.has_blocklist() {
            return Ok(&self.blocked);
        }
        let inactive = self.stored.inactive.get(name);
        inactive.ok_or_else(|| Condition::ItemNotFound.into())
    }

    /// Creates or replaces a list (§2.6, §2.7).
    async fn store(mut self, name: &str, rules: &[Rule]) -> IqResult {
        if name.len() > MAX_NAME_BYTES {
            return Err(StanzaError::with_text(
                Condition::NotAcceptable,
                "the list name is too long",
            ));
        }
        let hosts = self.request.cx.hosts();
        let denied = denied_jids(rules, hosts.is_openfire_compatible(self.account.jid.domain()))?;
        if name != self.stored.blocklist_name() {
            self.stored.inactive.insert(name.to_owned(), denied);
            return self.save(Some(name)).await;
        }

        self.block_missing(&denied).await?;
        self.unblock_others(&denied).await?;
        // COMPAT(Psi+, 1.4): it only reads a list that it has created after a push, which an unchanged blocklist lacks.
        let unannounced = (denied == self.blocked).then_some(name);
        if self.stored.selected.is_some() {
            self.announce(unannounced).await;
            return Ok(None);
        }
        self.stored.selected = Some(name.to_owned());
        self.save(unannounced).await
    }

    /// Removes a list (§2.8).
    async fn remove(mut self, name: &str) -> IqResult {
        if name != self.stored.blocklist_name() {
            self.stored.inactive.remove(name).ok_or(Condition::ItemNotFound)?;
            return self.save(Some(name)).await;
        }

        self.unblock_others(&Denied::new()).await?;
        self.stored.deselect();
        self.save(self.blocked.is_empty().then_some(name)).await
    }

    /// An active list is meant for one session, so it must not lift a block for the whole account.
    fn check_unblocks_nobody(&self, name: &str) -> Result<(), StanzaError> {
        if self.entries_if_selected(name)?.is_superset(&self.blocked) {
            return Ok(());
        }
        Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "only the default list can be active; make this list the default first",
        ))
    }

    /// Returns what the blocklist would contain with `name` in effect. A blocklist that no client has stored as a list
    /// was built with the blocking command or imported, so the first selected list inherits its entries.
    fn entries_if_selected(&self, name: &str) -> Result<Denied, StanzaError> {
        let mut entries = self.find(name)?.clone();
        if self.stored.selected.is_none() {
            entries.extend(self.blocked.iter().cloned());
        }
        Ok(entries)
    }

    /// Puts a list into effect and keeps the previous one as an inactive list. Unblocking comes last, so a failure
    /// never leaves a JID unblocked that either list denies.
    async fn select(mut self, name: &str) -> IqResult {
        let entries = self.entries_if_selected(name)?;
        if self.stored.selected.as_deref() == Some(name) {
            return Ok(None);
        }

        self.block_missing(&entries).await?;
        let own_entries = self.stored.inactive.remove(name);
        let has_inherited = own_entries.is_some_and(|own| own != entries);
        if let Some(previous) = self.stored.selected.replace(name.to_owned()) {
            self.stored.inactive.insert(previous, self.blocked.clone());
        }
        self.save(has_inherited.then_some(name)).await?;
        self.unblock_others(&entries).await
    }

    async fn block_missing(&self, wanted: &Denied) -> IqResult {
        let missing: Vec<Jid> = wanted.difference(&self.blocked).cloned().collect();
        if missing.is_empty() {
            return Ok(None);
        }
        self.feature.block(&self.request.cx, self.account, &missing).await
    }

    async fn unblock_others(&self, wanted: &Denied) -> IqResult {
        let others: Vec<String> = self.blocked.difference(wanted).map(Jid::to_string).collect();
        if others.is_empty() {
            return Ok(None);
        }
        self.feature.unblock(&self.request.cx, self.account, &others).await
    }

    async fn save(&self, changed: Option<&str>) -> IqResult {
        let max_bytes = self.feature.settings.load().private.max_bytes;
        self.stored.save(&self.request.cx, self.account, max_bytes).await?;
        self.announce(changed).await;
        Ok(None)
    }

    /// Tells the account's sessions on all nodes the blocklist's name, and which list to push. See [`handle_notice`].
    async fn announce(&self, changed: Option<&str>) {
        let notice = Element::new("query", ns::PRIVACY_LISTS)
            .children_from(self.stored.selected.iter().map(|name| named_element("default", name)))
            .children_from(changed.map(|name| named_element("list", name)));
        let account = &self.account.jid;
        let notice = push::new_push(account).child(&notice);
        let cx = &self.request.cx;
        cx.send_to_account_nodes(self.feature.name(), account, notice).await;
    }
}

/// Applies a notice from [`Lists::announce`] to the account's local sessions.
pub(super) fn handle_notice(cx: &Context, account: &Account, notice: &Element) {
    let name_of = |element: &str| notice.find(element, ns::PRIVACY_LISTS)?.get("name");
    for session in cx.local_sessions(&account.jid) {
        if !session.has_flag(INTERESTED_FLAG) {
            continue;
        }
        session.set_flag_values(NAME_FLAG, name_of("default").map(str::to_owned));
        if let Some(changed) = name_of("list") {
            push_list(&session, changed);
        }
    }
}

/// Notifies `session` of a blocklist change if it uses privacy lists.
pub(super) fn push_to(session: &Session) {
    if session.has_flag(INTERESTED_FLAG) {
        let name = session.flag_values(NAME_FLAG).pop();
        push_list(session, name.as_deref().unwrap_or(stored::INITIAL_NAME));
    }
}

fn push_list(session: &Session, name: &str) {
    let change = Element::new("query", ns::PRIVACY_LISTS).child(named_element("list", name));
    send_to_session(session, push::new_push(&session.jid).child(&change));
}

/// A session's active list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Active {
    Nothing,
    Blocklist,
    Invisible,
}

/// Records the requesting session's active list, and hides or reveals its presence accordingly.
async fn activate(request: &Request, active: Active) -> IqResult {
    let session = request.sender_session.as_ref().ok_or_else(unsupported)?;
    match active {
        Active::Blocklist => session.clear_flag(DECLINED_FLAG),
        Active::Nothing | Active::Invisible => session.set_flag(DECLINED_FLAG),
    }

    let is_invisible = active == Active::Invisible;
    if session.set_invisible(is_invisible)
        && let Some(presence) = session.presence()
    {
        let offline = Arc::new(unavailable(&session.jid));
        broadcast(&request.cx, session, if is_invisible { &offline } else { &presence }).await;
        if is_invisible {
            crate::presence::record_last_logout(&request.cx, &session.account, "");
        }
    }
    Ok(None)
}

fn presence_list(list: &str, action: &str) -> Element {
    let element = |name| Element::new(name, ns::PRIVACY_LISTS);
    let item = element("item").attr("action", action).attr("order", "1");
    let list = named_element("list", list).child(item.child(element("presence-out")));
    element("query").child(list)
}

/// Returns the blocklist, without any entries that predate the current JID validation rules.
///
/// This reads the database, because the cached profile can lag behind a change made on another node.
async fn blocked_jids(cx: &Context, account: &Account) -> Result<Denied, StanzaError> {
    let addresses = cx.storage().blocking().list(account.id).await;
    let addresses = addresses.map_err(|error| cx.unavailable("reading a blocklist", &error))?;
    Ok(addresses.iter().filter_map(|address| address.parse().ok()).collect())
}

fn named_element(element: &str, list: &str) -> Element {
    Element::new(element, ns::PRIVACY_LISTS).attr("name", list)
}
