//! Personal Eventing Protocol (XEP-0163).
//!
//! Every account has its own PubSub nodes. Contacts whose clients advertise interest are notified of new items without
//! subscribing explicitly.

use std::{
    sync::{Arc, Once},
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{
    Condition, Element, IqType, Jid, Kind, PresenceType, Stanza, StanzaError, ns,
    xep::{
        disco::Item,
        pubsub::{Event, NodeRequest},
    },
};
use router::{
    Account, Context, Disco, Feature, FilterResult, Gap, IqPayload, IqResult, IqTarget, Phase, Request, RoutingState,
    Session, SharedGroupChange, Side, Xep, async_trait,
};
use tokio::time::{Instant, timeout};

use crate::{
    Settings, approval,
    call::{Actor, RequestContext, storage_error},
    clients::Capabilities,
    disco,
    engine::{Engine, node_not_found},
    fan_out::{self, FEATURE_NAME},
    last_items,
    legacy::{self, group_bookmarks},
    notification::Outcome,
    owner::Owner,
    random_id,
    service::{self, ServiceRequest, Services},
    writer,
};

/// Bytes charged against the sender's rate limit for each account notified.
const RECIPIENT_COST: usize = 16;

/// How long a login waits for legacy data to be migrated to PEP and the avatar hash cached before proceeding anyway.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);

/// The router feature that provides PEP for every account and a PubSub service for every host.
pub struct Pubsub {
    engine: Arc<Engine>,
    services: Mutex<Services>,
    /// Guards the one-time registration of the cluster RPC and resync handlers.
    cluster_init: Once,
}

impl Pubsub {
    /// Creates the feature. `settings` is called whenever the current settings are needed.
    #[must_use]
    pub fn new(settings: impl Fn() -> Settings + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            engine: Engine::new(Box::new(settings)),
            services: Mutex::default(),
            cluster_init: Once::new(),
        })
    }

    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Handles a request to an account's PEP nodes.
    async fn handle(&self, request: &Request) -> IqResult {
        let mut parsed = NodeRequest::parse(&request.payload, request.is_set())?;
        let account = request.account.as_ref().ok_or_else(node_not_found)?;
        let actor = actor(request);
        if account.is_anonymous {
            return Err(match actor.is_owner {
                true => StanzaError::with_text(Condition::NotAllowed, "guests cannot store data"),
                false => node_not_found(),
            });
        }

        let is_rewritten = request.is_own() && self.intercept_legacy_bookmarks(request, account, &mut parsed).await?;
        if request.is_set() {
            // A rewritten request must be handled locally, because a peer would receive the original stanza.
            if !is_rewritten && forward_to_writer(request, account).await? {
                return Ok(None);
            }
            self.lock(request, account).await;
        }

        let owner = Owner::account(account);
        let ctx = self.engine.request_context(&request.cx, &owner, actor, None).await?;
        let outcome = legacy::handle(&self.engine, &ctx, parsed, request.is_set()).await?;
        Ok(self.finish(request, &ctx, outcome).await)
    }

    /// Keeps a legacy client, which writes back its whole bookmark list, from undoing changes that the server made
    /// since the client read it. Records each read, and merges the missed changes into each write. Returns whether
    /// `parsed` was modified.
    async fn intercept_legacy_bookmarks(
        &self,
        request: &Request,
        account: &Arc<Account>,
        parsed: &mut NodeRequest,
    ) -> Result<bool, StanzaError> {
        match parsed {
            NodeRequest::Items { node, .. } if node == ns::LEGACY_BOOKMARKS => {
                self.record_bookmarks_read(request).await?;
            }
            NodeRequest::Publish { node, items, .. } if node == ns::LEGACY_BOOKMARKS => {
                let list = items.iter_mut().find_map(|item| item.payload.as_mut());
                if let Some(list) = list.filter(|list| list.is("storage", ns::LEGACY_BOOKMARKS)) {
                    let reconciled = self.reconcile_bookmarks(request, account, list).await?;
                    return Ok(std::mem::replace(list, reconciled) != *list);
                }
            }
            _ => {}
        }
        Ok(false)
    }

    /// Sends a request's notifications and returns its response payload.
    async fn finish(&self, request: &Request, ctx: &RequestContext<'_>, outcome: Outcome) -> Option<Element> {
        let fan_out = self.engine.send_notifications(ctx, &outcome.notifications).await;
        if let Some(sender) = &request.sender_session {
            sender.add_cost(fan_out.recipients * RECIPIENT_COST);
        }
        if let Some(owner_notices) = outcome.owner_notices {
            owner_notices.send(ctx).await;
        }
        for notification in fan_out.to_own_clients {
            notification.send_after_response(request);
        }
        let requester = &ctx.actor.jid;
        for message in outcome.messages {
            // Messages for the requester must follow the response. Messages for anyone else are subject to the server's
            // policy checks.
            if message.to.as_ref().map(Jid::bare_str) == Some(requester.bare_str()) {
                request.send(message);
            } else {
                fan_out::send(&request.cx, requester, message).await;
            }
        }
        outcome.response
    }
}

/// Entry points for the legacy vCard and bookmark protocols.
impl Pubsub {
    /// Blocks other writes to the account's nodes until the response to `request` has been sent. Must be called at most
    /// once per request.
    pub async fn lock(&self, request: &Request, account: &Arc<Account>) {
        request.hold_lock(self.engine.lock(&Owner::account(account)).await);
    }

    /// Updates the account's nodes to match a vCard (XEP-0054) that is about to be stored. The request must hold the
    /// lock.
    ///
    /// # Errors
    /// Fails if the database is unavailable or the nodes would exceed a size limit.
    pub async fn set_vcard(
        &self,
        request: &Request,
        account: &Arc<Account>,
        card: &Element,
    ) -> Result<(), StanzaError> {
        let owner = Owner::account(account);
        let actor = legacy::owner_actor(account);
        let mut ctx = self.engine.request_context(&request.cx, &owner, actor, None).await?;
        // vCards have their own size limit.
        ctx.settings.item_bytes = usize::MAX;
        let outcome = legacy::set_vcard(&self.engine, &ctx, card, true).await?;
        self.finish(request, &ctx, outcome).await;
        Ok(())
    }

    /// Records that the sender is about to read its bookmarks as a single list (XEP-0048).
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn record_bookmarks_read(&self, request: &Request) -> Result<(), StanzaError> {
        match &request.sender_session {
            Some(session) => group_bookmarks::record_read(&request.cx, session).await,
            None => Ok(()),
        }
    }

    /// Merges a client's bookmark list (XEP-0048) with any changes made to the automatic bookmarks for the account's
    /// groups since the client read it.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn reconcile_bookmarks(
        &self,
        request: &Request,
        account: &Arc<Account>,
        list: &Element,
    ) -> Result<Element, StanzaError> {
        let Some(session) = &request.sender_session else {
            return Ok(list.clone());
        };
        let owner = Owner::account(account);
        let actor = legacy::owner_actor(account);
        let ctx = self.engine.request_context(&request.cx, &owner, actor, None).await?;
        group_bookmarks::reconcile(&self.engine, &ctx, session, list).await
    }

    /// Updates the account's nodes to match bookmarks in private XML (XEP-0049). The request must hold the lock.
    ///
    /// # Errors
    /// Fails if the database is unavailable or the nodes would exceed a size limit.
    pub async fn set_bookmarks(
        &self,
        request: &Request,
        account: &Arc<Account>,
        legacy_list: &Element,
    ) -> Result<(), StanzaError> {
        let owner = Owner::account(account);
        let actor = legacy::owner_actor(account);
        let ctx = self.engine.request_context(&request.cx, &owner, actor, None).await?;
        let outcome = legacy::set_bookmarks(&ctx, legacy_list).await?;
        self.finish(request, &ctx, outcome).await;
        Ok(())
    }

    /// Returns the parts of the account's vCard (XEP-0054) that the sender may see, if any. The vCard mirrors PEP
    /// nodes, so their access models apply (XEP-0398 §7).
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn visible_vcard(
        &self,
        request: &Request,
        account: &Arc<Account>,
        card: Element,
    ) -> Result<Option<Element>, StanzaError> {
        let owner = Owner::account(account);
        let ctx = self
            .engine
            .request_context(&request.cx, &owner, actor(request), None)
            .await?;
        legacy::visible_vcard(&ctx, card).await
    }

    /// Returns whether `reader`, who must not be a guest, may see the names and contact details in the account's vCard.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn may_read_profile(
        &self,
        cx: &Context,
        reader: &Jid,
        account: &Arc<Account>,
    ) -> Result<bool, StanzaError> {
        let owner = Owner::account(account);
        let actor = Actor {
            jid: reader.clone(),
            is_local_account: reader.local().is_some() && cx.hosts().contains(reader.domain()),
            is_guest: false,
            is_owner: false,
        };
        let ctx = self.engine.request_context(cx, &owner, actor, None).await?;
        legacy::may_read_profile(&ctx).await
    }
}

/// Forwards an owner's PEP write to the account's *writer*, the one cluster node that executes such
/// writes. Returns `false` if the write must be handled locally.
async fn forward_to_writer(request: &Request, account: &Account) -> Result<bool, StanzaError> {
    if request.to != IqTarget::OwnAccount {
        return Ok(false);
    }
    let Some(sender) = &request.sender_session else {
        return Ok(false);
    };

    // Keep an explicit address, because the writer's response must come from it.
    let mut stanza = request.stanza.clone();
    stanza.to.get_or_insert_with(|| account.jid.clone());
    let write = ServiceRequest {
        stanza: &stanza,
        is_guest: false,
        start_deadline: None,
    };
    let writer = writer::for_account(&request.cx, &account.jid);
    let Some(cost) = writer::forward(&request.cx, writer, &write).await else {
        return Ok(false);
    };
    sender.add_cost(cost?);
    request.mark_response_sent();
    Ok(true)
}

/// Executes a write forwarded by a peer and responds to the client. Returns the cost to charge against the client's
/// rate limit.
///
/// The write is never started after `deadline`.
pub(crate) async fn handle_forwarded(
    engine: &Arc<Engine>,
    cx: &Context,
    stanza: &Stanza,
    deadline: Instant,
) -> Result<usize, StanzaError> {
    let from = stanza.from.as_ref().ok_or(Condition::BadRequest)?;
    let cx = &cx.on_behalf_of(from);
    let payload = stanza.children.first().ok_or(Condition::BadRequest)?.to_element();
    let account = cx.find_account(&from.to_bare()).await;
    let account = account
        .map_err(|error| storage_error(cx, &error))?
        .ok_or_else(node_not_found)?;

    let owner = Owner::account(&account);
    let _lock = engine.lock_with_deadline(&owner, Some(deadline)).await?;
    let actor = Actor {
        jid: from.clone(),
        ..legacy::owner_actor(&account)
    };
    let ctx = engine.request_context(cx, &owner, actor, None).await?;
    let outcome = legacy::handle(engine, &ctx, NodeRequest::parse(&payload, true)?, true).await?;

    cx.send(stanza.result(outcome.response.as_ref())).await;
    let fan_out = engine.send_notifications(&ctx, &outcome.notifications).await;
    if let Some(owner_notices) = outcome.owner_notices {
        owner_notices.send(&ctx).await;
    }
    for notification in fan_out.to_own_clients {
        notification.send(cx).await;
    }
    for message in outcome.messages {
        fan_out::send(cx, from, message).await;
    }
    Ok(fan_out.recipients * RECIPIENT_COST)
}

/// Identifies the sender of a request. Requests that the server makes on an account's behalf come from its bare JID.
fn actor(request: &Request) -> Actor {
    let from = request.from();
    let is_internal =
        request.sender_session.is_none() && request.account.as_ref().is_some_and(|account| account.jid == *from);
    let is_guest = request
        .sender_session
        .as_ref()
        .is_some_and(|sender| sender.account.is_anonymous);
    Actor {
        jid: from.clone(),
        is_local_account: !is_guest && from.local().is_some() && request.cx.hosts().contains(from.domain()),
        is_guest,
        is_owner: request.to == IqTarget::OwnAccount || is_internal,
    }
}

#[async_trait]
impl Feature for Pubsub {
    fn name(&self) -> &'static str {
        FEATURE_NAME
    }

    fn xeps(&self) -> &'static [Xep] {
        &[
            Xep(48, "1.2"),
            Xep(60, "1.30.0"),
            Xep(84, "1.1.4"),
            Xep(153, "1.1.1"),
            Xep(163, "1.2.2"),
            Xep(222, "1.0"),
            Xep(223, "1.1.1"),
            Xep(248, "0.5.0"),
            Xep(292, "0.12.0"),
            Xep(390, "0.3.2"),
            Xep(398, "1.0.0"),
            Xep(402, "1.2.0"),
            Xep(411, "1.1.0"),
            Xep(490, "1.0.1"),
        ]
    }

    fn iq_payloads(&self) -> &'static [IqPayload] {
        &[
            (IqTarget::OwnAccount, "pubsub", ns::PUBSUB),
            (IqTarget::AnyAccount, "pubsub", ns::PUBSUB),
            (IqTarget::OwnAccount, "pubsub", ns::PUBSUB_OWNER),
            (IqTarget::AnyAccount, "pubsub", ns::PUBSUB_OWNER),
        ]
    }

    async fn handle_iq(&self, request: &Request) -> IqResult {
        self.handle(request).await
    }

    fn disco(&self) -> Disco {
        Disco {
            account: disco::ACCOUNT_FEATURES,
            own_account: &[ns::DISPLAYED_SERVER_ASSIST],
            account_identities: &[("pubsub", "pep")],
            ..Disco::default()
        }
    }

    async fn account_items(&self, request: &Request) -> Result<Vec<Item>, StanzaError> {
        match &request.account {
            Some(account) if !account.is_anonymous => {
                let owner = Owner::account(account);
                disco::top_level_nodes(
                    &self
                        .engine
                        .request_context(&request.cx, &owner, actor(request), None)
                        .await?,
                )
                .await
            }
            _ => Ok(Vec::new()),
        }
    }

    async fn handle_disco_node(&self, node: &str, request: &Request) -> Option<IqResult> {
        let account = request.account.as_ref().filter(|account| !account.is_anonymous)?;
        let owner = Owner::account(account);
        let response = match self
            .engine
            .request_context(&request.cx, &owner, actor(request), None)
            .await
        {
            Ok(ctx) => disco::query_node(&ctx, node, &request.payload).await,
            Err(error) => Err(error),
        };
        match response {
            // Treat a hidden node as nonexistent, which lets another feature claim the name.
            Err(error) if error.condition != Condition::InternalServerError => None,
            response => Some(response.map(Some)),
        }
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[(Side::Sending, Phase::Guard), (Side::Sending, Phase::Modify)]
    }

    /// Adds the avatar hash to outgoing presence, and turns submitted subscription approval forms into PubSub requests.
    /// The server sends these forms from the account's bare JID, so the submission is self-addressed.
    fn filter(&self, _side: Side, phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        let Some(account) = flow.sender_session.map(|sender| &sender.account.jid) else {
            return FilterResult::Continue;
        };
        if phase == Phase::Modify {
            if matches!(flow.stanza.kind, Kind::Presence(_)) {
                self.engine.avatars.add_to_presence(account, &mut flow.stanza);
            }
            return FilterResult::Continue;
        }

        let is_self_addressed = flow.stanza.to.as_ref().is_none_or(|to| to == account);
        if !is_self_addressed {
            return FilterResult::Continue;
        }
        let Some(approval) = approval::parse_response(&flow.stanza) else {
            return FilterResult::Continue;
        };
        let request = Stanza::iq(IqType::Set).from(account.clone()).to(account.clone());
        flow.send(request.id(&random_id()).child(&approval.to_request()));
        FilterResult::Drop
    }

    async fn session_bound(&self, cx: &Context, session: &Arc<Session>, data: Option<&storage::SessionData>) {
        let Some(data) = data else { return };
        let prepared = timeout(PREPARE_TIMEOUT, async {
            let prepared = legacy::prepare(&self.engine, cx, &session.account, data).await;
            if data.has_group_rooms {
                group_bookmarks::update(&self.engine, cx, &session.account).await;
            }
            prepared
        });
        if !matches!(prepared.await, Ok(Ok(()))) {
            tracing::warn!(target: "pubsub", "failed to prepare PEP nodes; retrying at the next login");
        }
    }

    async fn session_available(&self, cx: &Context, session: &Arc<Session>) {
        last_items::send_to_session(&self.engine, cx, session, None).await;
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        self.engine.avatars.on_session_moved(cx, session);
    }

    fn gaps_for(&self, _notice: &Stanza) -> Vec<Gap> {
        vec![Gap::LastItems]
    }

    async fn fill_gap(&self, cx: &Context, session: &Arc<Session>, gap: &Gap) {
        let since = match gap {
            Gap::LastItems => None,
            Gap::LastItemsSince(since) => Some(*since),
            Gap::AvatarHash => return cx.resync().request(storage::Invalidation::Vcard(session.account.id)),
            _ => return,
        };
        if self.engine.deferred_items.is_pending(session.generation) {
            // Starting over now could overflow the queue again, and the client would never get past the first page.
            return cx.resync().gaps.add(&session.jid, session.account.id, [gap.clone()]);
        }
        if session.priority().is_some() {
            last_items::send_to_session(&self.engine, cx, session, since).await;
        }
    }

    fn presence_changed(&self, cx: &Context, session: &Arc<Session>, before: &Stanza) {
        last_items::send_after_change(&self.engine, cx, session, before);
    }

    async fn session_ended(&self, cx: &Context, session: &Arc<Session>) {
        self.engine.clients.remove(&session.jid);
        self.engine.deferred_items.remove(session.generation);
        if cx
            .local_sessions(&session.account.jid)
            .iter()
            .all(|other| other.generation == session.generation)
        {
            for (client, capabilities) in self.engine.remote_clients.visible_to(&session.account.jid) {
                self.engine
                    .offline_watchers
                    .add(&session.account.jid, client, capabilities);
            }
            self.engine.remote_clients.remove_account(&session.account.jid);
            self.engine.avatars.evict(&session.account.jid);
        }
    }

    fn remote_presence(&self, cx: &Context, account: &Arc<Account>, presence: &Stanza) {
        // This may be a bare JID, since gateways have no resource.
        let Some(client) = &presence.from else { return };
        self.engine.offline_watchers.remove(&account.jid, client);
        let clients = &self.engine.remote_clients;
        let bare_jid = client.bare_str();
        let is_watcher = account.shares_presence_with(bare_jid);
        match (presence.kind, Capabilities::from_presence(presence)) {
            (Kind::Presence(PresenceType::Available), Some(capabilities))
                if is_watcher || account.can_see_presence(bare_jid) =>
            {
                let is_new = clients.add(&account.jid, client, capabilities.clone());
                // Send capability queries only to contacts who can see the account's presence. Querying anyone else,
                // such as a room occupant, would reveal that the account is online.
                if is_new && is_watcher {
                    last_items::send_to_remote(&self.engine, cx, &account.jid, client, capabilities);
                }
            }
            (Kind::Presence(PresenceType::Unavailable), _) => {
                clients.remove(&account.jid, client);
                self.engine.clients.remove(client);
            }
            _ => {}
        }
    }

    async fn remote_presence_while_offline(&self, cx: &Context, presence: &Stanza) {
        last_items::send_from_offline_account(&self.engine, cx, presence).await;
    }

    async fn watcher_added(&self, cx: &Context, account: &Account, contact: &Jid) {
        last_items::send_to_contact(&self.engine, cx, &account.jid, contact).await;
    }

    fn peer_message_arrived(&self, node: u64, stanza: &Stanza) {
        if let Some(owner) = &stanza.from
            && let Some(name) = Event::extract_node(stanza)
        {
            self.engine.recent_writers.record(owner, &name, node);
        }
    }

    async fn on_peer_message(&self, cx: &Context, account: &Arc<Account>, stanza: Stanza) {
        last_items::on_peer_message(&self.engine, cx, account, &stanza).await;
    }

    async fn sharing_changed(&self, cx: &Context, change: &SharedGroupChange) {
        last_items::send_after_group_change(&self.engine, cx, change);
        group_bookmarks::update_online(&self.engine, cx);
    }

    async fn settings_changed(&self, cx: &Context) {
        self.cluster_init.call_once(|| {
            writer::register_rpc(self.engine.clone(), cx);
            cx.resync()
                .register(Arc::new(legacy::AvatarResync(self.engine.clone())));
        });
        service::register(&self.engine, cx, &mut self.services.lock());
    }
}
