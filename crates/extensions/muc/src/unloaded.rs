//! Serves read-only requests for unloaded rooms directly from the database. Clients routinely query many rooms, and
//! those queries should not start room tasks.

use protocol::{Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use router::Context;

use crate::{
    affiliations::Affiliations,
    config::Config,
    lookups,
    notification::Recipients,
    persist, policy_hooks,
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room::no_such_room,
    room_request::{Output, RoomRequest},
    service::Shared,
    state::RoomState,
};

/// Handles a stanza for an unloaded room. Returns `false` if the room must be started to handle it.
pub(crate) async fn handle(cx: &Context, shared: &Shared, room: &Jid, stanza: &Stanza) -> bool {
    let responses = match try_handle(cx, shared, room, stanza).await {
        Ok(Some(responses)) => responses,
        Ok(None) => return false,
        Err(error) => {
            cx.tracer().trace_rejection(stanza, &error);
            stanza.bounce(&error.generated_by(room.clone())).into_iter().collect()
        }
    };
    for response in responses {
        cx.send(response).await;
    }
    true
}

/// Returns whether `stanza` is a join presence.
pub(crate) fn is_join(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Available) && stanza.has("x", ns::MUC)
}

/// Returns the responses to send, or `None` if the room must be started.
async fn try_handle(
    cx: &Context,
    shared: &Shared,
    room: &Jid,
    stanza: &Stanza,
) -> Result<Option<Vec<Stanza>>, StanzaError> {
    let parsed = Request::decode(stanza, room)?;
    let sender = match (&parsed, &stanza.from) {
        (Request::Presence(PresenceRequest::Join(_)) | Request::Iq(IqRequest::Create { .. }), _) => return Ok(None),
        (Request::Ignore | Request::Bounce | Request::Rejection(_), _) | (_, None) => return Ok(Some(Vec::new())),
        (_, Some(sender)) => sender,
    };

    let service = shared.service_at(cx, room.domain()).ok_or_else(no_such_room)?;
    let charged_jid = policy_hooks::charged_jid(&parsed, sender);
    let permit = shared
        .load_budget
        .acquire(cx.trust_policy().origin(charged_jid).to_owned(), 1)
        .await;
    // If the database still lists occupants, the node that ran the room has gone down. The sender may be one of them,
    // so start the room.
    let is_occupied = cx
        .storage()
        .rooms()
        .has_occupants(service.clone(), room.local().unwrap_or_default());
    if (is_occupied.await).map_err(|error| cx.unavailable("looking up a room", &error))? {
        return Ok(None);
    }
    if matches!(parsed, Request::Presence(PresenceRequest::Leave)) {
        return Ok(Some(Vec::new()));
    }

    let loaded = persist::load_without_messages(cx.storage(), service, room).await;
    let loaded = loaded.map_err(|error| cx.unavailable("looking up a room", &error))?;
    // An unloaded room that is still locked (awaiting initial configuration) is left over from a crash, so treat it as
    // nonexistent. An unloaded temporary room does count as existing, because its occupants may be about to rejoin.
    let loaded = loaded.filter(|room| room.destroyed.is_none() && !room.state.is_locked);
    let (mut state, room_id) = match loaded {
        Some(room) => (room.state, Some(room.id)),
        None => (
            RoomState::new(room.clone(), Config::default(), Affiliations::default()),
            None,
        ),
    };
    match (&parsed, room_id) {
        (Request::Iq(IqRequest::QueryArchive), Some(room_id)) => {
            // Await the query inline. This blocks the client's next stanza and so bounds its concurrent queries.
            let grant = lookups::authorize_query(shared, &state, room_id, stanza)?;
            let query = lookups::query_archive(cx, shared, &state.jid, grant, stanza);
            drop((state, permit));
            query.await;
            return Ok(Some(Vec::new()));
        }
        // Ad hoc commands manage hats (XEP-0317), whose assignments are loaded only for running rooms.
        (Request::Iq(IqRequest::RunCommand(_)), Some(_)) => return Ok(None),
        (Request::Iq(IqRequest::ToOccupant(_) | IqRequest::ResponseToOccupant(_)), None) => {}
        (Request::Iq(_) | Request::Message(MessageRequest::Post(_)), None) => return Err(no_such_room()),
        _ => {}
    }

    let inputs = lookups::fetch_inputs(cx, shared, (&state, room_id), (sender, stanza), &parsed).await?;
    let before = state.clone();
    let request = RoomRequest {
        room: &mut state,
        sender,
        stanza,
        sequence: cx.storage().log().next_id(),
        inputs: &inputs,
        output: Output::default(),
    };
    let output = request.run(parsed)?;
    if persist::has_changes(&before, &state, &output) {
        return Ok(None);
    }
    let responses = output
        .notifications
        .into_iter()
        .flat_map(|notification| match notification.to {
            Recipients::All => Vec::new(),
            Recipients::Only(to) => to.into_iter().map(|to| notification.stanza.clone().to(to)).collect(),
        });
    Ok(Some(responses.collect()))
}
