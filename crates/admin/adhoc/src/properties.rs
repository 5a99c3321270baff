//! Command to set a property in two steps: choose the name, then enter the value.

use base::aliases::NameKind;
use i18n::text;
use ops::{
    OpsError,
    properties::{ListProperties, Property, SetProperty, ShowProperty},
};
use protocol::xep::data_forms::{Field, FieldKind, Form, FormKind};

use super::{Caller, table::Report};

pub(super) async fn next_form(caller: Caller, forms: Vec<Form>) -> Result<Form, OpsError> {
    match forms.first() {
        None => name_form(&caller).await,
        Some(first) => value_form(&caller, first).await,
    }
}

async fn name_form(caller: &Caller) -> Result<Form, OpsError> {
    let name_field = Field::new("name", FieldKind::ListSingle).label("Property").required();
    let all = caller.call(ListProperties::default()).await?.properties;
    let name_field = all.iter().fold(name_field, |field, property| {
        field.option(&property.name, &property.name)
    });
    Ok(Form::new(FormKind::Form).title("Set a property").field(name_field))
}

async fn value_form(caller: &Caller, first_form: &Form) -> Result<Form, OpsError> {
    let property = caller
        .call(ShowProperty {
            name: property_name(first_form).to_owned(),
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

pub(super) async fn set(caller: Caller, forms: Vec<Form>) -> Result<Report, OpsError> {
    let (Some(first_form), Some(value)) = (forms.first(), forms.last().and_then(|form| form.get("value"))) else {
        return Err(OpsError::InvalidInput(text!("enter a value")));
    };
    let property = caller.call(SetProperty::new(property_name(first_form), value)).await?;
    // If the user gave a deprecated name, append the notice that names its replacement.
    let note = match first_form.get("name").and_then(|name| NameKind::Property.find(name)) {
        Some(alias) => format!("{} {alias}.", confirmation(&property)),
        None => confirmation(&property),
    };
    Ok(Report::note(note))
}

/// Returns the submitted property name, replacing a deprecated name with the current one.
fn property_name(form: &Form) -> &str {
    NameKind::Property.current(form.get("name").unwrap_or_default())
}

fn confirmation(property: &Property) -> String {
    let restart_hint = match property.needs_restart {
        true => " It takes effect after a restart.",
        false => "",
    };
    format!("{} is now {}.{restart_hint}", property.name, property.value)
}
