//! Mediated invitations, and answers to them (XEP-0045 §7.8.2).

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::muc::Affiliation};

use super::{admission, membership};
use crate::{
    act::{Act, Invitee},
    notice::Cause,
    request::Invitation,
    rights::Right,
    standing::Standing,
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
    if act.facts.standing == Standing::Stranger && act.privileges().affiliation < Affiliation::Member {
        check_stranger(act, invitations)?;
    }
    admission::open(act);
    for invitation in invitations {
        invite_one(act, invitation)?;
    }
    Ok(())
}

/// A stranger invites only people at this server and at the own domain. A third server would blame this one for the
/// spam, and could not block its author.
fn check_stranger(act: &Act<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    let is_at_third_domain = |Invitation { to, .. }: &Invitation| {
        !act.facts.invitees.contains_key(to.bare_str()) && to.registrable_domain() != act.sender.registrable_domain()
    };
    // The owner may have set the password in order to get rid of this occupant.
    let text = if act.room.config.is_password_protected {
        "only members may invite others to a room with a password"
    } else if invitations.iter().any(is_at_third_domain) {
        "only members may invite people of other servers; send a direct invitation instead"
    } else {
        return Ok(());
    };
    Err(StanzaError::with_text(Condition::Forbidden, text))
}

fn invite_one(act: &mut Act<'_>, invitation: &Invitation) -> Result<(), StanzaError> {
    let invitee = invitation.to.to_bare();
    let account = act.facts.invitees.get(&invitee).copied();
    if account == Some(Invitee::Unknown) {
        let text = "there is no account with this address";
        return Err(StanzaError::with_text(Condition::ItemNotFound, text));
    }
    match act.room.affiliations.of(&invitee) {
        Affiliation::Outcast => {
            let text = "this user is banned from the room";
            return Err(StanzaError::with_text(Condition::NotAllowed, text));
        }
        Affiliation::None if act.room.config.is_members_only => {
            let mut member = act.room.affiliations.get(&invitee).cloned().unwrap_or_default();
            member.affiliation = Affiliation::Member;
            member.is_granted |= act.privileges().affiliation >= Affiliation::Admin;
            membership::set(act, &invitee, member, &Cause::default())?;
        }
        _ => {}
    }
    // The inviter does not learn of a block.
    if account != Some(Invitee::Blocking) {
        send(act, invitation);
    }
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
    // Many clients know only the element of a direct invitation (XEP-0249).
    let direct = Element::new("x", ns::CONFERENCE)
        .attr("jid", &act.room.address)
        .maybe_attr("password", password)
        .maybe_attr("reason", invitation.reason.as_ref());
    let password = password.map(|text| Element::new("password", ns::MUC_USER).text(text));
    let x = Element::new("x", ns::MUC_USER).child(invite).children_from(password);
    let message = from_room(act, &x).child(&direct);
    act.pass_on(vec![invitation.to.clone()], message);
}

/// Tells an inviter who is still in the room that somebody does not want to come. The sender does not learn whether the
/// inviter is there: anybody could find out who is in the room.
pub(super) fn decline(act: &mut Act<'_>, answer: &Invitation) -> Result<(), StanzaError> {
    // Nobody else can have been invited. Without this check, they could write to the people in the room.
    admission::check(act)?;
    if act.facts.is_blocked {
        return Ok(());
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
    Ok(())
}

fn from_room(act: &Act<'_>, x: &Element) -> Stanza {
    Stanza {
        id: act.stanza.id.clone(),
        ..Stanza::message(MessageType::Normal)
            .from(act.room.address.clone())
            .child(x)
    }
}
