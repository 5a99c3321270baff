//! XEP-0133 §4.24–4.28: the message of the day, and the welcome message. Both are system properties.

use i18n::text;
use ops::{
    OpsError,
    properties::{SetProperty, ShowProperty, UnsetProperty, ValueScope},
};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last, text_of},
    table::Report,
};

const OF_THE_DAY: &str = "greetings.message_of_the_day";
const WELCOME: &str = "greetings.welcome_message";

type Filled = Vec<Form>;

pub(super) async fn ask_new_motd(_: Caller, _: Filled) -> Result<Form, OpsError> {
    Ok(motd_form(""))
}

/// The form has the present message.
pub(super) async fn ask_motd(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    Ok(motd_form(&present(&caller, OF_THE_DAY).await?))
}

/// §4.24, §4.25.
pub(super) async fn set_motd(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    set(&caller, OF_THE_DAY, &text_of(last(&filled)?, "motd")).await?;
    Ok(Report::note("Each user gets this message once."))
}

/// §4.26.
pub(super) async fn delete_motd(caller: Caller, _: Filled) -> Result<Report, OpsError> {
    delete(&caller, OF_THE_DAY).await?;
    Ok(Report::note("There is no message of the day now."))
}

/// The form has the present message.
pub(super) async fn ask_welcome(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    let present = present(&caller, WELCOME).await?;
    Ok(empty_form("Welcome message")
        .instruction("New users get it when they are online for the first time.")
        .field(message("welcome", &present)))
}

/// §4.27.
pub(super) async fn set_welcome(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    set(&caller, WELCOME, &text_of(last(&filled)?, "welcome")).await?;
    Ok(Report::note("New users get this message."))
}

/// §4.28.
pub(super) async fn delete_welcome(caller: Caller, _: Filled) -> Result<Report, OpsError> {
    delete(&caller, WELCOME).await?;
    Ok(Report::note("There is no welcome message now."))
}

fn motd_form(present: &str) -> Form {
    empty_form("Message of the day")
        .instruction("Each user gets it once: at once, or when the user is online next.")
        .field(message("motd", present))
}

/// Field for a message, with its lines as values.
fn message(var: &str, present: &str) -> Field {
    Field::new(var, FieldKind::TextMulti)
        .label("Text")
        .required()
        .values_from(present.lines())
}

async fn present(caller: &Caller, name: &str) -> Result<String, OpsError> {
    let property = caller.call(ShowProperty { name: name.to_owned() }).await?;
    Ok(property.value.to_string())
}

async fn set(caller: &Caller, name: &str, text: &str) -> Result<(), OpsError> {
    if text.trim().is_empty() {
        return Err(OpsError::Field(text!("the text must not be empty")));
    }
    caller.call(SetProperty::of(name, text)).await?;
    Ok(())
}

async fn delete(caller: &Caller, name: &str) -> Result<(), OpsError> {
    caller
        .call(UnsetProperty {
            name: name.to_owned(),
            scope: ValueScope::Cluster,
            confirmed: true,
        })
        .await?;
    Ok(())
}
