//! `/userservice`, Openfire's legacy interface. Arguments are passed as query parameters, and the response status is
//! always 200.

use ops::{
    accounts::{DeleteAccount, LockAccount, UnlockAccount},
    groups::ListAccountGroups,
    openfire_api::{Element, Rejection},
};
use serde_json::json;

use super::{
    Call,
    format::{ApiError, Reply},
    groups, users,
};

pub(super) async fn handle(call: Result<Call, Rejection>) -> Reply {
    let result = match call {
        Ok(call) => run(&call).await,
        Err(rejection) => Err(rejection.into()),
    };
    let root = Element::new("result", "");
    Reply::Xml(match result {
        Ok(None) => root.text("ok"),
        Ok(Some(groups)) => root.children_from(groups.iter().map(|name| Element::new("groupname", "").text(name))),
        Err(failure) => Element::new("error", "").text(failure.exception),
    })
}

/// Runs the action selected by `type`. Only the listing actions return group names.
async fn run(call: &Call) -> Result<Option<Vec<String>>, ApiError> {
    let get = |name| call.parameter(name);
    let jid = call.account_jid(get("username").unwrap_or_default());
    let contact = get("item_jid").unwrap_or_default();
    let group_names: Option<Vec<String>> = get("groups").map(|names| {
        names
            .split(',')
            .map(|group_name| group_name.trim().to_owned())
            .collect()
    });
    let user = json!({
        "username": get("username"), "password": get("password"), "name": get("name"), "email": get("email"), "keepProperties": true,
    });
    let item = json!({ "nickname": get("name"), "subscriptionType": get("subscription"), "groups": group_names });

    match get("type").unwrap_or_default() {
        "add" => {
            users::create(call, &user).await?;
            groups::join(call, &jid, &group_names.unwrap_or_default()).await?;
        }
        "update" => {
            users::update(call, &jid, &user).await?;
            if let Some(requested) = group_names {
                let mut groups_to_leave = call.run(ListAccountGroups { jid: jid.clone() }).await?;
                groups_to_leave.retain(|name| !requested.contains(name));
                groups::leave(call, &jid, &groups_to_leave).await?;
                groups::join(call, &jid, &requested).await?;
            }
        }
        "delete" => _ = call.run(DeleteAccount { jid }).await?,
        "enable" => call.run(UnlockAccount { jid }).await?,
        "disable" => {
            call.run(LockAccount {
                jid,
                ..LockAccount::default()
            })
            .await?;
        }
        kind @ ("add_roster" | "update_roster") => {
            users::put_contact(call, &jid, contact, &item, kind == "add_roster").await?;
        }
        "delete_roster" => users::remove_contact(call, &jid, contact).await?,
        "grouplist" => {
            return Ok(Some(
                groups::fetch_all(call)
                    .await?
                    .into_iter()
                    .map(|group| group.name)
                    .collect(),
            ));
        }
        "usergrouplist" => return call.run(ListAccountGroups { jid }).await.map(Some),
        _ => return Err(ApiError::invalid("Unknown request type.")),
    }
    Ok(None)
}
