//! Requesting and granting voice in moderated rooms (XEP-0045 §7.13, §8.6).

use std::sync::Arc;

use i18n::counted;
use protocol::{
    Condition, ErrorType, Jid, MessageType, Stanza, StanzaError,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::{REQUEST_FORM, Role},
    },
};

use super::roles;
use crate::{notification::Notification, occupants::Occupant, permissions::Permission, room_request::RoomRequest};

/// Form field that carries the moderator's decision.
const ALLOW: &str = "muc#request_allow";

/// Handles a submitted form: either a visitor's voice request or a moderator's decision on one.
pub(super) fn submit(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    let occupant = request.occupant()?;
    match form.find(ALLOW) {
        Some(_) => handle_decision(request, form),
        None => request_voice(request, &occupant, form),
    }
}

fn handle_decision(request: &mut RoomRequest<'_>, form: &Form) -> Result<(), StanzaError> {
    if form.get_bool(ALLOW) != Some(true) {
        return Ok(());
    }
    // Check privileges first, because the other errors would reveal who is in the room.
    request.require(Permission::ReadRoles)?;
    let nick_by_jid = || {
        let visitor: Jid = form.get("muc#jid")?.parse().ok()?;
        Some(request.room.occupants.by_session(&visitor)?.nick.as_str().to_owned())
    };
    let nick = form.get("muc#roomnick").map(str::to_owned).or_else(nick_by_jid);
    roles::change(request, &nick.unwrap_or_default(), Role::Participant, None)
}

fn request_voice(request: &mut RoomRequest<'_>, visitor: &Occupant, form: &Form) -> Result<(), StanzaError> {
    if form.get("muc#role") != Some(Role::Participant.as_str()) {
        return Err(StanzaError::with_text(
            Condition::BadRequest,
            "only voice can be requested",
        ));
    }
    if visitor.role >= Role::Participant {
        return Ok(());
    }
    request.require(Permission::RequestVoice)?;

    let cooldown_secs = request.room.config.voice_request_interval_secs;
    let cooldowns = Arc::make_mut(&mut request.room.voice_request_cooldowns);
    if !cooldowns.try_start(request.sender, request.sequence.timestamp(), cooldown_secs) {
        let interval = counted(cooldown_secs, "second", "seconds");
        let text = format!("you can request voice only once every {interval}");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text).with_type(ErrorType::Wait));
    }

    let moderators = request
        .room
        .occupants
        .iter()
        .filter(|other| other.role == Role::Moderator);
    let to: Vec<Jid> = moderators.flat_map(|moderator| moderator.jids()).collect();
    let stanza = Stanza::message(MessageType::Normal)
        .from(request.room.jid.clone())
        .child(&voice_request_form(request.sender, visitor).to_element());
    request.output.notifications.push(Notification::directed(stanza, to));
    Ok(())
}

/// Builds the approval form that is sent to moderators.
fn voice_request_form(visitor: &Jid, occupant: &Occupant) -> Form {
    Form::with_form_type(FormKind::Form, REQUEST_FORM)
        .title("Voice request")
        .instruction("A visitor would like to speak in this room.")
        .field(
            Field::new("muc#role", FieldKind::ListSingle)
                .label("Requested role")
                .option("Participant", Role::Participant.as_str())
                .value(Role::Participant.as_str()),
        )
        .field(
            Field::new("muc#jid", FieldKind::JidSingle)
                .label("Chat address")
                .value(visitor.as_str()),
        )
        .field(
            Field::new("muc#roomnick", FieldKind::TextSingle)
                .label("Nickname")
                .value(occupant.nick.as_str()),
        )
        .field(
            Field::new(ALLOW, FieldKind::Boolean)
                .label("Grant voice to this visitor?")
                .value("0"),
        )
}
