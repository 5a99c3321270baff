//! Commands to add an account and change its password (XEP-0133 §4.1, §4.7).

use i18n::counted;
use ops::{
    OpsError,
    accounts::{AddAccount, SetPassword, SetVcard, VcardFields},
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
    search::join_name,
};

use super::{
    Caller,
    fields::{account_field, empty_form, last_form, submitted_account, submitted_password},
    table::Report,
};

/// Name of a checkbox, not part of XEP-0133, that allows a username even if it looks like an existing one.
const LOOKALIKE_FIELD: &str = "lookalike";

type SubmittedForms = Vec<Form>;

pub(super) async fn add_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(empty_form("Add a user")
        .instruction("The account can be used immediately.")
        .field(account_field(&format!("JID, for example alice@{}", caller.host)))
        .field(
            Field::new("password", FieldKind::TextPrivate)
                .label("Password")
                .required(),
        )
        .field(
            Field::new("password-verify", FieldKind::TextPrivate)
                .label("Confirm password")
                .required(),
        )
        .field(Field::new("email", FieldKind::TextSingle).label("Email address"))
        .field(Field::new("given_name", FieldKind::TextSingle).label("Given name"))
        .field(Field::new("surname", FieldKind::TextSingle).label("Family name"))
        .field(
            Field::new(LOOKALIKE_FIELD, FieldKind::Boolean)
                .label("Allow a username that looks like an existing one")
                .value("0"),
        ))
}

/// Creates the account, then saves its vCard (§4.1). A vCard error is only reported as a note.
pub(super) async fn add(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let jid = submitted_account(&forms)?;
    let password = submitted_password(last_form(&forms)?)?;
    let allow_lookalike = matches!(last_form(&forms)?.get(LOOKALIKE_FIELD), Some("1" | "true"));
    caller
        .call(AddAccount {
            jid: jid.clone(),
            password,
            allow_lookalike,
            ..AddAccount::default()
        })
        .await?;

    let mut report = Report::note(format!("{jid} was created."));
    let vcard = vcard_from_form(last_form(&forms)?);
    if vcard != VcardFields::default()
        && let Err(error) = caller
            .call(SetVcard {
                jid: jid.clone(),
                body: vcard,
            })
            .await
    {
        let text = format!("Failed to save the name and email address: {error}");
        report.notes.push(Note::error(text));
    }
    Ok(report)
}

/// Builds a vCard from the submitted name and email address.
fn vcard_from_form(form: &Form) -> VcardFields {
    let text = |var| form.get(var).unwrap_or_default().trim().to_owned();
    VcardFields {
        full_name: join_name(&text("given_name"), &text("surname")),
        email: text("email"),
        ..VcardFields::default()
    }
}

pub(super) async fn password_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(empty_form("Change a user's password")
        .instruction("The user's sessions will be closed.")
        .field(account_field("JID"))
        .field(
            Field::new("password", FieldKind::TextPrivate)
                .label("New password")
                .required(),
        ))
}

/// Changes the password and closes the user's sessions (§4.7).
pub(super) async fn set_password(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let jid = submitted_account(&forms)?;
    let password = submitted_password(last_form(&forms)?)?;
    let changed = caller
        .call(SetPassword {
            jid: jid.clone(),
            password,
        })
        .await?;
    let reminder = changed.reminder().map_or_default(|text| format!(" {text}"));
    Ok(Report::note(format!(
        "Password changed for {jid}, {}.{reminder}",
        counted(changed.closed_sessions, "session closed", "sessions closed")
    )))
}
