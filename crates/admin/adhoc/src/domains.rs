//! XEP-0133 §4.11, §4.12: the block list of the server, and the only domains that users can talk to.

use ops::{
    OpsError, PAGE_MAX, Page,
    abuse::{BlockAll, ListBlocklist},
    federation::UnblockDomain,
    properties::{SetProperty, ShowProperty},
};
use protocol::xep::data_forms::{Field, FieldKind, Form};

use super::{
    Caller,
    fields::{empty_form, last},
    table::Report,
};

type Filled = Vec<Form>;

/// Field with the blocked JIDs.
const BLOCKED_FIELD: &str = "blacklistjids";
/// Field with the allowed domains.
const ALLOWED_FIELD: &str = "whitelistjids";
/// Property with the allowed domains.
const ALLOWED: &str = "s2s.allowed";

pub(super) async fn ask_blocked(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    let field = Field::new(BLOCKED_FIELD, FieldKind::JidMulti).label("Addresses and domains");
    Ok(empty_form("Block list")
        .instruction("Users cannot talk to these addresses, or to people at these domains and their subdomains.")
        .field(field.values_from(blocked(&caller).await?)))
}

/// §4.11.
pub(super) async fn set_blocked(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let (present, wanted) = (blocked(&caller).await?, last(&filled)?.values(BLOCKED_FIELD));
    let wanted = wanted.iter().map(String::as_str).filter(|jid| !jid.is_empty());
    let (old, new): (Vec<_>, Vec<_>) = wanted.partition(|jid| present.iter().any(|other| other == jid));
    let mut kept = caller
        .call(BlockAll {
            addresses: new.into_iter().map(str::to_owned).collect(),
        })
        .await?;
    kept.extend(old.into_iter().map(str::to_owned));
    for jid in present.iter().filter(|jid| !kept.contains(jid)) {
        caller.call(UnblockDomain { domain: jid.to_owned() }).await?;
    }
    Ok(Report::note(format!("Entries in the list: {}.", kept.len())))
}

/// The blocked JIDs and domains. A form has only the first page of a long list, and does not change the others.
async fn blocked(caller: &Caller) -> Result<Vec<String>, OpsError> {
    let entries = caller
        .call(ListBlocklist {
            page: Page::first(PAGE_MAX),
        })
        .await?
        .entries;
    let blocked = entries.into_iter().filter(|entry| !entry.is_exempt);
    Ok(blocked.map(|entry| entry.jid).collect())
}

/// The form has the present list. If that is encrypted, it has only a placeholder, which cannot be stored.
pub(super) async fn ask_allowed(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    let property = caller
        .call(ShowProperty {
            name: ALLOWED.to_owned(),
        })
        .await?;
    let present = property.value.to_string();
    let domains = present.split(',').filter(|domain| !domain.is_empty());
    let field = Field::new(ALLOWED_FIELD, FieldKind::JidMulti).label("Domains");
    Ok(empty_form("Allowed domains")
        .instruction("Users can only talk to people at these domains and their subdomains. An empty list allows all.")
        .field(field.values_from(domains)))
}

/// §4.12.
pub(super) async fn set_allowed(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let domains = last(&filled)?.values(ALLOWED_FIELD).join(",");
    let set = caller.call(SetProperty::of(ALLOWED, &domains)).await?;
    let count = set.value.as_list().unwrap_or_default().len();
    Ok(Report::note(format!("Domains in the list: {count}.")))
}
