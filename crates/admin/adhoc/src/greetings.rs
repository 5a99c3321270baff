//! Commands for the message of the day and the welcome message (XEP-0133 §4.24–4.28), both stored as properties.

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

/// Builds a form prefilled with the current message of the day.
pub(super) async fn ask_motd(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    Ok(motd_form(&present(&caller, OF_THE_DAY).await?))
}

/// Sets or replaces the message of the day (§4.24, §4.25).
pub(super) async fn set_motd(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    set(&caller, OF_THE_DAY, &text_of(last(&filled)?, "motd")).await?;
    Ok(Report::note("Each user will receive this message once."))
}

/// Deletes the message of the day (§4.26).
pub(super) async fn delete_motd(caller: Caller, _: Filled) -> Result<Report, OpsError> {
    delete(&caller, OF_THE_DAY).await?;
    Ok(Report::note("The message of the day was deleted."))
}

/// Builds a form prefilled with the current welcome message.
pub(super) async fn ask_welcome(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    let present = present(&caller, WELCOME).await?;
    Ok(empty_form("Welcome message")
        .instruction("Sent to new users the first time they come online.")
        .field(message("welcome", &present)))
}

/// Sets the welcome message (§4.27).
pub(super) async fn set_welcome(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    set(&caller, WELCOME, &text_of(last(&filled)?, "welcome")).await?;
    Ok(Report::note("New users will receive this message."))
}

/// Deletes the welcome message (§4.28).
pub(super) async fn delete_welcome(caller: Caller, _: Filled) -> Result<Report, OpsError> {
    delete(&caller, WELCOME).await?;
    Ok(Report::note("The welcome message was deleted."))
}

fn motd_form(present: &str) -> Form {
    empty_form("Message of the day")
        .instruction("Sent to each user once, either immediately or when they next come online.")
        .field(message("motd", present))
}

/// Builds a `text-multi` field with one value per line of the message.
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
