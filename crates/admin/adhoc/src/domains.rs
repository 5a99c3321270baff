//! Commands to edit the server's blocklist and domain allowlist (XEP-0133 §4.11, §4.12).

use ops::{
    MAX_PAGE_SIZE, OpsError, Page,
    abuse::{BlockAll, ListBlocklist},
    federation::UnblockDomain,
    properties::{SetProperty, ShowProperty},
};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last_form},
    table::Report,
};

type SubmittedForms = Vec<Form>;

const BLOCKED_FIELD: &str = "blacklistjids";
const ALLOWED_FIELD: &str = "whitelistjids";
const ALLOWLIST_PROPERTY: &str = "s2s.allowed";

pub(super) async fn blocklist_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let field = Field::new(BLOCKED_FIELD, FieldKind::JidMulti).label("JIDs and domains");
    Ok(empty_form("Blocklist")
        .instruction("Users cannot communicate with these JIDs, or with these domains and their subdomains.")
        .field(field.values_from(current_blocklist(&caller).await?)))
}

/// Blocks the entries added to the form and unblocks those removed from it (§4.11).
pub(super) async fn set_blocked(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let current = current_blocklist(&caller).await?;
    let submitted = last_form(&forms)?.values(BLOCKED_FIELD);
    let submitted = submitted.iter().map(String::as_str).filter(|jid| !jid.is_empty());
    let (old, new): (Vec<_>, Vec<_>) = submitted.partition(|jid| current.iter().any(|other| other == jid));
    let mut blocklist = caller
        .call(BlockAll {
            addresses: new.into_iter().map(str::to_owned).collect(),
        })
        .await?;
    blocklist.extend(old.into_iter().map(str::to_owned));
    for jid in current.iter().filter(|jid| !blocklist.contains(jid)) {
        caller.call(UnblockDomain { domain: jid.to_owned() }).await?;
    }
    Ok(Report::note(format!("Blocklist entries: {}.", blocklist.len())))
}

/// Returns the first page of blocked JIDs and domains. The command neither shows nor changes later pages.
async fn current_blocklist(caller: &Caller) -> Result<Vec<String>, OpsError> {
    let entries = caller
        .call(ListBlocklist {
            page: Page::first(MAX_PAGE_SIZE),
        })
        .await?
        .entries;
    let blocked = entries.into_iter().filter(|entry| !entry.is_exempt);
    Ok(blocked.map(|entry| entry.jid).collect())
}

/// Builds a form prefilled with the current allowlist. If the property is stored encrypted, the form shows a
/// placeholder instead, which is rejected if it is submitted unchanged.
pub(super) async fn allowlist_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let property = caller
        .call(ShowProperty {
            name: ALLOWLIST_PROPERTY.to_owned(),
        })
        .await?;
    let current = property.value.to_string();
    let domains = current.split(',').filter(|domain| !domain.is_empty());
    let field = Field::new(ALLOWED_FIELD, FieldKind::JidMulti).label("Domains");
    Ok(empty_form("Allowed domains")
        .instruction("Users can communicate only with these domains and their subdomains. Leave empty to allow all.")
        .field(field.values_from(domains)))
}

/// Replaces the allowlist (§4.12).
pub(super) async fn set_allowed(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let domains = last_form(&forms)?.values(ALLOWED_FIELD).join(",");
    let property = caller.call(SetProperty::new(ALLOWLIST_PROPERTY, &domains)).await?;
    let count = property.value.as_list().unwrap_or_default().len();
    Ok(Report::note(format!("Allowed domains: {count}.")))
}
