//! Moderated rooms: visitors request voice, and moderators decide (XEP-0045 §7.13, §8.6).

use std::sync::Arc;

use protocol::{
    Condition, ErrorType, Jid, MessageType, Stanza, StanzaError,
    xep::{
        data_forms::{Field, FieldKind, Form, FormKind},
        muc::{REQUEST_FORM, Role},
    },
};
use text::counted;

use super::roles;
use crate::{act::Act, notice::Notice, occupants::Occupant, rights::Right};

/// Field with a moderator's decision.
const ALLOW: &str = "muc#request_allow";

/// Handles a form of a visitor who requests voice, or of a moderator who decides on a request.
pub(super) fn submit(act: &mut Act<'_>, form: &Form) -> Result<(), StanzaError> {
    let occupant = act.occupant()?;
    match form.find(ALLOW) {
        Some(_) => decide(act, form),
        None => request(act, &occupant, form),
    }
}

fn decide(act: &mut Act<'_>, form: &Form) -> Result<(), StanzaError> {
    if form.get_bool(ALLOW) != Some(true) {
        return Ok(());
    }
    // Before anything else: other errors would tell who is in the room.
    act.require(Right::ReadRoles)?;
    let by_address = || {
        let visitor: Jid = form.get("muc#jid")?.parse().ok()?;
        Some(act.room.occupants.of(&visitor)?.nick.as_str().to_owned())
    };
    let nick = form.get("muc#roomnick").map(str::to_owned).or_else(by_address);
    roles::change(act, &nick.unwrap_or_default(), Role::Participant, None)
}

fn request(act: &mut Act<'_>, visitor: &Occupant, form: &Form) -> Result<(), StanzaError> {
    if form.get("muc#role") != Some(Role::Participant.as_str()) {
        return Err(StanzaError::with_text(
            Condition::BadRequest,
            "only voice can be requested",
        ));
    }
    if visitor.role >= Role::Participant {
        return Ok(());
    }
    act.require(Right::RequestVoice)?;
    let pause_secs = act.room.config.voice_request_interval_secs;
    let pauses = Arc::make_mut(&mut act.room.voice_request_pauses);
    if !pauses.begin(act.sender, act.now.timestamp(), pause_secs) {
        let pause = counted(pause_secs, "second", "seconds");
        let text = format!("voice can be requested every {pause}");
        return Err(StanzaError::with_text(Condition::PolicyViolation, text).of_type(ErrorType::Wait));
    }
    let moderators = act.room.occupants.iter().filter(|other| other.role == Role::Moderator);
    let to: Vec<Jid> = moderators.flat_map(|moderator| moderator.jids()).collect();
    let stanza = Stanza::message(MessageType::Normal)
        .from(act.room.address.clone())
        .child(&voice_request_form(act.sender, visitor).to_element());
    act.output.notices.push(Notice::to_these(stanza, to));
    Ok(())
}

/// Form that asks a moderator to decide.
fn voice_request_form(visitor: &Jid, occupant: &Occupant) -> Form {
    Form::of_type(FormKind::Form, REQUEST_FORM)
        .title("Request for voice")
        .instruction("Somebody would like to speak in this room.")
        .field(
            Field::new("muc#role", FieldKind::ListSingle)
                .label("Requested role")
                .option("Participant", Role::Participant.as_str())
                .value(Role::Participant.as_str()),
        )
        .field(
            Field::new("muc#jid", FieldKind::JidSingle)
                .label("Address")
                .value(visitor.as_str()),
        )
        .field(
            Field::new("muc#roomnick", FieldKind::TextSingle)
                .label("Nickname")
                .value(occupant.nick.as_str()),
        )
        .field(
            Field::new(ALLOW, FieldKind::Boolean)
                .label("Give voice to this person?")
                .value("0"),
        )
}
