//! Answers about rooms that no node runs. Many clients request information about many rooms. These requests do not
//! start the rooms.

use protocol::{Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use router::Context;

use crate::{
    affiliations::Affiliations,
    config::Config,
    lookups,
    notification::Recipients,
    persist,
    request::{IqRequest, MessageRequest, PresenceRequest, Request},
    room::no_such_room,
    room_request::{Output, RoomRequest},
    screening,
    service::Shared,
    state::RoomState,
};

/// Answers a stanza for a room that no node runs. Returns false if the room has to run for that.
pub(crate) async fn answer(cx: &Context, shared: &Shared, room: &Jid, stanza: &Stanza) -> bool {
    let answers = match try_answer(cx, shared, room, stanza).await {
        Ok(Some(answers)) => answers,
        Ok(None) => return false,
        Err(error) => {
            cx.tracer().trace_refusal(stanza, &error);
            stanza.bounce(&error).into_iter().collect()
        }
    };
    for answer in answers {
        cx.send(answer).await;
    }
    true
}

/// Whether a stanza asks to enter a room.
pub(crate) fn is_join(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Presence(PresenceType::Available) && stanza.has("x", ns::MUC)
}

async fn try_answer(
    cx: &Context,
    shared: &Shared,
    room: &Jid,
    stanza: &Stanza,
) -> Result<Option<Vec<Stanza>>, StanzaError> {
    let parsed = Request::decode(stanza, room)?;
    let sender = match (&parsed, &stanza.from) {
        (Request::Presence(PresenceRequest::Join(_)) | Request::Iq(IqRequest::Create { .. }), _) => return Ok(None),
        (Request::Ignore | Request::Undelivered | Request::Refusal(_), _) | (_, None) => return Ok(Some(Vec::new())),
        (_, Some(sender)) => sender,
    };
    let service = shared.service_at(cx, room.domain()).ok_or_else(no_such_room)?;
    let payer = screening::accountable(&parsed, sender);
    let permit = shared.loading.take(cx.trust_policy().origin(payer).to_owned(), 1).await;
    // The room has lost its node, and the sender may be in it.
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
    // A locked room is left over from a crash. A temporary one still exists: its occupants may be about to rejoin.
    let loaded = loaded.filter(|room| room.destroyed.is_none() && !room.state.is_locked);
    let (mut state, number) = match loaded {
        Some(room) => (room.state, Some(room.number)),
        None => (
            RoomState::new(room.clone(), Config::default(), Affiliations::default()),
            None,
        ),
    };
    match (&parsed, number) {
        (Request::Iq(IqRequest::QueryArchive), Some(number)) => {
            // The next stanza of the client waits, so that it cannot start any number of queries.
            let answering = lookups::query_archive(cx, shared, &state, number, stanza)?;
            drop((state, permit));
            answering.await;
            return Ok(Some(Vec::new()));
        }
        // Only a room that runs knows who has hats.
        (Request::Iq(IqRequest::RunCommand(_)), Some(_)) => return Ok(None),
        (Request::Iq(IqRequest::ToOccupant(_) | IqRequest::AnswerToOccupant(_)), None) => {}
        (Request::Iq(_) | Request::Message(MessageRequest::Post(_)), None) => return Err(no_such_room()),
        _ => {}
    }
    let facts = lookups::facts(cx, shared, (&state, number), (sender, stanza), &parsed).await?;
    let before = state.clone();
    let request = RoomRequest {
        room: &mut state,
        sender,
        stanza,
        now: cx.storage().log().next_id(),
        facts: &facts,
        output: Output::default(),
    };
    let output = request.run(parsed)?;
    if persist::is_change(&before, &state, &output) {
        return Ok(None);
    }
    let answers = output
        .notifications
        .into_iter()
        .flat_map(|notification| match notification.to {
            Recipients::Everybody => Vec::new(),
            Recipients::These(to) => to.into_iter().map(|to| notification.stanza.clone().to(to)).collect(),
        });
    Ok(Some(answers.collect()))
}
