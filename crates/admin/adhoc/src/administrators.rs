//! Command to edit the list of server owners (XEP-0133 §4.29). Administrators with other roles are not listed and keep
//! their roles.

use std::collections::BTreeSet;

use i18n::text;
use ops::{
    OpsError,
    access::{GrantRole, ListAdministrators, RevokeRole, RoleName},
};
use protocol::{
    Jid,
    xep::data_forms::{Field, FieldKind, Form},
};

use super::{
    Caller,
    fields::{empty_form, last_form, per_account_report},
    table::Report,
};

pub(super) async fn edit_form(caller: Caller, _: Vec<Form>) -> Result<Form, OpsError> {
    let owners = owners(&caller).await?;
    Ok(empty_form("Server owners")
        .instruction("Owners have all permissions. Removing a JID from this list revokes its administrator access.")
        .field(
            Field::new("adminjids", FieldKind::JidMulti)
                .label("Owners")
                .values_from(owners),
        ))
}

/// Applies the submitted list. Roles are granted before any are revoked, so the server always has an owner.
pub(super) async fn edit(caller: Caller, forms: Vec<Form>) -> Result<Report, OpsError> {
    let new_owners = last_form(&forms)?.values("adminjids").iter().map(|jid| jid.trim());
    let new_owners: BTreeSet<String> = new_owners.filter(|jid| !jid.is_empty()).map(normalize_jid).collect();
    if new_owners.is_empty() {
        return Err(OpsError::InvalidInput(text!("at least one owner must remain")));
    }

    let owners = owners(&caller).await?;
    let mut results = Vec::new();
    for jid in new_owners.difference(&owners) {
        let granted = caller
            .call(GrantRole {
                jid: jid.clone(),
                role: RoleName::Owner,
                host: None,
            })
            .await;
        results.push((jid.clone(), granted.map(|()| "is now an owner".to_owned())));
    }
    for jid in owners.difference(&new_owners) {
        let revoked = caller
            .call(RevokeRole {
                jid: jid.to_owned(),
                transfer_to: None,
                revoke_grants: true,
            })
            .await;
        results.push((
            jid.clone(),
            revoked.map(|()| "is no longer an administrator".to_owned()),
        ));
    }

    if results.is_empty() {
        return Ok(Report::note("No changes were made."));
    }
    per_account_report(results)
}

async fn owners(caller: &Caller) -> Result<BTreeSet<String>, OpsError> {
    let all = caller.call(ListAdministrators {}).await?.administrators.into_iter();
    Ok(all
        .filter(|administrator| administrator.role == RoleName::Owner)
        .map(|administrator| administrator.jid)
        .collect())
}

/// Returns the normalized bare JID. Invalid input is passed through for `ops` to reject.
fn normalize_jid(jid: &str) -> String {
    jid.parse::<Jid>()
        .map_or_else(|_| jid.to_owned(), |jid| jid.bare_str().to_owned())
}
