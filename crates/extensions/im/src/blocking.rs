//! XEP-0191: Blocking Command. No stanza passes between an account and the JIDs it blocks, in either direction,
//! except for a room's self-presence under a blocked nickname.

mod privacy_lists;

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use antispam::Antispam;
use protocol::{Child, Condition, Element, ErrorType, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns};
use router::{
    Account, Context, Disco, Feature, FilterResult, Gap, IqPayload, IqResult, IqTarget, Phase, Profile, Request,
    RoutingState, Session, Side, Xep, async_trait, is_self_presence,
};
use storage::ListQuota;

use crate::{
    BlockingSettings, LiveSettings,
    contact::{
        audience::{
            self, available_sessions, copy_addressed_to, fetch_presence, hide_presence, send_to_session, show_presence,
            unavailable,
        },
        missed_changes, push,
    },
    errors,
    offline::OfflineQuota,
    reports,
};

/// Manages users' blocklists and filters their inbound and outbound stanzas.
pub(crate) struct Blocking {
    settings: LiveSettings,
    /// Offline queue usage, which must be recounted after a blocked sender's messages are deleted.
    quota: Arc<OfflineQuota>,
}

/// Session flag: the client has requested the blocklist and therefore receives blocklist pushes (§3.3).
const INTERESTED_FLAG: &str = ns::BLOCKING;

impl Blocking {
    pub(crate) fn new(settings: &LiveSettings, quota: &Arc<OfflineQuota>) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            quota: quota.clone(),
        })
    }
}

#[async_trait]
impl Feature for Blocking {
    fn name(&self) -> &'static str {
        "blocking"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(16, "1.7"), Xep(191, "1.3"), Xep(377, "0.4.1")]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::OwnAccount, "blocklist", ns::BLOCKING),
            (IqTarget::OwnAccount, "block", ns::BLOCKING),
            (IqTarget::OwnAccount, "unblock", ns::BLOCKING),
            (IqTarget::OwnAccount, "query", ns::PRIVACY_LISTS),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        match request.payload.name.as_str() {
            "block" => {
                let account = errors::require_account(request)?;
                let jids = jids_to_block(request)?;
                self.block(&request.cx, account, &jids).await?;
                reports::store(&request.cx, account, &request.payload).await;
                Ok(None)
            }
            "unblock" => {
                let account = errors::require_account(request)?;
                let addresses = jids_to_unblock(request, account)?;
                self.unblock(&request.cx, account, &addresses).await
            }
            "query" => privacy_lists::handle_iq(self, request).await,
            _ => list(request).await,
        }
    }

    fn disco(&self) -> Disco {
        Disco {
            host: &[ns::BLOCKING, ns::PRIVACY_LISTS, ns::REPORTS],
            ..Disco::default()
        }
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Sending, Phase::Guard), (Side::Receiving, Phase::Guard)]
    }

    fn filter(&self, side: Side, _phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        match side {
            Side::Sending => filter_sent(flow),
            Side::Receiving => filter_received(flow),
        }
    }

    fn recheck(&self, flow: &RoutingState<'_>) -> FilterResult {
        filter_received(flow)
    }

    async fn profile_resynced(&self, cx: &Context, account: &Arc<Account>, before: &Profile) {
        push_differences(cx, account, before).await;
        end_directed_presence(cx, account).await;

        let mut unblocked = cx.watched_jids(account);
        unblocked.retain(|contact| before.blocked().matches(contact));
        catch_up(cx, account, &unblocked).await;
    }

    fn gaps_for(&self, notice: &Stanza) -> Vec<Gap> {
        if notice.has("query", ns::PRIVACY_LISTS) {
            // It changes nothing that is enforced, and the client's next request returns the current lists.
            return Vec::new();
        }
        let jids = push::item_jids(notice);
        if jids.is_empty() {
            return vec![Gap::Unknown];
        }
        jids.into_iter().map(Gap::BlocklistItem).collect()
    }

    async fn fill_gap(&self, cx: &Context, session: &Arc<Session>, gap: &Gap) {
        let account = &session.account;
        let Some(profile) = account.loaded_profile() else {
            return;
        };
        match gap {
            Gap::BlocklistSince(_) => {
                push_whole_list(session, profile).await;
                missed_changes::on_blocklist_entry(cx, session, None);
            }
            Gap::BlocklistItem(entry) => {
                push_entry(session, profile, entry).await;
                if let Ok(entry) = entry.parse::<Jid>() {
                    missed_changes::on_blocklist_entry(cx, session, Some(&entry));
                }
            }
            _ => return,
        }
        end_directed_presence(cx, account).await;
    }

    /// Handles a blocklist change made on another node. That node has already notified the contacts. This node pushes
    /// the change to its own sessions, and then either ends their directed presence to blocked JIDs or fetches the
    /// presence of unblocked contacts for them.
    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, push: Stanza) {
        if let Some(notice) = push.find("query", ns::PRIVACY_LISTS) {
            return privacy_lists::handle_notice(cx, account, &notice.to_element());
        }
        push_peer_change(cx, account, &push).await;
        let Some(unblocked) = push.find("unblock", ns::BLOCKING) else {
            return end_directed_presence(cx, account).await;
        };

        let unblocked = unblocked.to_element();
        let unblocks_all = unblocked.elements().next().is_none();
        let unblocked_jids: HashSet<Jid> = unblocked
            .elements()
            .filter_map(|item| item.get("jid")?.parse().ok())
            .collect();
        let mut contacts = cx.watched_jids(account);
        contacts.retain(|contact| {
            unblocks_all || unblocked_jids.contains(contact) || unblocked_jids.contains(&contact.to_domain())
        });
        catch_up(cx, account, &contacts).await;
    }
}

/// Sends local sessions the state of contacts who were unblocked on a peer. This node kept rejecting their PEP
/// notifications until it learned of the change.
async fn catch_up(cx: &Context, account: &Account, unblocked: &HashSet<Jid>) {
    audience::catch_up(cx, account, unblocked, &Gap::recent_items(cx, Duration::ZERO)).await;
}

/// Rejects stanzas that an account sends to a JID it has blocked (§3.7).
fn filter_sent(flow: &RoutingState<'_>) -> FilterResult {
    let (Some(sender), Some(to)) = (flow.sender_session, &flow.stanza.to) else {
        return FilterResult::Continue;
    };
    if !is_blocked(&sender.account, to) {
        return FilterResult::Continue;
    }
    let blocked = Element::new("blocked", ns::BLOCKING_ERRORS);
    let error = StanzaError::with_text(Condition::NotAcceptable, "you have blocked this address");
    FilterResult::Reject(error.with_type(ErrorType::Cancel).with_application(blocked))
}

/// Makes the account appear offline to blocked senders (§3.6).
fn filter_received(flow: &RoutingState<'_>) -> FilterResult {
    let (Some(account), Some(from)) = (&flow.recipient, &flow.stanza.from) else {
        return FilterResult::Continue;
    };
    if !is_blocked(account, from) {
        return FilterResult::Continue;
    }
    // A room can assign a nickname that the user has blocked. Without its self-presence, the join would never complete.
    // A sender gains nothing by forging one, because its other resources are not blocked.
    if is_self_presence(&flow.stanza) && !is_blocked(account, &from.to_bare()) {
        return FilterResult::Continue;
    }
    // Many rooms kick an occupant who returns an error, so drop silently if only one nickname is blocked.
    let is_from_room = flow.stanza.kind == Kind::Message(MessageType::Groupchat) || flow.stanza.has("x", ns::MUC_USER);
    match flow.stanza.kind {
        Kind::Message(_) if is_from_room && !is_blocked(account, &from.to_bare()) => FilterResult::Drop,
        Kind::Message(_) | Kind::Iq(IqType::Get | IqType::Set) => {
            FilterResult::Reject(Condition::ServiceUnavailable.into())
        }
        Kind::Presence(_) | Kind::Iq(_) => FilterResult::Drop,
    }
}

/// Returns whether `account` blocks `other`. An account never blocks itself (§5) or its own server, so blocking its own
/// domain only affects the other users there.
pub(crate) fn is_blocked(account: &Account, other: &Jid) -> bool {
    let is_own = other.bare_str() == account.jid.as_str() || other.as_str() == account.jid.domain();
    !is_own
        && account
            .loaded_profile()
            .is_some_and(|profile| profile.blocked().matches(other))
}

/// Returns the blocklist (§3.2). Pushes for later changes are ordered after this response.
async fn list(request: &Request) -> IqResult {
    if request.is_set() {
        return Err(errors::wrong_type());
    }
    if let Some(account) = &request.account {
        request.hold_lock(account.roster_push_lock().await);
    }
    if let Some(session) = &request.sender_session {
        session.set_flag(INTERESTED_FLAG);
    }
    let mut list = Element::new("blocklist", ns::BLOCKING);
    if let Some(profile) = request.account.as_ref().and_then(|account| account.loaded_profile()) {
        let blocked = profile.blocked();
        let sorted: BTreeSet<&str> = blocked.addresses().collect();
        list = list.children_from(sorted.iter().map(item));
    }
    Ok(Some(list))
}

impl Blocking {
    /// Adds the given JIDs to the blocklist (§3.3) and deletes their undelivered messages and pending subscription
    /// requests.
    async fn block(&self, cx: &Context, account: &Account, jids: &[Jid]) -> IqResult {
        if jids.is_empty() {
            return Err(StanzaError::with_text(Condition::BadRequest, "no JID to block"));
        }

        let watchers_before = cx.watchers(account);
        let BlockingSettings { max_items, max_bytes } = self.settings.load().blocking;
        let quota = ListQuota {
            items: max_items,
            bytes: max_bytes,
        };
        let roster_push_lock = account.roster_push_lock().await;
        account
            .block(cx.storage(), jids, quota)
            .await
            .map_err(|error| errors::storage(cx, "blocking", &error, Condition::PolicyViolation))?;
        push_change(cx, account, &change_push(account, "block", jids));
        drop(roster_push_lock);

        for contact in watchers_before.difference(&cx.watchers(account)) {
            hide_presence(cx, account, contact).await;
        }
        end_directed_presence(cx, account).await;

        // The block is effective even if this fails, because offline delivery also skips stanzas from blocked JIDs.
        if let Err(error) = Antispam::from_router(cx.router())
            .blocklist
            .remove_pending(account, &|sender| is_blocked(account, sender))
            .await
        {
            tracing::warn!(target: "blocking", %error, "failed to delete pending messages and requests from blocked JID");
        }
        self.quota.invalidate(account.id);
        Ok(None)
    }

    /// Removes `jids` from the blocklist (§3.4), or clears the list if none are given (§3.5).
    async fn unblock(&self, cx: &Context, account: &Account, jids: &[String]) -> IqResult {
        let watched_before = cx.watched_jids(account);
        let watchers_before = cx.watchers(account);
        let roster_push_lock = account.roster_push_lock().await;
        account
            .unblock(cx.storage(), jids)
            .await
            .map_err(|error| errors::storage(cx, "unblocking", &error, Condition::PolicyViolation))?;
        push_change(cx, account, &change_push(account, "unblock", jids));
        drop(roster_push_lock);

        for contact in cx.watchers(account).difference(&watchers_before) {
            show_presence(cx, account, contact).await;
            cx.watcher_added(account, contact).await;
        }
        let newly_watched: HashSet<Jid> = cx.watched_jids(account).difference(&watched_before).cloned().collect();
        for session in available_sessions(cx, &account.jid) {
            fetch_presence(cx, &session, &newly_watched).await;
        }
        Ok(None)
    }
}

/// Builds a blocklist push. `name` is the payload element, either `block` or `unblock`.
fn change_push<T: AsRef<str>>(account: &Account, name: &str, jids: impl IntoIterator<Item = T>) -> Stanza {
    let change = Element::new(name, ns::BLOCKING).children_from(jids.into_iter().map(item));
    push::new_push(&account.jid).child(&change)
}

/// Pushes a change to the account's interested sessions on all nodes.
fn push_change(cx: &Context, account: &Account, push: &Stanza) {
    let jids = push::item_jids(push);
    if jids.is_empty() {
        account.push_ledger.blocklist_pushed();
    }
    for jid in jids {
        account.push_ledger.block_pushed(&jid);
    }
    push_to_local(cx, account, push);
    cx.send_to_nodes("blocking", [&account.jid], push);
}

/// Pushes a change made on another node. Notifications from different nodes can arrive out of order, so this skips any
/// JID for which the change has since been reversed, or was already pushed by a resync.
async fn push_peer_change(cx: &Context, account: &Account, notice: &Stanza) {
    let _push_lock = account.roster_push_lock().await;
    let (Some(change), Some(profile)) = (notice.children.first().map(Child::to_element), account.loaded_profile())
    else {
        return;
    };
    let blocked = profile.blocked();
    let is_block = change.name == "block";
    let changed_jids = change.elements().filter_map(|item| item.get("jid"));
    let current: Vec<&str> = changed_jids
        .filter(|raw_jid| blocked.contains(raw_jid) == is_block && account.push_ledger.block_pushed(raw_jid))
        .collect();
    let unblocks_all = !is_block && change.elements().next().is_none();
    if unblocks_all {
        account.push_ledger.blocklist_pushed();
    }
    if !current.is_empty() || unblocks_all {
        push_to_local(cx, account, &change_push(account, &change.name, &current));
    }
    let still_blocked: BTreeSet<&str> = blocked.addresses().collect();
    if unblocks_all && !still_blocked.is_empty() {
        push_to_local(cx, account, &change_push(account, "block", &still_blocked));
    }
}

/// Pushes the JIDs that were blocked or unblocked since `before` to local sessions.
async fn push_differences(cx: &Context, account: &Account, before: &Profile) {
    let _push_lock = account.roster_push_lock().await;
    let Some(profile) = account.loaded_profile() else {
        return;
    };
    let old = before.blocked();
    let new = profile.blocked();
    for (name, list, other) in [("block", &new, &old), ("unblock", &old, &new)] {
        let jids: BTreeSet<&str> = list.addresses().filter(|raw_jid| !other.contains(raw_jid)).collect();
        if !jids.is_empty() {
            push_to_local(cx, account, &change_push(account, name, &jids));
        }
    }
}

/// Replaces a session's copy of the blocklist. The database keeps no history from which to derive the difference.
async fn push_whole_list(session: &Session, profile: &Profile) {
    let account = &session.account;
    let _push_lock = account.roster_push_lock().await;
    let blocked = profile.blocked();
    let jids: BTreeSet<&str> = blocked.addresses().collect();

    push_to_session(session, &change_push(account, "unblock", std::iter::empty::<&str>()));
    if !jids.is_empty() {
        push_to_session(session, &change_push(account, "block", &jids));
    }
}

/// Tells a session whether one entry is in the blocklist.
async fn push_entry(session: &Session, profile: &Profile, entry: &str) {
    let account = &session.account;
    let _push_lock = account.roster_push_lock().await;
    let name = if profile.blocked().contains(entry) {
        "block"
    } else {
        "unblock"
    };
    push_to_session(session, &change_push(account, name, [entry]));
}

fn push_to_local(cx: &Context, account: &Account, push: &Stanza) {
    for session in cx.local_sessions(&account.jid) {
        push_to_session(&session, push);
    }
}

fn push_to_session(session: &Session, push: &Stanza) {
    if session.has_flag(INTERESTED_FLAG) {
        send_to_session(session, push::copy_for(push, &session.jid));
    }
    privacy_lists::push_to(session);
}

/// Sends unavailable presence to blocked recipients of directed presence (RFC 6121 §4.6).
async fn end_directed_presence(cx: &Context, account: &Account) {
    for session in cx.local_sessions(&account.jid) {
        for to in session.directed_recipients() {
            if is_blocked(account, &to) {
                session.remove_directed_presence(&to);
                cx.send(copy_addressed_to(&unavailable(&session.jid), &to)).await;
            }
        }
    }
}

/// Parses the JIDs in a `<block/>` request.
fn jids_to_block(request: &Request) -> Result<Vec<Jid>, StanzaError> {
    let items = items(request)?;
    items
        .map(|item| item.get("jid").and_then(|jid| jid.parse().ok()).ok_or_else(malformed))
        .collect()
}

/// Parses the JIDs in an `<unblock/>` request. An invalid JID is accepted if it is on the blocklist, since it may
/// predate the current validation rules.
fn jids_to_unblock(request: &Request, account: &Account) -> Result<Vec<String>, StanzaError> {
    let normalize = |raw_jid: &str| match raw_jid.parse::<Jid>() {
        Ok(jid) => Some(jid.to_string()),
        Err(_) => {
            let profile = account.loaded_profile();
            let is_listed = profile.is_some_and(|profile| profile.blocked().contains(raw_jid));
            is_listed.then(|| raw_jid.to_owned())
        }
    };
    let items = items(request)?;
    items
        .map(|item| item.get("jid").and_then(normalize).ok_or_else(malformed))
        .collect()
}

fn items(request: &Request) -> Result<impl Iterator<Item = &Element>, StanzaError> {
    if !request.is_set() {
        return Err(errors::wrong_type());
    }
    let children = request.payload.elements();
    Ok(children.filter(|child| child.is("item", ns::BLOCKING)))
}

fn malformed() -> StanzaError {
    StanzaError::with_text(Condition::JidMalformed, "item has a missing or invalid JID")
}

fn item(raw_jid: impl AsRef<str>) -> Element {
    Element::new("item", ns::BLOCKING).attr("jid", raw_jid)
}
