//! Resolves the real recipients of private messages and invitations, so that policy hooks can approve or reject them.
//!
//! A policy hook is an external service that screens stanzas. A private message is addressed to a nickname, so only the
//! room knows its recipient, but the room must never wait for a hook. Instead:
//!
//! 1. The sender's task asks the room, on behalf of the MUC service, who holds the nickname.
//! 2. The same task runs the hooks for that user. It then passes the user's JID to the room as metadata, never as part
//!    of the stanza.
//! 3. The room rejects the stanza if the nickname has changed hands in the meantime.

use protocol::{Condition, Element, ErrorType, IqType, Jid, Stanza, StanzaError};
use router::{Context, RequestError};

use crate::{
    Rooms,
    administration::ADMIN_NS,
    request::{IqRequest, MessageRequest, Request},
    room_request::Reply,
    state::RoomState,
};

/// Returns the users to whom the room would forward this stanza individually.
pub(crate) async fn final_recipients(rooms: &Rooms, cx: &Context, stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
    let (Some(sender), Some(to)) = (&stanza.from, stanza.to.as_ref().filter(|to| to.local().is_some())) else {
        return Ok(Vec::new());
    };
    let room = to.to_bare();
    let nick = match Request::decode(stanza, &room)? {
        Request::Message(MessageRequest::Private(nick)) | Request::Iq(IqRequest::ToOccupant(nick)) => nick,
        Request::Message(MessageRequest::Invite(invitations)) => {
            return Ok(invitations.into_iter().map(|invitation| invitation.to).collect());
        }
        Request::Message(MessageRequest::Decline(decline)) => return Ok(vec![decline.to]),
        _ => return Ok(Vec::new()),
    };

    let query = Element::new("resolve", ADMIN_NS)
        .attr("sender", sender)
        .attr("nick", nick);
    let response = match rooms.send_admin_request(cx, &room, IqType::Set, &query).await {
        Ok(response) => response,
        Err(RequestError::Rejected(error)) => return Err(error),
        Err(RequestError::Timeout | RequestError::TooMany) => None,
    };
    let user = response.and_then(|response| response.get("jid")?.parse::<Jid>().ok());
    Ok(vec![user.ok_or_else(|| {
        try_again("the room did not respond; try again later")
    })?])
}

/// Handles the query sent by [`final_recipients`], failing with the same errors as the private message itself would.
pub(crate) fn resolve(room: &RoomState, sender: &Jid, nick: &str) -> Result<Reply, StanzaError> {
    if room.occupants.by_session(sender).is_none() {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "you are not in this room",
        ));
    }
    let missing = || StanzaError::with_text(Condition::ItemNotFound, "no occupant has this nickname");
    let occupant = room.occupants.by_nick(nick).ok_or_else(missing)?;
    Ok(Reply::Result(
        Element::new("resolved", ADMIN_NS).attr("jid", &occupant.user),
    ))
}

/// Returns whether `request` is a nickname lookup that fails. No stanza follows it, so it escapes the sender's throttling.
pub(crate) fn is_failed_lookup(room: &RoomState, request: &Request) -> bool {
    matches!(request, Request::Iq(IqRequest::Resolve { sender, nick }) if resolve(room, sender, nick).is_err())
}

/// Returns the JID whose limits a request counts against. A nickname lookup is charged to the original sender.
pub(crate) fn charged_jid<'a>(request: &'a Request, sender: &'a Jid) -> &'a Jid {
    match request {
        Request::Iq(IqRequest::Resolve { sender: user, .. }) => user,
        _ => sender,
    }
}

/// Rejects a stanza addressed to a nickname if the hooks approved it for a user other than the current holder.
/// `approved_recipients` is empty if no hook ran.
pub(crate) fn check_recipient(
    room: &RoomState,
    stanza: &Stanza,
    approved_recipients: &[Jid],
) -> Result<(), StanzaError> {
    let nick = stanza.to.as_ref().and_then(Jid::resource);
    match nick.and_then(|nick| room.occupants.by_nick(nick)) {
        Some(holder) if !approved_recipients.is_empty() && !approved_recipients.contains(&holder.user) => {
            Err(try_again("this nickname now belongs to a different user"))
        }
        _ => Ok(()),
    }
}

fn try_again(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::RecipientUnavailable, text).with_type(ErrorType::Wait)
}
