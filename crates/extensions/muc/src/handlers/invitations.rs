//! Sending and declining mediated invitations (XEP-0045 §7.8.2).

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::muc::Affiliation};

use super::{admission, membership};
use crate::{
    notification::Cause,
    permissions::Permission,
    request::Invitation,
    room_request::{InviteeStatus, RoomRequest},
    trust_level::TrustLevel,
};

/// Forwards the sender's invitations. In a members-only room, the invitees also become members.
pub(super) fn invite(request: &mut RoomRequest<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    request.occupant()?;
    if !request.may(Permission::Invite) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not invite others to this room",
        ));
    }
    if request.inputs.trust_level == TrustLevel::Stranger && request.privileges().affiliation < Affiliation::Member {
        check_stranger(request, invitations)?;
    }
    admission::unlock(request);
    for invitation in invitations {
        invite_one(request, invitation)?;
    }
    Ok(())
}

/// Restricts invitations from a stranger, meaning a remote user or guest who is not a member.
///
/// A stranger may invite only local users and users at the stranger's own domain. Any other server would blame this
/// server for the spam and could not block the real sender.
fn check_stranger(request: &RoomRequest<'_>, invitations: &[Invitation]) -> Result<(), StanzaError> {
    let is_at_third_domain = |Invitation { to, .. }: &Invitation| {
        !request.inputs.invitees.contains_key(to.bare_str())
            && to.registrable_domain() != request.sender.registrable_domain()
    };
    // Invitations reveal the password, which the owner may have set precisely to get rid of this occupant.
    let text = if request.room.config.is_password_protected {
        "only members may invite others to a password-protected room"
    } else if invitations.iter().any(is_at_third_domain) {
        "only members may invite users on other servers; send a direct invitation instead"
    } else {
        return Ok(());
    };
    Err(StanzaError::with_text(Condition::Forbidden, text))
}

fn invite_one(request: &mut RoomRequest<'_>, invitation: &Invitation) -> Result<(), StanzaError> {
    let invitee = invitation.to.to_bare();
    let status = request.inputs.invitees.get(&invitee).copied();
    if status == Some(InviteeStatus::NotFound) {
        let text = "account not found";
        return Err(StanzaError::with_text(Condition::ItemNotFound, text));
    }
    match request.room.affiliations.effective(&invitee) {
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
    // Drop the invitation silently so that the inviter cannot detect the block.
    if status != Some(InviteeStatus::Blocking) {
        send(request, invitation);
    }
    Ok(())
}

/// Sends an invitation on the sender's behalf, including the room password if there is one.
fn send(request: &mut RoomRequest<'_>, invitation: &Invitation) {
    let reason = invitation.reason.iter();
    let invite = Element::new("invite", ns::MUC_USER)
        .attr("from", request.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)))
        .children_from(invitation.continuation.clone());
    let password = request.room.config.required_password();
    // Many clients only understand the direct invitation element (XEP-0249).
    let direct = Element::new("x", ns::CONFERENCE)
        .attr("jid", &request.room.jid)
        .maybe_attr("password", password)
        .maybe_attr("reason", invitation.reason.as_ref());
    let password = password.map(|text| Element::new("password", ns::MUC_USER).text(text));
    let x = Element::new("x", ns::MUC_USER).child(invite).children_from(password);
    let message = message_from_room(request, &x).child(&direct);
    request.forward(vec![invitation.to.clone()], message);
}

/// Forwards a decline to the inviter, if still in the room. Succeeds either way, so that declines cannot be used to
/// probe who is present.
pub(super) fn decline(request: &mut RoomRequest<'_>, response: &Invitation) -> Result<(), StanzaError> {
    // Only users who may join can have been invited. Without this check, anyone could message the occupants.
    admission::check(request)?;
    if request.inputs.is_blocked {
        return Ok(());
    }
    let inviters = request.room.occupants.by_user(&response.to);
    let reason = response.reason.iter();
    let decline = Element::new("decline", ns::MUC_USER)
        .attr("from", request.sender.bare_str())
        .children_from(reason.map(|text| Element::new("reason", ns::MUC_USER).text(text)));
    let message = message_from_room(request, &Element::new("x", ns::MUC_USER).child(decline));
    for inviter in inviters {
        request.forward(inviter.jids(), message.clone());
    }
    Ok(())
}

fn message_from_room(request: &RoomRequest<'_>, x: &Element) -> Stanza {
    Stanza {
        id: request.stanza.id.clone(),
        ..Stanza::message(MessageType::Normal)
            .from(request.room.jid.clone())
            .child(x)
    }
}
