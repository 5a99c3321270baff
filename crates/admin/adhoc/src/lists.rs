//! Commands that report last logins, account counts and account lists (XEP-0133 §4.9, §4.13, §4.14, §4.18, §4.19). The
//! commands for online users are in the `online` module.

use i18n::text;
use ops::{
    OpsError, Page,
    accounts::{CountAccounts, CountLockedAccounts, ListAccounts, ListLockedAccounts, ShowAccount},
    truncate_page,
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
    datetime,
};

use super::{
    Caller,
    fields::{accounts_field, empty_form, last_form, result_form, submitted_accounts},
    table::Report,
};

/// Maximum list length. Also applies when the client requests no limit.
pub(super) const MAX_LIST_ITEMS: u32 = 400;

type SubmittedForms = Vec<Form>;

/// Placeholder form builder for commands that take no input.
pub(super) async fn no_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Err(OpsError::InvalidInput(text!("this command has no form")))
}

pub(super) async fn last_login_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    Ok(empty_form("Last login times").field(accounts_field("JIDs")))
}

/// Reports last login times (§4.9). The XEP defines the result for a single account; multiple accounts are returned as
/// a table with the same fields.
pub(super) async fn last_login(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let mut rows = Vec::new();
    for jid in submitted_accounts(&forms)? {
        let account = caller.call(ShowAccount { jid: jid.clone() }).await?;
        let time = account.last_login.map(datetime::format);
        rows.push((account.jid, time));
    }

    let fields = |jid: &str, time: &Option<String>| {
        vec![
            Field::new("accountjids", FieldKind::JidMulti).label("JID").value(jid),
            Field::new("lastlogin", FieldKind::TextSingle)
                .label("Last login")
                .values_from(time.clone()),
        ]
    };
    let notes = rows.iter().filter(|(_, time)| time.is_none());
    let notes = notes.map(|(jid, _)| Note::info(format!("{jid} has never logged in.")));
    let form = match rows.as_slice() {
        [(jid, time)] => fields(jid, time).into_iter().fold(result_form(), Form::field),
        rows => Form {
            reported: fields("", &None)
                .into_iter()
                .map(|column| Field {
                    values: Vec::new(),
                    ..column
                })
                .collect(),
            items: rows.iter().map(|(jid, time)| fields(jid, time)).collect(),
            ..result_form()
        },
    };
    Ok(Report {
        notes: notes.collect(),
        form: Some(form),
    })
}

/// Counts the host's accounts (§4.13).
pub(super) async fn registered_count(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    let count = caller
        .call(CountAccounts {
            host: caller.host.clone(),
        })
        .await?;
    Ok(count_report("registeredusersnum", "Users", count))
}

/// Counts the host's locked accounts (§4.14).
pub(super) async fn disabled_count(caller: Caller, _: SubmittedForms) -> Result<Report, OpsError> {
    let count = caller
        .call(CountLockedAccounts {
            host: caller.host.clone(),
        })
        .await?;
    Ok(count_report("disabledusersnum", "Locked users", count))
}

pub(super) async fn limit_form(_: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let limit = Field::new("max_items", FieldKind::ListSingle)
        .label("Maximum number of results")
        .value("25");
    let numbers = ["25", "50", "75", "100", "150", "200", "none"];
    let limit = numbers
        .into_iter()
        .fold(limit, |field, number| field.option(number, number));
    Ok(empty_form("Result limit").field(limit))
}

/// Lists the host's accounts (§4.18).
pub(super) async fn list_registered(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let request = ListAccounts {
        host: Some(caller.host.clone()),
        page: Page::first(max_items(&forms)?),
        ..ListAccounts::default()
    };
    let page = caller.call(request).await?;
    let jids = page.accounts.into_iter().map(|account| account.jid).collect();
    Ok(jid_list_report(
        "registereduserjids",
        "Users",
        jids,
        page.next.is_some(),
    ))
}

/// Lists the host's locked accounts (§4.19).
pub(super) async fn list_disabled(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let max = max_items(&forms)?;
    let mut jids = caller
        .call(ListLockedAccounts {
            host: caller.host.clone(),
            limit: max + 1,
        })
        .await?;
    let has_more = truncate_page(&mut jids, max).is_some();
    Ok(jid_list_report("disableduserjids", "Locked users", jids, has_more))
}

/// Parses the requested result limit.
pub(super) fn max_items(forms: &[Form]) -> Result<u32, OpsError> {
    match last_form(forms)?.get("max_items") {
        None | Some("" | "none") => Ok(MAX_LIST_ITEMS),
        Some(text) => match text.parse() {
            Ok(limit @ 1..=MAX_LIST_ITEMS) => Ok(limit),
            _ => Err(OpsError::InvalidInput(text!(
                "the maximum number of results must be between 1 and {max}",
                max = MAX_LIST_ITEMS
            ))),
        },
    }
}

pub(super) fn count_report(var: &str, label: &str, count: u64) -> Report {
    let field = Field::new(var, FieldKind::TextSingle)
        .label(label)
        .value(count.to_string());
    Report::form(result_form().field(field))
}

/// Builds a report that lists JIDs, with a truncation note if `has_more` is set.
pub(super) fn jid_list_report(var: &str, label: &str, jids: Vec<String>, has_more: bool) -> Report {
    let note = has_more.then(|| Note::info(format!("Showing only the first {}.", jids.len())));
    let field = Field::new(var, FieldKind::JidMulti).label(label).values_from(jids);
    Report {
        notes: note.into_iter().collect(),
        form: Some(result_form().field(field)),
    }
}
