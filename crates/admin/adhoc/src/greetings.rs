//! Commands for the message of the day and the welcome message (XEP-0133 §4.24–4.28), both stored as properties.

use i18n::text;
use ops::{
    OpsError,
    properties::{SetProperty, ShowProperty, UnsetProperty, ValueScope},
};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last_form, multiline_text},
    table::Report,
};

const MOTD_PROPERTY: &str = "greetings.message_of_the_day";
const WELCOME_PROPERTY: &str = "greetings.welcome_message";

type SubmittedForms = Vec<Form>;

pub(super) async fn new_motd_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(motd_form(""))
}

/// Builds a form prefilled with the current message of the day.
pub(super) async fn edit_motd_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(motd_form(&current_value(&caller, MOTD_PROPERTY).await?))
}

/// Sets or replaces the message of the day (§4.24, §4.25).
pub(super) async fn set_motd(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    set(&caller, MOTD_PROPERTY, &multiline_text(last_form(&forms)?, "motd")).await?;
    Ok(Report::note("Each user will receive this message once."))
}

/// Deletes the message of the day (§4.26).
pub(super) async fn delete_motd(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    delete(&caller, MOTD_PROPERTY).await?;
    Ok(Report::note("The message of the day was deleted."))
}

/// Builds a form prefilled with the current welcome message.
pub(super) async fn welcome_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let current = current_value(&caller, WELCOME_PROPERTY).await?;
    Ok(empty_form("Welcome message")
        .instruction("Sent to new users the first time they come online.")
        .field(message_field("welcome", &current)))
}

/// Sets the welcome message (§4.27).
pub(super) async fn set_welcome(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    set(
        &caller,
        WELCOME_PROPERTY,
        &multiline_text(last_form(&forms)?, "welcome"),
    )
    .await?;
    Ok(Report::note("New users will receive this message."))
}

/// Deletes the welcome message (§4.28).
pub(super) async fn delete_welcome(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    delete(&caller, WELCOME_PROPERTY).await?;
    Ok(Report::note("The welcome message was deleted."))
}

fn motd_form(current: &str) -> Form {
    empty_form("Message of the day")
        .instruction("Sent to each user once, either immediately or when they next come online.")
        .field(message_field("motd", current))
}

/// Builds a `text-multi` field with one value per line of the message.
fn message_field(var: &str, current: &str) -> Field {
    Field::new(var, FieldKind::TextMulti)
        .label("Text")
        .required()
        .values_from(current.lines())
}

async fn current_value(caller: &Caller, name: &str) -> Result<String, OpsError> {
    let property = caller.call(ShowProperty { name: name.to_owned() }).await?;
    Ok(property.value.to_string())
}

async fn set(caller: &Caller, name: &str, text: &str) -> Result<(), OpsError> {
    if text.trim().is_empty() {
        return Err(OpsError::InvalidInput(text!("the text must not be empty")));
    }
    caller.call(SetProperty::new(name, text)).await?;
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
