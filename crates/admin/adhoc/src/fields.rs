//! Helpers for building and parsing XEP-0133 forms.

use i18n::text;
use ops::{OpsError, accounts::Password, cluster::NodeNames, sessions::UnreachableNode};
use protocol::{
    ns,
    xep::{
        commands::Note,
        data_forms::{Field, FieldKind, Form, FormKind},
    },
};

use super::table::Report;

/// Maximum number of accounts in one form.
const MAX_ACCOUNTS: usize = 100;

pub(super) fn empty_form(title: &str) -> Form {
    Form::with_form_type(FormKind::Form, ns::ADMIN).title(title)
}

/// Builds a form that prompts for a list of accounts.
pub(super) fn accounts_form(title: &str, instruction: &str) -> Form {
    empty_form(title).instruction(instruction).field(accounts_field("JIDs"))
}

pub(super) fn result_form() -> Form {
    Form::with_form_type(FormKind::Result, ns::ADMIN)
}

pub(super) fn account_field(label: &str) -> Field {
    Field::new("accountjid", FieldKind::JidSingle).label(label).required()
}

pub(super) fn accounts_field(label: &str) -> Field {
    Field::new("accountjids", FieldKind::JidMulti).label(label).required()
}

/// Returns the most recently submitted form.
pub(super) fn last_form(forms: &[Form]) -> Result<&Form, OpsError> {
    forms
        .last()
        .ok_or_else(|| OpsError::InvalidInput(text!("the form is missing")))
}

/// Reads the account JID from the last form.
pub(super) fn submitted_account(forms: &[Form]) -> Result<String, OpsError> {
    let jid = last_form(forms)?.get("accountjid").unwrap_or_default().trim();
    if jid.is_empty() {
        return Err(OpsError::InvalidInput(text!("enter a JID")));
    }
    Ok(jid.to_owned())
}

/// Reads and deduplicates the account JIDs in the last form. Also accepts the singular `accountjid` field, which some
/// clients send.
pub(super) fn submitted_accounts(forms: &[Form]) -> Result<Vec<String>, OpsError> {
    let form = last_form(forms)?;
    let values = form.values("accountjids").iter().chain(form.values("accountjid"));
    let mut jids: Vec<String> = values
        .map(|jid| jid.trim().to_owned())
        .filter(|jid| !jid.is_empty())
        .collect();
    let mut seen = std::collections::HashSet::new();
    jids.retain(|jid| seen.insert(jid.clone()));
    match jids.len() {
        0 => Err(OpsError::InvalidInput(text!("enter at least one JID"))),
        1..=MAX_ACCOUNTS => Ok(jids),
        _ => Err(OpsError::InvalidInput(text!("enter at most 100 JIDs at a time"))),
    }
}

/// Joins the lines of a `text-multi` field.
pub(super) fn multiline_text(form: &Form, var: &str) -> String {
    form.values(var).join("\n")
}

/// Returns an error note for each node that did not respond.
pub(super) fn unreachable_notes(nodes: &[UnreachableNode], names: &NodeNames) -> impl Iterator<Item = Note> {
    nodes.iter().map(move |UnreachableNode { node, reason }| {
        Note::error(format!(
            "node {} is not responding: {reason}",
            names.display_name(*node)
        ))
    })
}

/// Reads the password and checks it against the confirmation field, if present.
pub(super) fn submitted_password(form: &Form) -> Result<Password, OpsError> {
    let password = form.get("password").unwrap_or_default();
    match form.get("password-verify") {
        Some(confirmation) if confirmation != password => {
            Err(OpsError::InvalidInput(text!("the passwords do not match")))
        }
        _ => Ok(Password::new(password.to_owned())),
    }
}

/// Builds a report with one note per account. If there is only one account, its failure is returned as an error so that
/// the user can correct the form.
pub(super) fn per_account_report(mut results: Vec<(String, Result<String, OpsError>)>) -> Result<Report, OpsError> {
    if results.len() == 1
        && let Some((jid, result)) = results.pop()
    {
        return result.map(|text| Report::note(format!("{jid}: {text}")));
    }
    let notes = results.into_iter().map(|(jid, result)| match result {
        Ok(text) => Note::info(format!("{jid}: {text}")),
        Err(error) => Note::error(format!("{jid}: {error}")),
    });
    Ok(Report {
        notes: notes.collect(),
        form: None,
    })
}
