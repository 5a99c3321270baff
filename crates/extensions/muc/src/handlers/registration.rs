//! Registering with a room to become a member and reserve a nickname (XEP-0045 §7.10, §9.9).
//!
//! The same form lets members opt in to receiving messages while absent; see the `offline_members` module.

use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::{Affiliation, REGISTER_FORM, REGISTER_NICKNAME as NICKNAME, REGISTER_OFFLINE, Role},
    },
};

use super::{admission, membership, nicknames};
use crate::{
    affiliations::AffiliationEntry,
    nickname::Nickname,
    notification::{Cause, Notification},
    permissions::{Permission, check_affiliation_change},
    room_request::{Reply, RoomRequest},
};

/// Form field that carries the admin's decision.
const ALLOW: &str = "muc#register_allow";
/// Form field that carries the applicant's JID. The XEP does not define one.
const APPLICANT: &str = "muc#jid";

/// Responds with the registration form, prefilled with the sender's reserved nickname.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Reply, StanzaError> {
    check_may_register(request)?;
    let query = Element::new("query", ns::REGISTER);
    let affiliations = &request.room.affiliations;
    let element = |name| Element::new(name, ns::REGISTER);
    let nick = affiliations.reserved_nick(request.sender).map(Nickname::as_str);
    let nickname = Field::new(NICKNAME, FieldKind::TextSingle).label("Nickname").required();
    let mut form = Form::with_form_type(FormKind::Form, REGISTER_FORM)
        .title("Room registration")
        .instruction("Choose a nickname to reserve in this room.")
        .field(nickname.values_from(nick));
    // COMPAT(Siskin, 7): on joining, this client automatically submits any form that has the following field. Hide the
    // field from non-members, since each submission would send a membership request to the admins.
    if request.may(Permission::ReadWhileAbsent) {
        let offline = Field::new(REGISTER_OFFLINE, FieldKind::Boolean).label("Receive messages while not in the room");
        form = form.field(offline.value(if affiliations.wants_offline_delivery(request.sender) {
            "1"
        } else {
            "0"
        }));
    }
    let query = match nick {
        Some(nick) => query.child(element("registered")).child(element("username").text(nick)),
        None => query.child(element("instructions").text("Choose a nickname.")),
    };
    Ok(Reply::Result(query.child(form.to_element())))
}

fn check_may_register(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    admission::check_unlocked(request)?;
    if request.may(Permission::Register) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAllowed,
        "you may not register with this room",
    ))
}

/// Reserves a nickname for a member, or asks the admins to approve a non-member.
///
/// Approval is required because membership bypasses defenses that an owner may need later, such as making the room
/// members-only.
pub(super) fn register(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    check_may_register(request)?;
    let nick = form.get(NICKNAME).unwrap_or_default();
    let nick = Nickname::parse(nick, &request.room.jid)
        .map_err(|_| StanzaError::with_text(Condition::BadRequest, "a valid nickname is required"))?;
    let is_member = request.privileges().affiliation >= Affiliation::Member;
    // Skip this check for users who may not list the occupants, since a conflict would reveal who is in the room.
    if is_member || request.may(Permission::ListOccupants) {
        nicknames::check_available(request.room, &nick, request.sender)?;
    }
    let wants_offline_delivery = form.get_bool(REGISTER_OFFLINE);
    if wants_offline_delivery == Some(true) && !request.may(Permission::ReadWhileAbsent) {
        let text = "only members may receive messages while absent (only owners, if the room has a password)";
        return Err(StanzaError::with_text(Condition::NotAllowed, text));
    }
    if !is_member {
        return request_approval(request, &nick);
    }

    // Leave the direct affiliation unchanged, so that an inherited one still ends with the group membership.
    let entry = AffiliationEntry {
        nick: Some(nick),
        wants_offline_delivery: wants_offline_delivery
            .unwrap_or(request.room.affiliations.wants_offline_delivery(request.sender)),
        ..request
            .room
            .affiliations
            .get(request.sender)
            .cloned()
            .unwrap_or_default()
    };
    membership::set(request, request.sender, entry, &Cause::default())
}

/// Cancels the sender's nickname reservation and membership.
///
/// Owners and admins keep their affiliation. For a member who has opted in to receiving messages while absent, the
/// request cancels that option instead of the membership. A second request then cancels the membership.
pub(super) fn unregister(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    if request.privileges().affiliation == Affiliation::Outcast {
        return Err(Condition::Forbidden.into());
    }
    let Some(current_entry) = request.room.affiliations.get(request.sender) else {
        return Ok(());
    };
    let affiliation = match current_entry.affiliation {
        // COMPAT(Siskin, 7): this client unregisters in order to disable notifications, which must not lock the user
        // out of a members-only room.
        Affiliation::Member if !current_entry.wants_offline_delivery => Affiliation::None,
        other => other,
    };
    let entry = AffiliationEntry {
        is_granted: current_entry.is_granted,
        ..AffiliationEntry::new(affiliation)
    };
    membership::set(request, request.sender, entry, &Cause::default())
}

/// Sends an approval form to the admins who are currently in the room (§9.9).
fn request_approval(request: &mut RoomRequest<'_>, nick: &Nickname) -> Result<(), StanzaError> {
    let form = Form::with_form_type(FormKind::Form, REGISTER_FORM)
        .title("Registration request")
        .instruction("A user would like to become a member of this room.")
        .field(
            Field::new(APPLICANT, FieldKind::JidSingle)
                .label("Chat address")
                .value(request.sender.bare_str()),
        )
        .field(
            Field::new(NICKNAME, FieldKind::TextSingle)
                .label("Nickname")
                .value(nick.as_str()),
        )
        .field(
            Field::new(ALLOW, FieldKind::Boolean)
                .label("Allow this user to register?")
                .value("0"),
        );

    let is_admin = |role: Role, affiliation: Affiliation| role == Role::Moderator && affiliation >= Affiliation::Admin;
    let admins = request.room.occupants.iter();
    let admins = admins.filter(|other| is_admin(other.role, request.room.affiliations.effective(&other.user)));
    let to: Vec<Jid> = admins.flat_map(|admin| admin.jids()).collect();
    if to.is_empty() {
        return Err(StanzaError::with_text(
            Condition::RecipientUnavailable,
            "no room administrator is present to approve your request; try again later",
        ));
    }
    let stanza = Stanza::message(MessageType::Normal)
        .from(request.room.jid.clone())
        .child(&form.to_element());
    request.output.notifications.push(Notification::directed(stanza, to));
    Ok(())
}

/// Applies an admin's decision on a registration request.
pub(super) fn handle_decision(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    let user: Jid = match form.get(APPLICANT).map(str::parse::<Jid>) {
        Some(Ok(user)) => user.to_bare(),
        _ => {
            return Err(StanzaError::with_text(
                Condition::BadRequest,
                "the chat address is missing or invalid",
            ));
        }
    };
    let before = request.room.affiliations.effective(&user);
    check_affiliation_change(request.privileges().affiliation, before, Affiliation::Member)?;
    if form.get_bool(ALLOW) != Some(true) || before != Affiliation::None {
        return Ok(());
    }

    let nick = Nickname::parse(form.get(NICKNAME).unwrap_or_default(), &request.room.jid)?;
    nicknames::check_available(request.room, &nick, &user)?;
    let entry = AffiliationEntry {
        nick: Some(nick),
        ..AffiliationEntry::new(Affiliation::Member)
    };
    membership::set(request, &user, entry, &Cause::default())
}
