//! Commands to create and delete rooms.
//!
//! XEP-0133 does not cover rooms, so room creation uses Openfire's command node and fields, which clients already
//! support.

use i18n::text;
use ops::{
    OpsError,
    rooms::{CreateRoom, DestroyRoom, ListRoomDomains},
};
use protocol::xep::data_forms::{Field, FieldKind, Form};
use std::collections::BTreeMap;

use super::{
    Caller,
    fields::{empty_form, last_form, submitted_password},
    table::Report,
};

type SubmittedForms = Vec<Form>;

pub(super) async fn create_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let password = |var, label| Field::new(var, FieldKind::TextPrivate).label(label);
    Ok(empty_form("Create a chat room")
        .instruction("You will own the room and can change its settings later.")
        .field(
            Field::new("roomname", FieldKind::TextSingle)
                .label("Name (localpart of the room JID)")
                .required(),
        )
        .field(
            Field::new("public", FieldKind::Boolean)
                .label("List the room publicly")
                .value("1"),
        )
        .field(password("password", "Password (optional)"))
        .field(password("password-verify", "Confirm password")))
}

pub(super) async fn create(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let form = last_form(&forms)?;
    let domains = caller
        .call(ListRoomDomains {
            host: Some(caller.host.clone()),
        })
        .await?;
    let Some(domain) = domains.first() else {
        return Err(OpsError::InvalidInput(text!(
            "{host} has no chat room service",
            host = caller.host
        )));
    };
    let room = CreateRoom {
        jid: format!("{}@{domain}", form.get("roomname").unwrap_or_default().trim()),
        owner: caller.actor.to_string(),
        settings: settings(form)?,
    };
    let room = caller.call(room).await?;
    Ok(Report::note(format!("{} was created.", room.jid)))
}

/// Maps the submitted form to `muc#roomconfig` values.
fn settings(form: &Form) -> Result<BTreeMap<String, Vec<String>>, OpsError> {
    // Called only to check that the two passwords match.
    submitted_password(form)?;
    let password = form.get("password").filter(|password| !password.is_empty());
    let settings = [
        ("muc#roomconfig_publicroom", form.get("public")),
        ("muc#roomconfig_passwordprotectedroom", password.map(|_| "1")),
        ("muc#roomconfig_roomsecret", password),
    ];
    let change = |(name, value): (&str, Option<&str>)| Some((name.to_owned(), vec![value?.to_owned()]));
    Ok(settings.into_iter().filter_map(change).collect())
}

pub(super) async fn delete_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(empty_form("Delete a chat room")
        .instruction("The room's messages and settings will also be deleted. This cannot be undone.")
        .field(Field::new("room", FieldKind::JidSingle).label("Room JID").required())
        .field(Field::new("reason", FieldKind::TextSingle).label("Reason (shown to occupants)"))
        .field(Field::new("alternate", FieldKind::JidSingle).label("Replacement room JID")))
}

pub(super) async fn delete(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let form = last_form(&forms)?;
    let [room, reason, alternate] = ["room", "reason", "alternate"].map(|var| form.get(var).unwrap_or_default());
    caller
        .call(DestroyRoom {
            room: room.to_owned(),
            reason: reason.to_owned(),
            alternate: alternate.to_owned(),
        })
        .await?;
    Ok(Report::note(format!("{room} was deleted.")))
}
