//! Registering with a room: membership and a reserved nickname (XEP-0045 §7.10, §9.9). A member can also
//! ask for the messages of the room while absent; `absent` sends them.

use protocol::{
    Condition, Element, Jid, MessageType, Stanza, StanzaError, ns,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::{Affiliation, REGISTER_FORM, REGISTER_NICKNAME as NICKNAME, REGISTER_OFFLINE, Role},
    },
};

use super::{admission, membership, nicknames};
use crate::{
    affiliations::Affiliated,
    nickname::Nickname,
    notification::{Cause, Notification},
    rights::{Right, check_affiliation_change},
    room_request::{Answer, RoomRequest},
};

/// Field with an administrator's decision.
const ALLOW: &str = "muc#register_allow";
/// Field with the address of whoever wants to register. The XEP has none.
const ADDRESS: &str = "muc#jid";

/// Answers with the form, and with the nickname that the sender has already.
pub(super) fn read(request: &RoomRequest<'_>) -> Result<Answer, StanzaError> {
    check(request)?;
    let (query, affiliations) = (Element::new("query", ns::REGISTER), &request.room.affiliations);
    let named = |name| Element::new(name, ns::REGISTER);
    let nick = affiliations.nick_of(request.sender).map(Nickname::as_str);
    let nickname = Field::new(NICKNAME, FieldKind::TextSingle).label("Nickname").required();
    let mut form = Form::of_type(FormKind::Form, REGISTER_FORM)
        .title("Registration with the room")
        .instruction("Choose the nickname that only you will have in this room.")
        .field(nickname.values_from(nick));
    // COMPAT(Siskin, 7): it submits any form with this field when it enters. For others than members, that would be a
    // request to the administrators.
    if request.may(Right::ReadWhileAbsent) {
        let offline = Field::new(REGISTER_OFFLINE, FieldKind::Boolean).label("Get messages while not in the room");
        form = form.field(offline.value(if affiliations.gets_messages(request.sender) {
            "1"
        } else {
            "0"
        }));
    }
    let query = match nick {
        Some(nick) => query.child(named("registered")).child(named("username").text(nick)),
        None => query.child(named("instructions").text("Choose a nickname.")),
    };
    Ok(Answer::Result(query.child(form.to_element())))
}

fn check(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    admission::check_open(request)?;
    if request.may(Right::Register) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAllowed,
        "you may not register with this room",
    ))
}

/// Reserves a nickname for a member. About anybody else an administrator decides: membership outlasts the defences that
/// an owner may need later, such as a room only for members.
pub(super) fn register(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    check(request)?;
    let nick = form.get(NICKNAME).unwrap_or_default();
    let nick = Nickname::parse(nick, &request.room.address)
        .map_err(|_| StanzaError::with_text(Condition::BadRequest, "a valid nickname is needed"))?;
    let is_member = request.privileges().affiliation >= Affiliation::Member;
    // A conflict would tell others who is in the room.
    if is_member || request.may(Right::ListOccupants) {
        nicknames::check_free(request.room, &nick, request.sender)?;
    }
    let gets_messages = form.get_bool(REGISTER_OFFLINE);
    if gets_messages == Some(true) && !request.may(Right::ReadWhileAbsent) {
        let text = "only members get messages while they are absent, and in a room with a password only owners";
        return Err(StanzaError::with_text(Condition::NotAllowed, text));
    }
    if !is_member {
        return ask_administrators(request, &nick);
    }
    // The affiliation stays, so that one by a group still ends with the group.
    let entry = Affiliated {
        nick: Some(nick),
        gets_messages: gets_messages.unwrap_or(request.room.affiliations.gets_messages(request.sender)),
        ..request
            .room
            .affiliations
            .get(request.sender)
            .cloned()
            .unwrap_or_default()
    };
    membership::set(request, request.sender, entry, &Cause::default())
}

/// Takes the sender's nickname and membership back. Owners and administrators stay what they are. So does
/// a member who gets messages while absent: for that one, the first request ends only them.
pub(super) fn unregister(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    if request.privileges().affiliation == Affiliation::Outcast {
        return Err(Condition::Forbidden.into());
    }
    let Some(own) = request.room.affiliations.get(request.sender) else {
        return Ok(());
    };
    let affiliation = match own.affiliation {
        // COMPAT(Siskin, 7): this is how it switches notifications off. That must not lock its user out of a private
        // room.
        Affiliation::Member if !own.gets_messages => Affiliation::None,
        other => other,
    };
    let entry = Affiliated {
        is_granted: own.is_granted,
        ..Affiliated::new(affiliation)
    };
    membership::set(request, request.sender, entry, &Cause::default())
}

/// §9.9: asks the administrators in the room.
fn ask_administrators(request: &mut RoomRequest<'_>, nick: &Nickname) -> Result<(), StanzaError> {
    let form = Form::of_type(FormKind::Form, REGISTER_FORM)
        .title("Request to register")
        .instruction("Somebody would like to become a member of this room.")
        .field(
            Field::new(ADDRESS, FieldKind::JidSingle)
                .label("Address")
                .value(request.sender.bare_str()),
        )
        .field(
            Field::new(NICKNAME, FieldKind::TextSingle)
                .label("Nickname")
                .value(nick.as_str()),
        )
        .field(
            Field::new(ALLOW, FieldKind::Boolean)
                .label("Allow this person to register?")
                .value("0"),
        );
    let is_admin = |role: Role, affiliation: Affiliation| role == Role::Moderator && affiliation >= Affiliation::Admin;
    let admins = request.room.occupants.iter();
    let admins = admins.filter(|other| is_admin(other.role, request.room.affiliations.of(&other.user)));
    let to: Vec<Jid> = admins.flat_map(|admin| admin.jids()).collect();
    if to.is_empty() {
        return Err(StanzaError::with_text(
            Condition::RecipientUnavailable,
            "an administrator of the room has to decide, and none is there; try again later",
        ));
    }
    let stanza = Stanza::message(MessageType::Normal)
        .from(request.room.address.clone())
        .child(&form.to_element());
    request.output.notifications.push(Notification::to_these(stanza, to));
    Ok(())
}

/// An administrator answers such a request.
pub(super) fn decide(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    let user: Jid = match form.get(ADDRESS).map(str::parse::<Jid>) {
        Some(Ok(user)) => user.to_bare(),
        _ => {
            return Err(StanzaError::with_text(
                Condition::BadRequest,
                "the address is missing or invalid",
            ));
        }
    };
    let before = request.room.affiliations.of(&user);
    check_affiliation_change(request.privileges().affiliation, before, Affiliation::Member)?;
    if form.get_bool(ALLOW) != Some(true) || before != Affiliation::None {
        return Ok(());
    }
    let nick = Nickname::parse(form.get(NICKNAME).unwrap_or_default(), &request.room.address)?;
    nicknames::check_free(request.room, &nick, &user)?;
    let entry = Affiliated {
        nick: Some(nick),
        ..Affiliated::new(Affiliation::Member)
    };
    membership::set(request, &user, entry, &Cause::default())
}
