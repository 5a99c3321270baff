//! Command to set a property in two steps: choose the name, then enter the value.

use base::aliases::NameKind;
use i18n::text;
use ops::{
    OpsError,
    properties::{ListProperties, Property, SetProperty, ShowProperty},
};
use protocol::xep::data_forms::{Field, FieldKind, Form, FormKind};

use super::{Caller, table::Report};

pub(super) async fn ask(caller: Caller, filled: Vec<Form>) -> Result<Form, OpsError> {
    match filled.first() {
        None => ask_which(&caller).await,
        Some(first) => ask_value(&caller, first).await,
    }
}

async fn ask_which(caller: &Caller) -> Result<Form, OpsError> {
    let which = Field::new("name", FieldKind::ListSingle).label("Property").required();
    let all = caller.call(ListProperties::default()).await?.properties;
    let which = all
        .iter()
        .fold(which, |field, property| field.option(&property.name, &property.name));
    Ok(Form::new(FormKind::Form).title("Set a property").field(which))
}

async fn ask_value(caller: &Caller, first: &Form) -> Result<Form, OpsError> {
    let property = caller
        .call(ShowProperty {
            name: name(first).to_owned(),
        })
        .await?;
    let value = Field::new("value", FieldKind::TextSingle)
        .label(&format!("Value: {}", property.allowed))
        .value(property.value.to_string());
    Ok(Form::new(FormKind::Form)
        .title(&property.name)
        .instruction(&property.description.to_string())
        .field(value))
}

pub(super) async fn set(caller: Caller, filled: Vec<Form>) -> Result<Report, OpsError> {
    let (Some(first), Some(value)) = (filled.first(), filled.last().and_then(|form| form.get("value"))) else {
        return Err(OpsError::Field(text!("enter a value")));
    };
    let set = caller.call(SetProperty::of(name(first), value)).await?;
    let note = match first.get("name").and_then(|name| NameKind::Property.find(name)) {
        Some(alias) => format!("{} {alias}.", confirmation(&set)),
        None => confirmation(&set),
    };
    Ok(Report::note(note))
}

fn name(form: &Form) -> &str {
    NameKind::Property.current(form.get("name").unwrap_or_default())
}

fn confirmation(property: &Property) -> String {
    let when = match property.needs_restart {
        true => " It takes effect after a restart.",
        false => "",
    };
    format!("{} is now {}.{when}", property.name, property.value)
}
