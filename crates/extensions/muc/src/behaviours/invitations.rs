//! Mediated invitations, and answers to them (XEP-0045 §7.8.2).

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::muc::Affiliation};

use super::{admission, membership};
use crate::{
    notification::Cause,
    request::Invitation,
    rights::Right,
    room_request::{Invitee, RoomRequest},
    standing::Standing,
};

/// Invites users. To a room for members, an invitation makes them members.
pub(super) fn invite(request: &mut RoomRequest<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    request.occupant()?;
    if !request.may(Right::Invite) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not invite others to this room",
        ));
    }
    if request.facts.standing == Standing::Stranger && request.privileges().affiliation < Affiliation::Member {
        check_stranger(request, invitations)?;
    }
    admission::open(request);
    for invitation in invitations {
        invite_one(request, invitation)?;
    }
    Ok(())
}

/// A stranger invites only users at this server and at the own domain. A third server would blame this one for the
/// spam, and could not block its author.
fn check_stranger(request: &RoomRequest<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    let is_at_third_domain = |Invitation { to, .. }: &Invitation| {
        !request.facts.invitees.contains_key(to.bare_str())
            && to.registrable_domain() != request.sender.registrable_domain()
    };
    // The owner may have set the password in order to get rid of this occupant.
    let text = if request.room.config.is_password_protected {
        "only members may invite others to a room with a password"
    } else if invitations.iter().any(is_at_third_domain) {
        "only members may invite people of other servers; send a direct invitation instead"
    } else {
        return Ok(());
    };
    Err(StanzaError::with_text(Condition::Forbidden, text))
}

fn invite_one(request: &mut RoomRequest<'_>, invitation: &Invitation) -> Result<(), StanzaError> {
    let invitee = invitation.to.to_bare();
    let account = request.facts.invitees.get(&invitee).copied();
    if account == Some(Invitee::Unknown) {
        let text = "there is no account with this address";
        return Err(StanzaError::with_text(Condition::ItemNotFound, text));
    }
    match request.room.affiliations.of(&invitee) {
        Affiliation::Outcast => {
            let text = "this user is banned from the room";
            return Err(StanzaError::with_text(Condition::NotAllowed, text));
        }
        Affiliation::None if request.room.config.is_members_only => {
            let mut member = request.room.affiliations.get(&invitee).cloned().unwrap_or_default();
            member.affiliation = Affiliation::Member;
            member.is_granted |= request.privileges().affiliation >= Affiliation::Admin;
            membership::set(request, &invitee, member, &Cause::default())?;
        }
        _ => {}
    }
    // The inviter does not learn of a block.
    if account != Some(Invitee::Blocking) {
        send(request, invitation);
    }
    Ok(())
}

/// Sends an invitation from the sender of the request, with the password of the room.
fn send(request: &mut RoomRequest<'_>, invitation: &Invitation) {
    let reason = invitation.reason.iter();
    let invite = Element::new("invite", ns::MUC_USER)
        .attr("from", request.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)))
        .children_from(invitation.continuation.clone());
    let password = request.room.config.required_password();
    // Many clients know only the element of a direct invitation (XEP-0249).
    let direct = Element::new("x", ns::CONFERENCE)
        .attr("jid", &request.room.address)
        .maybe_attr("password", password)
        .maybe_attr("reason", invitation.reason.as_ref());
    let password = password.map(|text| Element::new("password", ns::MUC_USER).text(text));
    let x = Element::new("x", ns::MUC_USER).child(invite).children_from(password);
    let message = from_room(request, &x).child(&direct);
    request.pass_on(vec![invitation.to.clone()], message);
}

/// Tells an inviter who is still in the room that somebody does not want to come. The sender does not learn whether the
/// inviter is there: anybody could find out who is in the room.
pub(super) fn decline(request: &mut RoomRequest<'_>, answer: &Invitation) -> Result<(), StanzaError> {
    // Nobody else can have been invited. Without this check, they could write to the occupants of the room.
    admission::check(request)?;
    if request.facts.is_blocked {
        return Ok(());
    }
    let inviters = request.room.occupants.of_user(&answer.to);
    let reason = answer.reason.iter();
    let decline = Element::new("decline", ns::MUC_USER)
        .attr("from", request.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)));
    let message = from_room(request, &Element::new("x", ns::MUC_USER).child(decline));
    for inviter in inviters {
        request.pass_on(inviter.jids(), message.clone());
    }
    Ok(())
}

fn from_room(request: &RoomRequest<'_>, x: &Element) -> Stanza {
    Stanza {
        id: request.stanza.id.clone(),
        ..Stanza::message(MessageType::Normal)
            .from(request.room.address.clone())
            .child(x)
    }
}
