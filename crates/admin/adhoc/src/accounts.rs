//! XEP-0133 §4.1, §4.7: adding an account, and changing its password.

use i18n::counted;
use ops::{
    OpsError,
    accounts::{AddAccount, SetPassword, SetVcard, VcardFields},
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
};

use super::{
    Caller,
    fields::{account, account_of, empty_form, last, password_of},
    table::Report,
};

/// Additional field, not in §4.1: allows a name that looks like another account's.
const LOOKALIKE: &str = "lookalike";

type Filled = Vec<Form>;

pub(super) async fn ask_new(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    Ok(empty_form("Add a user")
        .instruction("The account can be used at once.")
        .field(account(&format!("Address, as in alice@{}", caller.host)))
        .field(
            Field::new("password", FieldKind::TextPrivate)
                .label("Password")
                .required(),
        )
        .field(
            Field::new("password-verify", FieldKind::TextPrivate)
                .label("Password again")
                .required(),
        )
        .field(Field::new("email", FieldKind::TextSingle).label("E-mail address"))
        .field(Field::new("given_name", FieldKind::TextSingle).label("Given name"))
        .field(Field::new("surname", FieldKind::TextSingle).label("Family name"))
        .field(
            Field::new(LOOKALIKE, FieldKind::Boolean)
                .label("Allow a name that looks like that of another account")
                .value("0"),
        ))
}

/// §4.1.
pub(super) async fn add(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let jid = account_of(&filled)?;
    let password = password_of(last(&filled)?)?;
    let allow_lookalike = matches!(last(&filled)?.get(LOOKALIKE), Some("1" | "true"));
    caller
        .call(AddAccount {
            jid: jid.clone(),
            password,
            allow_lookalike,
            ..AddAccount::default()
        })
        .await?;
    let mut report = Report::note(format!("{jid} was created."));
    let card = card_of(last(&filled)?);
    if card != VcardFields::default()
        && let Err(error) = caller
            .call(SetVcard {
                jid: jid.clone(),
                body: card,
            })
            .await
    {
        let text = format!("The name and e-mail address were not stored: {error}");
        report.notes.push(Note::error(text));
    }
    Ok(report)
}

/// The vCard with the name and e-mail address in the form.
fn card_of(form: &Form) -> VcardFields {
    let text = |var| form.get(var).unwrap_or_default().trim().to_owned();
    let full_name = format!("{} {}", text("given_name"), text("surname"));
    VcardFields {
        full_name: full_name.trim().to_owned(),
        email: text("email"),
        ..VcardFields::default()
    }
}

pub(super) async fn ask_password(_: Caller, _: Filled) -> Result<Form, OpsError> {
    Ok(empty_form("Change a user's password")
        .instruction("The user's sessions end.")
        .field(account("Address"))
        .field(
            Field::new("password", FieldKind::TextPrivate)
                .label("New password")
                .required(),
        ))
}

/// §4.7.
pub(super) async fn set_password(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let jid = account_of(&filled)?;
    let password = password_of(last(&filled)?)?;
    let changed = caller
        .call(SetPassword {
            jid: jid.clone(),
            password,
        })
        .await?;
    let reminder = changed.reminder().map(|it| format!(" {it}")).unwrap_or_default();
    Ok(Report::note(format!(
        "The password of {jid} was changed, {}.{reminder}",
        counted(changed.closed_sessions, "session ends", "sessions end")
    )))
}
