//! Wakes a room member's devices for messages sent while those devices are not in the room.
//!
//! These messages are not delivered to any session, because clients do not expect messages from a room they have not
//! joined. Instead, the woken app joins the room and reads them there. A message is stored for the next login only if
//! it is missing from the room's archive.
//!
//! Members must opt in. Local rooms track this themselves. For a remote room, this module watches the user register
//! with the room through Tigase's offline delivery extension. Messages from all other rooms get the error that RFC 6121
//! §8.5.2.1.1 specifies for a groupchat message to a bare JID.
//!
//! **Invariant:** in a cluster, the node that routes a message assigns each of the user's devices to exactly one node.
//! That node wakes the device unless the device has a session there that is in the room. The assignment stands even if
//! sessions end or move in the meantime, so the worst outcome of such a race is a spurious wake-up.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use protocol::{
    Condition, Element, IqType, Jid, Kind, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::Form,
        hints::Hint,
        muc::{REGISTER_FORM, REGISTER_NICKNAME, REGISTER_OFFLINE},
        retraction,
        stanza_id::StanzaId,
    },
};
use router::{
    Account, Accounts, Core, Hosts, Router, RoutingState, Session, SessionDirectory, SessionTable, Step, Tracer,
    TrustPolicy, UndeliveredMessage, Verdict, database_stanza_error, is_history, needs_attention,
};
use storage::{Storage, StorageError};

use crate::{Waker, hibernation::is_in_room, notifications};

/// Namespace of the device assignment element, which is only ever sent between nodes.
const ASSIGNMENT_NS: &str = "urn:hearth:push:assignment";

/// Whether a member wants to receive a room's messages while absent.
enum Registration {
    OptedIn { nick: String },
    OptedOut,
}

impl Registration {
    fn nick(&self) -> Option<&str> {
        match self {
            Self::OptedIn { nick } => Some(nick),
            Self::OptedOut => None,
        }
    }
}

/// Wakes the devices of room members who are not in the room.
pub struct AbsentMembers {
    storage: Storage,
    hosts: Arc<Hosts>,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    tracer: Arc<Tracer>,
    waker: Arc<Waker>,
}

impl AbsentMembers {
    pub(crate) fn new(core: &Core, waker: &Arc<Waker>) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            session_table: core.session_table.clone(),
            trust_policy: core.trust_policy.clone(),
            tracer: core.tracer.clone(),
            waker: waker.clone(),
        }
    }

    /// Routing stage that tracks a client's registration with a remote room.
    pub fn track_registration<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let is_request = matches!(flow.stanza.kind, Kind::Iq(IqType::Get | IqType::Set));
        if !is_request || !flow.stanza.has("query", ns::REGISTER) {
            return Verdict::Continue;
        }
        Verdict::wait(async move { self.on_registration_request(flow).await.map(|()| true) })
    }

    /// Tracks a client's request to opt in to or out of a room's messages, or to fetch its registration form.
    async fn on_registration_request(&self, flow: &RoutingState<'_>) -> Result<(), StanzaError> {
        let (Some(sender), Some(room)) = (flow.sender_session, &flow.stanza.to) else {
            return Ok(());
        };
        let pending_forms = &sender.account.registered_rooms.pending_forms;
        if flow.stanza.kind == Kind::Iq(IqType::Get) {
            if is_in_room(sender, room) {
                pending_forms.lock().add(room);
            }
            return Ok(());
        }

        // If the client fetched the form earlier and it has yet to arrive, its outdated values must not override this
        // request.
        pending_forms.lock().remove(room);
        let Some(registration) = self.parse_registration(&flow.stanza, room) else {
            return Ok(());
        };
        let stored = self.set_registration(&sender.account, room, registration.nick()).await;
        stored.map_err(|error| match error {
            StorageError::TooLarge { .. } => StanzaError::with_text(Condition::NotAcceptable, error.to_string()),
            error => database_stanza_error("storing a room registration", &error),
        })
    }

    /// Routing stage that inspects a remote room's registration form on its way to a client on this node.
    pub fn track_form<'a>(&'a self, _router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        if !is_registration_form(&flow.stanza) {
            return Verdict::Continue;
        }
        let Some(session) = flow.stanza.to.as_ref().and_then(|to| self.directory.find(to)) else {
            return Verdict::Continue;
        };
        Verdict::wait(async move {
            self.on_registration_form(&session, &flow.stanza).await;
            Ok(true)
        })
    }

    /// Records a registration if the room's form shows that the user already receives its messages. Snikket rooms
    /// enable this by default, so the app never opts in explicitly. The form is ignored unless the session is in the
    /// room and requested it.
    async fn on_registration_form(&self, session: &Session, response: &Stanza) {
        let account = &session.account;
        let pending_forms = &session.account.registered_rooms.pending_forms;
        let Some(room) = &response.from else { return };
        if !is_in_room(session, room)
            || !session.is_solicited_response(response)
            || !pending_forms.lock().contains(room)
        {
            return;
        }
        pending_forms.lock().remove(room);
        if let Some(Registration::OptedIn { nick }) = self.parse_registration(response, room)
            && !account.registered_rooms.contains(room.as_str())
            && let Err(error) = self.set_registration(account, room, Some(&nick)).await
        {
            tracing::debug!(target: "router", %error, "failed to store room registration");
        }
    }

    /// Extracts the registration state from an IQ. Returns `None` if it has none or `room` is not a remote room.
    fn parse_registration(&self, iq: &Stanza, room: &Jid) -> Option<Registration> {
        let query = iq.find("query", ns::REGISTER)?;
        if !room.is_bare()
            || room.local().is_none()
            || self.hosts.contains(room.domain())
            || self.trust_policy.is_relay(room)
        {
            return None;
        }

        let query = query.to_element();
        if query.find("remove", ns::REGISTER).is_some() {
            return Some(Registration::OptedOut);
        }
        let form = Form::find_in(&query).filter(|form| form.form_type().is_none_or(|name| name == REGISTER_FORM))?;
        let registered_nick = query.find("username", ns::REGISTER).map(Element::own_text);
        let nick = form.get(REGISTER_NICKNAME).map(str::to_owned).or(registered_nick);
        let nick = nick.unwrap_or_default();
        Some(match form.get_bool(REGISTER_OFFLINE)? {
            true => Registration::OptedIn { nick },
            false => Registration::OptedOut,
        })
    }

    /// Stores the account's registration with `room`, or removes it if `nick` is `None`.
    async fn set_registration(&self, account: &Account, room: &Jid, nick: Option<&str>) -> Result<(), StorageError> {
        let rooms = &account.registered_rooms;
        let is_unchanged = rooms.nicks.load().get(room.as_str()).map(String::as_str) == nick;
        if is_unchanged || account.is_anonymous {
            return Ok(());
        }
        account
            .change_profile(async {
                let storage = &self.storage;
                storage
                    .rooms()
                    .set_registration(account.id, room.as_str(), nick)
                    .await?;
                rooms.set(storage.rooms().registrations(account.id).await?);
                Ok(())
            })
            .await
    }

    /// Routing stage that wakes absent devices for a groupchat message from a room that the user has registered with.
    /// Consumes the message if it is addressed to the bare JID.
    pub fn take_room_message<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        let message = &flow.stanza;
        // A nonzero hop count means that another node has already routed the message.
        let (Kind::Message(MessageType::Groupchat), 0, Some(account)) = (message.kind, flow.hops, &flow.recipient)
        else {
            return Verdict::Continue;
        };
        let (Some(from), Some(to)) = (&message.from, &message.to) else {
            return Verdict::Continue;
        };
        let Some(nick) = account.registered_rooms.nicks.load().get(from.bare_str()).cloned() else {
            return Verdict::Continue;
        };

        if to.is_bare() {
            if is_archived(message) {
                self.tracer.trace(message, Step::StoredInRoom);
            }
            return Verdict::wait(async move {
                self.deliver_to_absent(router, account, message, &[])
                    .await
                    .map(|()| false)
            });
        }

        // While any device is in the room, the room sends nothing to the bare JID, but the other devices still need
        // waking.
        let sessions = self.directory.sessions(to.bare_str());
        let is_own_message =
            from.resource() == Some(&nick) || sessions.iter().any(|session| session.has_directed(from));
        let is_new = !is_own_message && !is_history(message) && needs_attention(message);
        if is_new && account.registered_rooms.record_message(message, &from.to_bare()) {
            let assigned = self.assign_devices(router, account, message, &sessions);
            self.wake_absent(router, account, message, &sessions, &assigned);
        }
        Verdict::Continue
    }

    /// Sends each peer the devices it is responsible for, and returns the resources assigned to this node.
    fn assign_devices(
        &self,
        router: &Router,
        account: &Account,
        message: &Stanza,
        sessions: &[Arc<Session>],
    ) -> Vec<String> {
        let peer_sessions = self.session_table.remote_sessions(&account.jid);
        let is_local = |resource: &str| sessions.iter().any(|session| session.jid.resource() == Some(resource));
        let peer_for = |resource: &str| {
            let entry = peer_sessions
                .iter()
                .find(|entry| entry.jid.resource() == Some(resource));
            entry.map(|entry| entry.node)
        };
        let recipient = message.to.as_ref().and_then(Jid::resource);
        let recipient_node = recipient.filter(|resource| !is_local(resource)).and_then(peer_for);

        let mut local = Vec::new();
        let mut by_node: BTreeMap<u64, Vec<Element>> = BTreeMap::new();
        for device in account.push_devices(|_| true) {
            let resource = device.resource.as_str();
            // Assign a device to the node that has its session, because only that node knows which rooms the session is
            // in. Assign a device with no session to the node of the addressed session, which alone can recognize the
            // user's own messages by their nickname.
            match peer_for(resource).or(recipient_node) {
                Some(node) if !is_local(resource) => {
                    let element = Element::new("device", ASSIGNMENT_NS).text(resource);
                    by_node.entry(node).or_default().push(element);
                }
                _ => local.push(resource.to_owned()),
            }
        }
        if by_node.is_empty() {
            return local;
        }

        // The room sends one copy to each joined session, and different nodes may route those copies. Notify even the
        // nodes that were assigned no device, so that they recognize their copy as a duplicate.
        for entry in &peer_sessions {
            by_node.entry(entry.node).or_default();
        }
        for (node, devices) in by_node {
            let assignment = Element::new("assignment", ASSIGNMENT_NS).children_from(devices);
            let message = message.clone().child(&assignment);
            router
                .forwarder()
                .send_feature_message(node, notifications::NAME, &account.jid, &message);
        }
        local
    }

    /// Like [`Self::wake_assigned`], but for an account that no longer has any sessions on this node.
    pub(crate) async fn wake_without_sessions(&self, router: &Arc<Router>, message: Stanza) {
        let Some(to) = &message.to else { return };
        let found = self.accounts.find(&to.to_bare()).await;
        let found = found.map_err(|error| database_stanza_error("looking up an account", &error));
        let Ok(Some(account)) = found else { return };
        if let Err(error) = account.profile(&self.storage).await {
            tracing::warn!(target: "push", %error, "failed to read room member's push registrations");
            return;
        }

        self.wake_assigned(router, &account, message);
    }

    /// Wakes the absent devices that the routing node has assigned to this node.
    pub(crate) fn wake_assigned(&self, router: &Arc<Router>, account: &Arc<Account>, mut message: Stanza) {
        // The routing node appends the assignment as the last child, so the room cannot forge it.
        let Some(assignment) = message.children.pop() else {
            return;
        };
        let Some(from) = &message.from else { return };
        let sessions = self.directory.sessions(account.jid.as_str());
        let is_own_message = sessions.iter().any(|session| session.has_directed(from));
        if is_own_message || !account.registered_rooms.record_message(&message, &from.to_bare()) {
            return;
        }

        let assigned: Vec<String> = assignment.to_element().elements().map(Element::own_text).collect();
        self.wake_absent(router, account, &message, &sessions, &assigned);
    }

    /// Wakes the devices with the `assigned` resources, except those whose local `sessions` are in the room.
    fn wake_absent(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        message: &Stanza,
        sessions: &[Arc<Session>],
        assigned: &[String],
    ) {
        let Some(from) = &message.from else { return };
        let present = sessions.iter().filter(|session| is_in_room(session, from));
        let present: Vec<&str> = present.filter_map(|session| session.jid.resource()).collect();
        // The closure selects the devices to skip.
        self.waker.wake_devices(router, account, message, |resource| {
            present.contains(&resource) || assigned.iter().all(|other| other != resource)
        });
    }

    /// Wakes the account's absent devices, and stores the message if the user could not otherwise retrieve it.
    /// `present` lists the account's full JIDs that are in the room.
    async fn deliver_to_absent(
        &self,
        router: &Arc<Router>,
        account: &Arc<Account>,
        message: &Stanza,
        present: &[Jid],
    ) -> Result<(), StanzaError> {
        let is_present = |resource: &str| present.iter().any(|jid| jid.resource() == Some(resource));
        self.waker.wake_devices(router, account, message, is_present);

        let is_needed = needs_attention(message) || retraction::find(message).is_some();
        let must_store = present.is_empty() && is_needed && !Hint::NoStore.is_in(message) && !is_archived(message);
        if !must_store {
            return Ok(());
        }
        let Some(feature) = router.features().providers().message_store.as_deref() else {
            return Ok(());
        };
        let cx = router.context();
        let fits_quota = feature.reserve_quota(&cx, account, message).await?;
        let message = UndeliveredMessage {
            stanza: message.clone(),
            ack_guard: None,
            fits_quota,
            needs_sent_event: false,
            turn: None,
        };
        if feature.store_message(&cx, Some(account), message)?.is_some() {
            cx.trigger_replay(account).await;
        }
        Ok(())
    }

    /// Reads a remote room's registration form that another node has routed.
    pub(crate) fn inspect_forwarded<'a>(
        &'a self,
        session: &'a Session,
        stanza: &'a Stanza,
    ) -> Option<BoxFuture<'a, ()>> {
        if !is_registration_form(stanza) {
            return None;
        }
        Some(Box::pin(self.on_registration_form(session, stanza)))
    }

    /// Handles a local room's message to the bare JID of a local member who has opted in. `present` lists the member's
    /// full JIDs that are in the room. Errors are never returned to the room.
    pub(crate) async fn send_to_absent(&self, router: &Arc<Router>, message: Stanza, present: &[Jid]) {
        let Some(to) = &message.to else { return };
        let found = self.accounts.find(to).await;
        let found = found.map_err(|error| database_stanza_error("looking up an account", &error));
        let Some(account) = found.ok().flatten().filter(|account| !account.is_anonymous) else {
            return;
        };
        let mut flow = RoutingState::new(message, None);
        if router.run_recipient_stages(&mut flow, &account).await == Ok(true) {
            // Quota rejections are already counted by a metric.
            let _ = self.deliver_to_absent(router, &account, &flow.stanza, present).await;
        }
    }
}

/// Returns whether `stanza` could be a room's registration form.
fn is_registration_form(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Iq(IqType::Result) && stanza.has("query", ns::REGISTER)
}

/// Returns whether `message` is known to be in the room's archive. False negatives are possible, because Prosody may
/// send a message before assigning its ID.
fn is_archived(message: &Stanza) -> bool {
    let room = message.from.as_ref().map(Jid::to_bare);
    !Hint::NoPermanentStore.is_in(message) && room.is_some_and(|room| StanzaId::find(message, &room).is_some())
}
