//! RFC 6121 §3: presence subscriptions.
//!
//! [`crate::contact::State`] implements the state machine; this module persists the transitions and sends the resulting
//! stanzas. Requests that carry a valid invitation token are approved automatically (XEP-0379).

use std::sync::Arc;

use ::push::Devices;
use auth::InvitationToken;
use protocol::{Condition, Element, Jid, Kind, PresenceType, Stanza, StanzaError, ns, xep::pre_auth};
use router::{
    Account, Context, Delivery, Feature, Features, Gap, PresenceHandler, Providers, Session, Subscriptions, Xep,
    async_trait,
};
use storage::{RosterEdit, RosterItem};

use crate::{
    LiveSettings, RosterSettings,
    contact::{
        SharedContactRule, State, Transition,
        audience::{available_sessions, hide_presence, may_see, send_to_session, show_presence},
        check_roster_limit, end_subscriptions, push,
        push_order::{self, StoredEdit},
        requests::{self, MissingAccountRequests},
        roster_quota,
    },
    errors,
};

/// Handles subscription stanzas and stores requests until the user responds.
pub(crate) struct Subscription {
    settings: LiveSettings,
    missing_account_requests: MissingAccountRequests,
}

impl Subscription {
    pub(crate) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            missing_account_requests: MissingAccountRequests::default(),
        })
    }
}

#[async_trait]
impl Feature for Subscription {
    fn name(&self) -> &'static str {
        "subscription"
    }

    fn xeps(&self) -> &'static [Xep] {
        &[Xep(379, "0.3.3")]
    }

    fn stream_feature(&self, _all: &Features, _host: &str) -> Option<Element> {
        Some(Element::new("sub", ns::PRE_APPROVAL))
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        resend_requests(cx, session, None);
    }

    fn gaps_for(&self, notice: &Stanza) -> Vec<Gap> {
        match (notice.kind, &notice.from) {
            (Kind::Presence(PresenceType::Subscribe), Some(from)) => {
                vec![Gap::SubscriptionRequest(from.bare_str().to_owned())]
            }
            _ => Vec::new(),
        }
    }

    async fn fill_gap(&self, cx: &Context, session: &Arc<Session>, gap: &Gap) {
        let contact = match gap {
            Gap::SubscriptionRequest(contact) => Some(contact.as_str()),
            Gap::Unknown => None,
            _ => return,
        };
        // The request may be newer than the last resync run.
        let synced = session.account.sync_roster(cx.storage(), None).await;
        if synced.is_err_and(|error| error.is_transient()) {
            cx.resync().gaps.add(&session.jid, session.account.id, [gap.clone()]);
        } else if session.priority().is_some() {
            resend_requests(cx, session, contact);
        }
    }

    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, stanza: Stanza) {
        if let Kind::Presence(kind) = stanza.kind {
            deliver_to_local(cx, account, kind, &stanza);
        }
    }

    async fn account_removed(&self, cx: &Context, account: &Arc<Account>) {
        end_all_subscriptions(cx, account).await;
    }

    fn connect(self: Arc<Self>, providers: &mut Providers) {
        providers.subscriptions = Some(self);
    }
}

#[async_trait]
impl PresenceHandler for Subscription {
    async fn presence_sent(&self, cx: &Context, session: &Arc<Session>, stanza: Stanza) -> Result<(), StanzaError> {
        self.handle_outbound(cx, session, stanza).await
    }

    async fn presence_received(
        &self,
        cx: &Context,
        account: Option<&Arc<Account>>,
        stanza: Stanza,
    ) -> Result<(), StanzaError> {
        match account {
            Some(account) if !account.is_anonymous => self.handle_inbound(cx, account, stanza).await,
            _ => self.handle_inbound_for_missing_account(cx, &stanza),
        }
    }
}

#[async_trait]
impl Subscriptions for Subscription {
    async fn account_invited(&self, cx: &Context, invitee: &Arc<Account>, inviter: &Arc<Account>) {
        let settings = self.settings.load().roster.clone();
        for (account, contact) in [(invitee, &inviter.jid), (inviter, &invitee.jid)] {
            subscribe_both(cx, account, contact, &settings).await;
        }

        // Both rosters are pushed first, so that no client receives presence from an unknown contact.
        for (account, contact) in [(invitee, &inviter.jid), (inviter, &invitee.jid)] {
            if cx.has_sessions(contact) && account.profile(cx.storage()).await.is_ok() && may_see(account, contact) {
                show_presence(cx, account, contact).await;
                cx.watcher_added(account, contact).await;
            }
        }
    }

    async fn contact_removed(&self, cx: &Context, account: &Arc<Account>, contact: &Jid) {
        end_subscriptions_with_removed_contact(cx, account, contact).await;
    }
}

/// Rate limit cost of a subscription stanza, in bytes, to account for writing to both rosters. After a burst of a few
/// hundred, a client can send about 30 per second.
const WRITE_COST: usize = 2048;

impl Subscription {
    /// Handles a subscription stanza from a client (§3.1.2, §3.1.5, §3.2.2, §3.3.2, §3.4.1).
    async fn handle_outbound(&self, cx: &Context, session: &Session, stanza: Stanza) -> Result<(), StanzaError> {
        let account = &session.account;
        let (Some(to), Kind::Presence(kind)) = (&stanza.to, stanza.kind) else {
            return Err(StanzaError::with_text(
                Condition::BadRequest,
                "a subscription stanza must have a recipient",
            ));
        };
        if account.is_anonymous {
            return Err(StanzaError::with_text(
                Condition::NotAllowed,
                "guests cannot have contacts",
            ));
        }
        // §3.1.2: subscriptions are between bare JIDs. An account is always subscribed to itself.
        let contact = to.to_bare();
        if contact == account.jid {
            return Ok(());
        }

        session.add_cost(WRITE_COST);
        match personal_state(account, &contact)
            .shared_contact_rule(&account.shared_subscription(contact.as_str()), kind)
        {
            SharedContactRule::Normal => {}
            SharedContactRule::Reject => return Err(shared_subscription_error(account, &contact)),
            SharedContactRule::AlreadySubscribed => {
                let approval = Stanza::presence(PresenceType::Subscribed);
                let approval = approval.from(contact).to(account.jid.clone());
                deliver(cx, account, PresenceType::Subscribed, &approval);
                return Ok(());
            }
        }

        let settings = self.settings.load().roster.clone();
        check_limits(account, &contact, kind, &settings)?;
        let (change, edit) = apply_transition(cx, account, &contact, &settings, None, |state| {
            state.apply_outbound(kind)
        })
        .await?;
        // Push before sending anything, because the contact's server may reply immediately and change the item again.
        if kind == PresenceType::Subscribe && change.outcome.state.pending_out {
            edit.confirm(cx, account).await;
        } else {
            edit.push(cx, account).await;
        }

        if change.revokes_presence_access() {
            hide_presence(cx, account, &contact).await;
        }
        if change.outcome.is_routed {
            let stanza = stanza.from(account.jid.clone()).to(contact.clone());
            cx.send(stanza).await;
        }
        if change.grants_presence_access() {
            show_presence(cx, account, &contact).await;
            cx.watcher_added(account, &contact).await;
        }
        Ok(())
    }

    /// Ignores a subscription stanza for a guest or nonexistent account (§8.5.1), apart from enforcing the request
    /// quota.
    fn handle_inbound_for_missing_account(&self, cx: &Context, stanza: &Stanza) -> Result<(), StanzaError> {
        let (Some(from), Some(to), Kind::Presence(kind)) = (&stanza.from, &stanza.to, stanza.kind) else {
            return Ok(());
        };
        let from = from.to_bare();
        let settings = self.settings.load();
        match self
            .missing_account_requests
            .receive(cx, &to.to_bare(), &from, kind, &settings.roster)
        {
            true => Ok(()),
            false => Err(requests::reject()),
        }
    }

    /// Handles a subscription stanza from a contact (§3.1.3, §3.1.6, §3.2.3, §3.3.3, §3.4.2).
    async fn handle_inbound(&self, cx: &Context, account: &Arc<Account>, stanza: Stanza) -> Result<(), StanzaError> {
        let (Some(from), Kind::Presence(kind)) = (&stanza.from, stanza.kind) else {
            return Ok(());
        };
        let contact = from.to_bare();
        let settings = self.settings.load().roster.clone();
        if contact == account.jid {
            return Ok(());
        }

        let stanza = stanza.from(contact.clone()).to(account.jid.clone());
        let request = serialize_request(&stanza, settings.request_bytes);
        let is_invited = kind == PresenceType::Subscribe && redeem_invitation(cx, account, &contact, &stanza).await;
        let has_space = || kind != PresenceType::Subscribe || requests::has_capacity(cx, account, &contact, &settings);
        if !is_invited && !has_space() {
            return Err(requests::reject());
        }

        let mut is_rejected = false;
        let transition = |state: State| {
            if is_invited {
                return state.apply_invited_request();
            }
            // Check again under the roster lock, since many requests may have been queued on it.
            is_rejected = !has_space();
            match is_rejected {
                true => Transition {
                    state,
                    is_routed: false,
                    is_auto_approved: false,
                },
                false => state.apply_inbound(kind),
            }
        };
        let (change, edit) = apply_transition(cx, account, &contact, &settings, request, transition).await?;
        if is_rejected {
            return Err(requests::reject());
        }

        // §3.1.6: clients get the stanza before the push.
        if change.outcome.is_routed {
            deliver(cx, account, kind, &stanza);
            wake_offline_devices(cx, account, &stanza);
        }
        edit.push(cx, account).await;
        if change.outcome.is_auto_approved {
            let approval = Stanza::presence(PresenceType::Subscribed);
            cx.send(approval.from(account.jid.clone()).to(contact.clone())).await;
        }
        if change.grants_presence_access() {
            show_presence(cx, account, &contact).await;
            cx.watcher_added(account, &contact).await;
        }
        if change.revokes_presence_access() {
            hide_presence(cx, account, &contact).await;
        }
        if is_invited {
            subscribe_back(cx, account, &contact, &settings).await?;
        }
        Ok(())
    }
}

/// Redeems the invitation token in a subscription request. Returns `false` unless it is a valid token issued by
/// `account`.
async fn redeem_invitation(cx: &Context, account: &Account, contact: &Jid, request: &Stanza) -> bool {
    let token = pre_auth::token(request).and_then(|token| InvitationToken::parse(&token));
    let Some(token) = token else { return false };
    if personal_state(account, contact).from {
        return false;
    }

    let used = cx
        .storage()
        .invitations()
        .redeem_for_contact(&token.hash(), account.id)
        .await;
    // XEP-0379 §4.1: without a valid token, fall back to manual approval.
    used.unwrap_or_else(|error| {
        tracing::warn!(target: "subscription", %error, "failed to verify subscription request token");
        false
    })
}

/// Requests the reciprocal subscription to an invited contact (XEP-0379 §3.5).
async fn subscribe_back(
    cx: &Context,
    account: &Account,
    contact: &Jid,
    settings: &RosterSettings,
) -> Result<(), StanzaError> {
    let subscribe = PresenceType::Subscribe;
    let (change, edit) = apply_transition(cx, account, contact, settings, None, |state| {
        state.apply_outbound(subscribe)
    })
    .await?;
    edit.push(cx, account).await;
    if change.outcome.state.pending_out {
        let request = Stanza::presence(subscribe)
            .from(account.jid.clone())
            .to(contact.clone());
        cx.send(request).await;
    }
    Ok(())
}

/// Adds `contact` to the account's roster with a subscription of `both`.
async fn subscribe_both(cx: &Context, account: &Account, contact: &Jid, settings: &RosterSettings) {
    let both = |item: Option<&RosterItem>| {
        let item = item.cloned().unwrap_or_default();
        RosterEdit::Put(RosterItem {
            jid: contact.to_string(),
            subscription: storage::Subscription::Both,
            ask: false,
            pending_in: None,
            listed: true,
            ..item
        })
    };
    match push_order::edit(cx, account, contact, roster_quota(settings), both).await {
        Ok(edit) => {
            edit.push(cx, account).await;
        }
        Err(error) => {
            tracing::warn!(target: "subscription", %error, "failed to add invited user and inviter as contacts");
        }
    }
}

fn personal_state(account: &Account, contact: &Jid) -> State {
    account.loaded_profile().map_or_else(State::default, |profile| {
        State::from_contact(profile.contacts().get(contact.as_str()))
    })
}

/// Returns the error for an attempt to cancel a subscription granted by a shared group.
fn shared_subscription_error(account: &Account, contact: &Jid) -> StanzaError {
    let shared = account.shared_subscription(contact.as_str());
    let group_clause = shared.groups.first().map(|group| format!(" by the group {group}"));
    let text = format!(
        "this contact is shared with you{}; only an administrator can cancel the subscription",
        group_clause.unwrap_or_default()
    );
    StanzaError::with_text(Condition::NotAllowed, text)
}

/// A contact's state before and after a stanza.
struct Change {
    /// Whether a shared group lets the contact see the account regardless of the subscription state.
    is_shared: bool,
    before: State,
    outcome: Transition,
}

impl Change {
    fn grants_presence_access(&self) -> bool {
        !self.is_shared && !self.before.from && self.outcome.state.from
    }

    fn revokes_presence_access(&self) -> bool {
        !self.is_shared && self.before.from && !self.outcome.state.from
    }
}

/// Applies `transition` to the contact's item, storing `request` if it is left pending. The caller must push the returned
/// edit.
async fn apply_transition(
    cx: &Context,
    account: &Account,
    contact: &Jid,
    settings: &RosterSettings,
    request: Option<Vec<u8>>,
    transition: impl FnOnce(State) -> Transition + Send,
) -> Result<(Change, StoredEdit), StanzaError> {
    let mut before = State::default();
    let mut outcome = None;
    let decide = |item: Option<&RosterItem>| {
        before = State::from_item(item);
        let after = transition(before);
        outcome = Some(after);
        roster_edit(item, contact, before, after.state, request)
    };
    let edit = push_order::edit(cx, account, contact, roster_quota(settings), decide)
        .await
        .map_err(|error| errors::storage(cx, "changing a subscription", &error, Condition::PolicyViolation))?;
    let outcome = outcome.expect("a successful edit should have called `decide`");
    let change = Change {
        is_shared: account.shared_subscription(contact.as_str()).from,
        before,
        outcome,
    };
    Ok((change, edit))
}

/// Builds the roster edit for a state transition. A stranger's request is stored as an unlisted item (§3.1.3), which is
/// removed once the request is no longer pending.
fn roster_edit(
    item: Option<&RosterItem>,
    contact: &Jid,
    before: State,
    after: State,
    request: Option<Vec<u8>>,
) -> RosterEdit {
    if after == before {
        return RosterEdit::Keep;
    }
    let mut item = item.cloned().unwrap_or_else(|| RosterItem {
        jid: contact.to_string(),
        ..RosterItem::default()
    });
    item.listed |= after.to || after.from || after.pending_out || after.pre_approved;
    if !item.listed && !after.pending_in {
        return RosterEdit::Remove;
    }
    item.subscription = after.subscription();
    item.ask = after.pending_out;
    item.approved = after.pre_approved;
    item.pending_in = if after.pending_in {
        item.pending_in.or(request)
    } else {
        None
    };
    RosterEdit::Put(item)
}

fn check_limits(
    account: &Account,
    contact: &Jid,
    kind: PresenceType,
    settings: &RosterSettings,
) -> Result<(), StanzaError> {
    match kind {
        PresenceType::Subscribe => check_pending_requests(account, contact, settings)?,
        PresenceType::Subscribed => {}
        _ => return Ok(()),
    }
    check_roster_limit(account, contact, settings)
}

/// Limits an account's pending outbound requests to curb spam.
fn check_pending_requests(account: &Account, contact: &Jid, settings: &RosterSettings) -> Result<(), StanzaError> {
    let Some(profile) = account.loaded_profile() else {
        return Ok(());
    };
    let contacts = profile.contacts();
    let pending = contacts.iter().filter(|item| item.ask && item.jid != *contact).count();
    if pending < settings.max_outgoing_requests {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::PolicyViolation,
        format!("{pending} subscription requests are still pending; cancel some before sending another"),
    ))
}

/// Serializes a subscription request for storage (§3.1.3), dropping its child elements if it exceeds `max_bytes`.
/// Returns `None` for other stanza types.
fn serialize_request(stanza: &Stanza, max_bytes: usize) -> Option<Vec<u8>> {
    if stanza.kind != Kind::Presence(PresenceType::Subscribe) {
        return None;
    }
    let mut bytes = Vec::new();
    stanza.write_standalone(&mut bytes);
    if bytes.len() > max_bytes {
        bytes.clear();
        let mut bare = stanza.clone();
        bare.children.clear();
        bare.write_standalone(&mut bytes);
    }
    Some(bytes)
}

/// Delivers a subscription stanza on all nodes. Requests go to available sessions, and other types to sessions that
/// have requested the roster.
fn deliver(cx: &Context, account: &Account, kind: PresenceType, stanza: &Stanza) {
    deliver_to_local(cx, account, kind, stanza);
    cx.send_to_nodes("subscription", [&account.jid], stanza);
}

/// Sends push notifications to the devices that would miss a request because they have no available session.
fn wake_offline_devices(cx: &Context, account: &Arc<Account>, stanza: &Stanza) {
    let mut online = cx.resources(&account.jid);
    online.retain(|entry| entry.priority.is_some());
    Devices::from_router(cx.router())
        .waker
        .wake_devices(cx.router(), account, stanza, |resource| {
            online.iter().any(|entry| entry.jid.resource() == Some(resource))
        });
}

fn deliver_to_local(cx: &Context, account: &Account, kind: PresenceType, stanza: &Stanza) {
    let sessions: Vec<_> = match kind {
        PresenceType::Subscribe => available_sessions(cx, &account.jid),
        _ => push::interested_sessions(cx, account).collect(),
    };
    for session in sessions {
        // If the session's queue has no room for a request, the request stays in the roster and is delivered at the
        // next login.
        if cx.admit(&session, stanza).is_continue()
            && cx.enqueue_with_hooks(&session, Delivery::new(stanza.clone())).is_err()
        {
            base::metrics::STANZAS_FOR_ENDED_SESSIONS.increment();
        }
    }
}

/// Redelivers pending requests to an available session (§3.1.3), optionally only the one from `contact`.
fn resend_requests(cx: &Context, session: &Session, contact: Option<&str>) {
    let Some(profile) = session.account.loaded_profile() else {
        return;
    };
    let requests: Vec<Vec<u8>> = profile
        .contacts()
        .iter()
        .filter(|item| item.is_pending_in && contact.is_none_or(|contact| item.jid.as_str() == contact))
        .filter(|item| !profile.blocked().matches(&item.jid))
        .filter_map(|item| item.to_item().pending_in)
        .collect();
    for request in requests {
        match Stanza::parse(&request) {
            Ok(stanza) if cx.blocklist().rejects_stanza(&stanza) => {}
            Ok(stanza) => send_to_session(session, stanza),
            Err(error) => {
                tracing::error!(target: "subscription", ?error, "failed to parse stored subscription request");
            }
        }
    }
}

/// Cancels the account's subscriptions with a deleted contact, as if the contact had canceled them. Also clears
/// pre-approvals, which a new account with the same name would otherwise inherit.
async fn end_subscriptions_with_removed_contact(cx: &Context, account: &Account, contact: &Jid) {
    let edit = push_order::edit(cx, account, contact, usize::MAX, RosterEdit::cancel_subscriptions);
    let edit = match edit.await {
        Ok(edit) => edit,
        Err(error) => {
            tracing::warn!(target: "subscription", %error, "failed to cancel subscriptions with removed contact");
            return;
        }
    };

    let before = edit.before();
    let is_blocked = account
        .loaded_profile()
        .is_some_and(|profile| profile.blocked().matches(contact));
    let cancellations = [
        (before.from || before.pending_in, PresenceType::Unsubscribe),
        (before.to || before.pending_out, PresenceType::Unsubscribed),
    ];
    for (_, kind) in cancellations.into_iter().filter(|(is_due, _)| *is_due && !is_blocked) {
        let stanza = Stanza::presence(kind).from(contact.clone()).to(account.jid.clone());
        deliver(cx, account, kind, &stanza);
    }
    edit.push(cx, account).await;
}

/// Cancels all subscriptions of an account that is being deleted (XEP-0077 §3.2).
async fn end_all_subscriptions(cx: &Context, account: &Account) {
    let Ok(profile) = account.profile(cx.storage()).await else {
        return;
    };
    let contacts: Vec<_> = profile
        .contacts()
        .iter()
        .map(|contact| (contact.jid.clone(), State::from_contact(Some(contact))))
        .collect();
    for (contact, state) in contacts {
        // Revoke the contact's access first, so that it receives unavailable presence now and not again when the
        // sessions end.
        let removed = account.edit_contact(cx.storage(), &contact, usize::MAX, |_| RosterEdit::Remove);
        if let Err(error) = removed.await {
            tracing::warn!(target: "subscription", %error, "failed to remove contact from deleted account");
        }
        end_subscriptions(cx, account, &contact, state).await;
    }
}
