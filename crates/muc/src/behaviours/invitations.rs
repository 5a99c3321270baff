//! Mediated invitations, and answers to them (XEP-0045 §7.8.2).

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::muc::Affiliation};

use super::{admission, membership};
use crate::{
    act::{Act, Invitee},
    affiliations::Affiliated,
    notice::Cause,
    request::Invitation,
    rights::Right,
};

/// Invites people. To a room for members, an invitation makes them members.
pub(super) fn invite(act: &mut Act<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    act.occupant()?;
    if !act.may(Right::Invite) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not invite others to this room",
        ));
    }
    admission::open(act);
    for invitation in invitations {
        invite_one(act, invitation)?;
    }
    Ok(())
}

fn invite_one(act: &mut Act<'_>, invitation: &Invitation) -> Result<(), StanzaError> {
    let invitee = invitation.to.to_bare();
    match act.facts.invitees.get(&invitee) {
        Some(Invitee::Unknown) => {
            let text = "there is no account with this address";
            return Err(StanzaError::with_text(Condition::ItemNotFound, text));
        }
        // The inviter does not learn of it.
        Some(Invitee::Blocking) => return Ok(()),
        Some(Invitee::Reachable) | None => {}
    }
    match act.room.affiliations.of(&invitee) {
        Affiliation::Outcast => {
            let text = "this user is banned from the room";
            return Err(StanzaError::with_text(Condition::NotAllowed, text));
        }
        Affiliation::None if act.room.config.is_members_only => {
            let member = Affiliated::new(Affiliation::Member);
            membership::set(act, &invitee, member, &Cause::default())?;
        }
        _ => {}
    }
    send(act, invitation);
    Ok(())
}

/// Sends an invitation from the sender of the act, with the password of the room.
fn send(act: &mut Act<'_>, invitation: &Invitation) {
    let reason = invitation.reason.iter();
    let invite = Element::new("invite", ns::MUC_USER)
        .attr("from", act.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)))
        .children_from(invitation.continuation.clone());
    let password = act.room.config.required_password();
    let password = password.map(|text| Element::new("password", ns::MUC_USER).text(text));
    let x = Element::new("x", ns::MUC_USER).child(invite).children_from(password);
    let message = from_room(act, &x);
    act.pass_on(vec![invitation.to.clone()], message);
}

/// Tells an inviter who is still in the room that somebody does not want to come. The sender does not learn whether the
/// inviter is there: anybody could find out who is in the room.
pub(super) fn decline(act: &mut Act<'_>, answer: &Invitation) {
    if act.privileges().affiliation == Affiliation::Outcast || act.facts.is_blocked {
        return;
    }
    let inviters = act.room.occupants.of_user(&answer.to);
    let reason = answer.reason.iter();
    let decline = Element::new("decline", ns::MUC_USER)
        .attr("from", act.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)));
    let message = from_room(act, &Element::new("x", ns::MUC_USER).child(decline));
    for inviter in inviters {
        act.pass_on(inviter.jids(), message.clone());
    }
}

fn from_room(act: &Act<'_>, x: &Element) -> Stanza {
    Stanza {
        id: act.stanza.id.clone(),
        ..Stanza::message(MessageType::Normal)
            .from(act.room.address.clone())
            .child(x)
    }
}
