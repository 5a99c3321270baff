//! Fetches the external data that a request needs up front, so that the request handlers do no I/O.

use std::{collections::BTreeMap, sync::Arc};

use protocol::{Condition, Element, Jid, Stanza, StanzaError, ns, stream::tree};
use router::{BoxFuture, Context, MAX_REMOTE_RESPONSE_BYTES, Trust, async_trait};
use storage::{LogId, RoomId, StorageError};

use crate::{
    administration::is_service,
    corrections,
    handlers::StrangerSlots,
    message_log::LoggedMessage,
    nickname::Nickname,
    permissions::Permission,
    request::{Invitation, IqRequest, MessageRequest, PresenceRequest, Request},
    room_request::{InviteeStatus, RequestInputs},
    service::Shared,
    state::RoomState,
    trust_level::{TrustLevel, is_limited_by_domain},
    wire::ArchiveGrant,
};

/// Serves archive (MAM) queries for rooms (XEP-0313).
#[async_trait]
pub trait RoomArchive: Send + Sync + 'static {
    /// Returns the disco features to advertise for rooms that have an archive.
    fn features(&self) -> &'static [&'static str];

    /// Sends the results and the final response for `query`. The caller has already authorized the requester.
    async fn handle_query(&self, cx: &Context, room: ArchivedRoom, query: Stanza);

    /// Called after a message is added to a room's archive. `_is_stranger` is set if the sender is remote and has no
    /// affiliation with the room, in which case a separate archive quota applies.
    fn message_archived(&self, _cx: &Context, _room: RoomId, _bytes: usize, _is_stranger: bool) {}
}

/// The room that an archive query is addressed to.
#[derive(Debug, Clone)]
pub struct ArchivedRoom {
    /// The room's JID, used as the sender of the results.
    pub jid: Jid,
    /// The room's database ID. Its messages are stored under [`storage::LogOwner::Room`] and can be parsed with
    /// [`archived_message`](crate::archived_message).
    pub id: RoomId,
    /// Whether the results may reveal the senders' real JIDs, which are stored alongside each message.
    pub shows_real_jids: bool,
    /// The newest message when the room authorized the query, if the room knows it. A client that has this message
    /// has nothing to catch up on.
    pub last_message: Option<LogId>,
}

/// Checks the server's policy rules and fetches the data needed to handle `request`.
pub(crate) async fn fetch_inputs(
    cx: &Context,
    shared: &Shared,
    (state, room_id): (&RoomState, Option<RoomId>),
    (sender, stanza): (&Jid, &Stanza),
    request: &Request,
) -> Result<RequestInputs, StanzaError> {
    check_rules(cx, state, (sender, stanza), request)?;
    let mut inputs = RequestInputs::new(shared, cx);
    match request {
        Request::Presence(PresenceRequest::Join(_) | PresenceRequest::Update(_)) => {
            inputs.trust_level = TrustLevel::for_sender(cx, state, sender);
            inputs.stranger_slots = StrangerSlots::count(cx, state, &inputs.settings, sender, inputs.trust_level);
        }
        Request::Iq(IqRequest::Items(_)) => inputs.max_list_bytes = max_list_bytes(cx, sender),
        Request::Message(MessageRequest::Invite(invitations)) => {
            inputs.trust_level = TrustLevel::for_sender(cx, state, sender);
            inputs.invitees = look_up_invitees(cx, state, sender, invitations).await?;
        }
        Request::Message(MessageRequest::Post(_)) if !cx.hosts().contains(sender.domain()) => {
            return Err(Condition::NotAcceptable.into());
        }
        Request::Message(MessageRequest::Private(nick)) => {
            inputs.is_blocked = is_blocked(cx, state, sender, nick).await?;
        }
        Request::Message(MessageRequest::Decline(response)) => {
            inputs.is_blocked = has_blocked(cx, &response.to.to_bare(), sender).await?;
        }
        Request::Message(MessageRequest::Retract(id)) => {
            let own = || corrections::find_own(&state.messages, sender, id).map(|message| message.id);
            if let Some(target) = own().or_else(|| id.parse().ok()) {
                inputs.uncached_messages = load_uncached_messages(cx, (state, room_id), sender, target).await?;
            }
        }
        Request::Iq(IqRequest::Moderate { message, .. }) => {
            inputs.uncached_messages = load_uncached_messages(cx, (state, room_id), sender, *message).await?;
        }
        Request::Iq(IqRequest::ReadConfiguration) => {
            inputs.is_openfire_compatible = cx.hosts().is_openfire_compatible(state.jid.domain());
        }
        Request::Iq(IqRequest::ReadAvatar) => inputs.vcard = load_vcard(cx, room_id).await?,
        _ => {}
    }
    Ok(inputs)
}

/// Applies the administrator's policy rules in the cases that the router cannot check, because only the room knows the
/// real recipient or the nickname. External policy hooks would block the whole room, so the `policy_hooks` module
/// handles those.
fn check_rules(
    cx: &Context,
    state: &RoomState,
    (sender, stanza): (&Jid, &Stanza),
    request: &Request,
) -> Result<(), StanzaError> {
    let sender_occupant = state.occupants.by_session(sender);
    let check_nick = |nick: &str| {
        state
            .jid
            .with_resource(nick)
            .map_or(Ok(()), |occupant_jid| cx.check_occupant(sender, &occupant_jid))
    };
    match request {
        Request::Message(MessageRequest::Private(nick)) | Request::Iq(IqRequest::ToOccupant(nick)) => {
            let recipient = sender_occupant.and(state.occupants.by_nick(nick));
            recipient.map_or(Ok(()), |recipient| cx.check_relayed(stanza, &recipient.user))
        }
        Request::Message(MessageRequest::Invite(invitations)) => invitations
            .iter()
            .try_for_each(|invitation| cx.check_relayed(stanza, &invitation.to)),
        Request::Message(MessageRequest::Decline(response)) => cx.check_relayed(stanza, &response.to),
        Request::Presence(PresenceRequest::Update(Some(nick)))
            if sender_occupant.is_some_and(|sender_occupant| sender_occupant.nick != *nick) =>
        {
            check_nick(nick.as_str())
        }
        Request::Message(MessageRequest::Post(nick)) => sender
            .local()
            .map_or(Ok(()), |name| check_nick(nick.as_ref().map_or(name, Nickname::as_str))),
        _ => Ok(()),
    }
}

/// Returns the maximum size of a list sent to this requester. Remote servers close the stream on oversized stanzas.
pub(crate) fn max_list_bytes(cx: &Context, requester: &Jid) -> usize {
    match cx.trust_policy().trust_for_server(requester) {
        Trust::RemoteStranger => MAX_REMOTE_RESPONSE_BYTES,
        _ => usize::MAX,
    }
}

/// Looks up whether each local invitee exists and accepts the invitation. Remote invitees are omitted.
async fn look_up_invitees(
    cx: &Context,
    state: &RoomState,
    inviter: &Jid,
    invitations: &[Invitation],
) -> Result<BTreeMap<Jid, InviteeStatus>, StanzaError> {
    let mut invitees = BTreeMap::new();
    // Do not reveal which accounts exist to a user who may not invite.
    if !state.privileges(inviter).may(Permission::Invite, &state.config) {
        return Ok(invitees);
    }
    for invitation in invitations {
        let jid = invitation.to.to_bare();
        if !cx.hosts().contains(jid.domain()) {
            continue;
        }
        let account = cx.find_account(&jid).await;
        let account = account.map_err(|error| cx.unavailable("looking up an account", &error))?;
        let invitee = match account {
            // Reveal missing accounts to local users only.
            None if is_limited_by_domain(cx, inviter) => InviteeStatus::Reachable,
            None => InviteeStatus::NotFound,
            Some(account) => {
                let profile = account.profile(cx.storage()).await;
                let profile = profile.map_err(|error| cx.unavailable("loading an account", &error))?;
                let blocked = profile.blocked();
                match blocked.matches(inviter) || blocked.matches(&state.jid) {
                    true => InviteeStatus::Blocking,
                    false => InviteeStatus::Reachable,
                }
            }
        };
        invitees.insert(jid, invitee);
    }
    Ok(invitees)
}

/// Returns whether the occupant named `nick` has blocked the sender of a private message.
///
/// Blocks apply only if the recipient can see real JIDs. Otherwise they could be used to deanonymize occupants.
async fn is_blocked(cx: &Context, state: &RoomState, sender: &Jid, nick: &str) -> Result<bool, StanzaError> {
    let recipient = state.occupants.by_nick(nick);
    match recipient.filter(|recipient| state.sees_real_jids(recipient)) {
        Some(recipient) => has_blocked(cx, &recipient.user, sender).await,
        None => Ok(false),
    }
}

async fn has_blocked(cx: &Context, user: &Jid, sender: &Jid) -> Result<bool, StanzaError> {
    let has_blocked = cx.has_blocked(user, sender).await;
    has_blocked.map_err(|error| cx.unavailable("looking up an account", &error))
}

/// Loads the target of a retraction and its possible versions, unless they are still in the history cache.
pub(crate) async fn load_uncached_messages(
    cx: &Context,
    (state, room_id): (&RoomState, Option<RoomId>),
    sender: &Jid,
    id: LogId,
) -> Result<Vec<Arc<LoggedMessage>>, StanzaError> {
    let Some(room_id) = room_id else { return Ok(Vec::new()) };
    let unavailable = |error: StorageError| cx.unavailable("reading a message", &error);
    let cached = state.messages.iter().find(|message| message.id == id).cloned();
    let target = match cached {
        Some(message) => Some(message),
        None => {
            let row = cx.storage().log().get(room_id.into(), id).await.map_err(unavailable)?;
            row.as_ref().and_then(LoggedMessage::from_row).map(Arc::new)
        }
    };
    let Some(target) = target else { return Ok(Vec::new()) };

    let may = |permission| state.privileges(sender).may(permission, &state.config);
    let is_author = target.sender.bare_str() == sender.bare_str();
    let may_retract =
        (is_author && may(Permission::Speak)) || may(Permission::ModerateMessages) || is_service(sender, &state.jid);
    if !may_retract {
        // The handler needs the message only to reject the request, so skip the expensive search.
        return Ok(vec![target]);
    }
    let candidates = corrections::load_candidates(cx.storage(), room_id, &state.messages, &target).await;
    candidates.map_err(unavailable)
}

async fn load_vcard(cx: &Context, room_id: Option<RoomId>) -> Result<Option<Element>, StanzaError> {
    let Some(room_id) = room_id else { return Ok(None) };
    let xml = cx.storage().rooms().avatar(room_id).await;
    let xml = xml.map_err(|error| cx.unavailable("reading a room avatar", &error))?;
    Ok(xml.and_then(|xml| tree::parse(&xml, ns::CLIENT).ok()))
}

/// Checks that the sender of `query` may read the archive.
pub(crate) fn authorize_query(
    shared: &Shared,
    state: &RoomState,
    room_id: RoomId,
    query: &Stanza,
) -> Result<ArchiveGrant, StanzaError> {
    if !state.config.is_archived || shared.archive.get().is_none() {
        return Err(Condition::ServiceUnavailable.into());
    }
    let sender = query.from.as_ref().ok_or(Condition::BadRequest)?;
    let privileges = state.privileges(sender);
    let is_locked_out = state.is_locked && !privileges.may(Permission::Configure, &state.config);
    if is_locked_out || !privileges.may(Permission::ReadArchive, &state.config) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "only users who may join this room can read its messages",
        ));
    }

    Ok(ArchiveGrant {
        room: room_id.get(),
        shows_real_jids: privileges.may(Permission::SeeRealJids, &state.config),
        last_message: None,
    })
}

/// Returns a future that sends the results of an authorized query.
pub(crate) fn query_archive(
    cx: &Context,
    shared: &Shared,
    room: &Jid,
    grant: ArchiveGrant,
    query: &Stanza,
) -> BoxFuture<()> {
    let room = ArchivedRoom {
        jid: room.clone(),
        id: RoomId::new(grant.room),
        shows_real_jids: grant.shows_real_jids,
        last_message: grant.last_message,
    };
    let cx = cx.clone();
    let archive = shared.archive.get().cloned();
    let query = query.clone();
    Box::pin(async move {
        if let Some(archive) = archive {
            archive.handle_query(&cx, room, query).await;
        } else if let Some(error) =
            query.bounce(&StanzaError::new(Condition::ServiceUnavailable).generated_by(room.jid))
        {
            cx.send(error).await;
        }
    })
}
