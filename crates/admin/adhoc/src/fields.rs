//! Form fields of XEP-0133, and reading their values.

use i18n::text;
use ops::{OpsError, accounts::Password, cluster::NodeNames, sessions::Silent};
use protocol::{
    ns,
    xep::{
        commands::Note,
        data_forms::{Field, FieldKind, Form, FormKind},
    },
};

use super::table::Report;

/// Maximum number of accounts in one form.
const ACCOUNTS_MAX: usize = 100;

/// An empty form to fill in.
pub(super) fn empty_form(title: &str) -> Form {
    Form::of_type(FormKind::Form, ns::ADMIN).title(title)
}

/// A form for several accounts.
pub(super) fn accounts_form(title: &str, instruction: &str) -> Form {
    empty_form(title).instruction(instruction).field(accounts("Addresses"))
}

/// An empty form for results.
pub(super) fn result_form() -> Form {
    Form::of_type(FormKind::Result, ns::ADMIN)
}

/// Required field for one account.
pub(super) fn account(label: &str) -> Field {
    Field::new("accountjid", FieldKind::JidSingle).label(label).required()
}

/// Required field for several accounts.
pub(super) fn accounts(label: &str) -> Field {
    Field::new("accountjids", FieldKind::JidMulti).label(label).required()
}

/// The last submitted form.
pub(super) fn last(filled: &[Form]) -> Result<&Form, OpsError> {
    filled
        .last()
        .ok_or_else(|| OpsError::Field(text!("the form is missing")))
}

/// The account in the last form.
pub(super) fn account_of(filled: &[Form]) -> Result<String, OpsError> {
    let jid = last(filled)?.get("accountjid").unwrap_or_default().trim();
    if jid.is_empty() {
        return Err(OpsError::Field(text!("enter an address")));
    }
    Ok(jid.to_owned())
}

/// The accounts in the last form, without duplicates. Some clients send the field for one account.
pub(super) fn accounts_of(filled: &[Form]) -> Result<Vec<String>, OpsError> {
    let form = last(filled)?;
    let named = form.values("accountjids").iter().chain(form.values("accountjid"));
    let mut jids: Vec<String> = named
        .map(|jid| jid.trim().to_owned())
        .filter(|jid| !jid.is_empty())
        .collect();
    let mut seen = std::collections::HashSet::new();
    jids.retain(|jid| seen.insert(jid.clone()));
    match jids.len() {
        0 => Err(OpsError::Field(text!("enter at least one address"))),
        1..=ACCOUNTS_MAX => Ok(jids),
        _ => Err(OpsError::Field(text!("enter at most 100 addresses at a time"))),
    }
}

/// The text in a field with several lines.
pub(super) fn text_of(form: &Form, var: &str) -> String {
    form.values(var).join("\n")
}

/// Notes about servers that did not answer.
pub(super) fn silent(servers: &[Silent], names: &NodeNames) -> impl Iterator<Item = Note> {
    servers.iter().map(move |Silent { node, reason }| {
        Note::error(format!("server {} does not answer: {reason}", names.of(*node)))
    })
}

/// The password in the form. If the form has it twice, both must be the same.
pub(super) fn password_of(form: &Form) -> Result<Password, OpsError> {
    let password = form.get("password").unwrap_or_default();
    match form.get("password-verify") {
        Some(again) if again != password => Err(OpsError::Field(text!("the passwords do not match"))),
        _ => Ok(Password::new(password.to_owned())),
    }
}

/// Report with one note per account. For a single account, a failure is returned as an error, so that the form can be
/// corrected.
pub(super) fn report(mut done: Vec<(String, Result<String, OpsError>)>) -> Result<Report, OpsError> {
    if done.len() == 1
        && let Some((jid, result)) = done.pop()
    {
        return result.map(|text| Report::note(format!("{jid}: {text}")));
    }
    let notes = done.into_iter().map(|(jid, result)| match result {
        Ok(text) => Note::info(format!("{jid}: {text}")),
        Err(error) => Note::error(format!("{jid}: {error}")),
    });
    Ok(Report {
        notes: notes.collect(),
        form: None,
    })
}
