//! Groupchat messages posted by API clients, which have no session and therefore never join the room.

use protocol::{
    Condition, StanzaError, ns,
    xep::muc::{Affiliation, Role},
};

use super::{admission, messages, nicknames, slow_mode};
use crate::{nickname::Nickname, room_request::RoomRequest};

/// Broadcasts a message that an API client posts on behalf of a local account or a virtual host.
///
/// Unless a nickname is requested, an account posts under its current nickname, its reserved nickname or its username,
/// in that order of preference.
pub(super) fn post(request: &mut RoomRequest<'_>, requested_nick: Option<&Nickname>) -> Result<(), StanzaError> {
    if request.stanza.has("subject", ns::CLIENT) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "API clients cannot change the subject",
        ));
    }
    let jid = match request.sender.local() {
        Some(name) => {
            check_rights(request)?;
            let joined = request.room.occupants.by_user(request.sender);
            let joined = joined.first().map(|occupant| &occupant.nick);
            let requested_nick = match requested_nick
                .or(joined)
                .or(request.room.affiliations.reserved_nick(request.sender))
            {
                Some(requested_nick) => requested_nick.clone(),
                None => Nickname::parse(name, &request.room.jid)?,
            };
            nicknames::occupant_jid(request.room, &nicknames::choose(request, &requested_nick)?.0)?
        }
        // The sender is a host, so this comes from a webhook that an administrator set up. If a user has taken the
        // webhook's nickname, post as the room itself, so that users cannot silence the webhook.
        None => {
            match requested_nick.filter(|nick| nicknames::check_available(request.room, nick, request.sender).is_ok()) {
                Some(nick) => nicknames::occupant_jid(request.room, nick)?,
                None => request.room.jid.clone(),
            }
        }
    };
    messages::send_from(request, jid, &request.occupant_id(request.sender), &[]);
    Ok(())
}

/// Checks that the account would be allowed to join and speak. Membership substitutes for the password.
fn check_rights(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    admission::check(request)?;
    let room = &request.room;
    let affiliation = request.privileges().affiliation;
    if room.config.required_password().is_some() && affiliation < Affiliation::Member {
        let text = "the room is password-protected; make the sender a member";
        return Err(StanzaError::with_text(Condition::NotAuthorized, text));
    }
    let occupants = room.occupants.by_user(request.sender).into_iter();
    let role = occupants.map(|occupant| occupant.role).max();
    if role.unwrap_or_else(|| room.default_role(affiliation)) < Role::Participant {
        let text = "visitors may not speak in this room; make the sender a member";
        return Err(StanzaError::with_text(Condition::Forbidden, text));
    }
    match affiliation >= Affiliation::Admin {
        true => Ok(()),
        false => slow_mode::check(request),
    }
}
