//! Resolves the final recipients of private messages and invitations, so that hooks can decide on them.
//!
//! A room never waits for a hook. Instead:
//!
//! 1. The sender's task asks the room, in the name of the service, who holds the nickname.
//! 2. It asks the hooks about that user, whose JID then travels beside the stanza and never inside it.
//! 3. The room refuses the stanza if the nickname has changed hands meanwhile.

use protocol::{Condition, Element, ErrorType, IqType, Jid, Stanza, StanzaError};
use router::{Context, RequestError};

use crate::{
    Rooms,
    administration::ADMINISTRATION,
    request::{IqRequest, MessageRequest, Request},
    room_request::Answer,
    state::RoomState,
};

/// The users to whom a room would relay this stanza individually.
pub(crate) async fn final_recipients(rooms: &Rooms, cx: &Context, stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
    let (Some(sender), Some(to)) = (&stanza.from, stanza.to.as_ref().filter(|to| to.local().is_some())) else {
        return Ok(Vec::new());
    };
    let room = to.to_bare();
    let nick = match Request::decode(stanza, &room)? {
        Request::Message(MessageRequest::WritePrivately(nick)) | Request::Iq(IqRequest::ToOccupant(nick)) => nick,
        Request::Message(MessageRequest::Invite(all)) => return Ok(all.into_iter().map(|it| it.to).collect()),
        Request::Message(MessageRequest::Decline(answer)) => return Ok(vec![answer.to]),
        _ => return Ok(Vec::new()),
    };

    let query = Element::new("resolve", ADMINISTRATION)
        .attr("sender", sender)
        .attr("nick", nick);
    let answer = match rooms.administer(cx, &room, IqType::Set, &query).await {
        Ok(answer) => answer,
        Err(RequestError::Refused(error)) => return Err(error),
        Err(RequestError::Timeout | RequestError::TooMany) => None,
    };
    let user = answer.and_then(|answer| answer.get("jid")?.parse::<Jid>().ok());
    Ok(vec![user.ok_or_else(|| {
        try_again("the room did not respond; try again later")
    })?])
}

/// Answers the query of [`final_recipients`], with the errors that the private message itself would get.
pub(crate) fn resolve(room: &RoomState, sender: &Jid, nick: &str) -> Result<Answer, StanzaError> {
    if room.occupants.of(sender).is_none() {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "you are not in this room",
        ));
    }
    let missing = || StanzaError::with_text(Condition::ItemNotFound, "nobody in this room has this nickname");
    let occupant = room.occupants.named(nick).ok_or_else(missing)?;
    Ok(Answer::Result(
        Element::new("resolved", ADMINISTRATION).attr("jid", &occupant.user),
    ))
}

/// The JID whose limits a request counts against. The service resolves nicknames on behalf of a user.
pub(crate) fn accountable<'a>(request: &'a Request, sender: &'a Jid) -> &'a Jid {
    match request {
        Request::Iq(IqRequest::Resolve { sender: user, .. }) => user,
        _ => sender,
    }
}

/// Refuses a stanza for a nickname if hooks approved it for somebody other than the current holder.
pub(crate) fn check_recipient(room: &RoomState, stanza: &Stanza, screened: &[Jid]) -> Result<(), StanzaError> {
    let nick = stanza.to.as_ref().and_then(Jid::resource);
    match nick.and_then(|nick| room.occupants.named(nick)) {
        Some(holder) if !screened.is_empty() && !screened.contains(&holder.user) => {
            Err(try_again("this nickname now belongs to somebody else"))
        }
        _ => Ok(()),
    }
}

fn try_again(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::RecipientUnavailable, text).of_type(ErrorType::Wait)
}
