//! The `/users` and `/lockouts` endpoints.

use std::collections::HashMap;

use axum::http::StatusCode;
use import::openfire::ReplaceVcard;
use ops::{
    accounts::{
        Account, AddAccount, Contact, DeleteAccount, ListAccounts, ListContacts, LockAccount, Password, RemoveContact,
        SetPassword, ShowAccount, UnlockAccount,
    },
    groups::ListAccountGroups,
    openfire_api::{ListAccountValues, ListValues, PutContact, ReadVcard, SetNameAndEmail, SetValues},
};
use serde_json::{Value, json};

use super::{
    Call,
    format::{ApiError, ApiResult, Reply, list_field, required_field, string_field, string_list_field},
    groups, jid_localpart, success_reply,
};

/// Subscription states, indexed by Openfire's numeric `subscriptionType`.
const SUBSCRIPTIONS: [&str; 4] = ["none", "to", "from", "both"];

pub(super) async fn handle(call: &Call, method: &str, path: &[&str]) -> ApiResult {
    let body = &call.body;
    let jid = call.account_jid(path.get(1).unwrap_or(&""));
    let named_groups = || string_list_field(body, "groupnames").unwrap_or_default();
    match (method, path) {
        ("GET", ["users"]) => return list_users(call).await,
        ("GET", ["users", _]) => {
            let account = call.run(ShowAccount { jid: jid.clone() }).await?;
            return Ok(Reply::Object(
                "user",
                user_to_json(&account, &call.run(ListValues { owner: jid }).await?),
            ));
        }
        ("POST", ["users"]) => create(call, body).await?,
        ("PUT", ["users", _]) => update(call, &jid, body).await?,
        ("DELETE", ["users", _]) => _ = call.run(DeleteAccount { jid }).await?,
        ("POST", ["lockouts", _]) => {
            call.run(LockAccount {
                jid,
                ..LockAccount::default()
            })
            .await?;
        }
        ("DELETE", ["lockouts", _]) => call.run(UnlockAccount { jid }).await?,
        ("GET", ["users", _, "groups"]) => {
            let names = call.run(ListAccountGroups { jid }).await?.into_iter().map(Value::from);
            return Ok(Reply::List(["groupnames", "groups", "groupname"], names.collect()));
        }
        ("POST", ["users", _, "groups"]) => groups::join(call, &jid, &named_groups()).await?,
        ("POST", ["users", _, "groups", group]) => groups::join(call, &jid, &[(*group).to_owned()]).await?,
        ("DELETE", ["users", _, "groups"]) => groups::leave(call, &jid, &named_groups()).await?,
        ("DELETE", ["users", _, "groups", group]) => groups::leave(call, &jid, &[(*group).to_owned()]).await?,
        ("GET", ["users", _, "roster"]) => {
            let items = contacts(call, &jid).await?.into_iter().map(|item| {
                let subscription = SUBSCRIPTIONS
                    .iter()
                    .position(|state| *state == item.subscription)
                    .unwrap_or(0);
                let nickname = Some(item.name).filter(|name| !name.is_empty());
                let groups = [item.groups, item.shared_by].concat();
                json!({ "jid": item.jid, "nickname": nickname, "subscriptionType": subscription, "groups": groups })
            });
            return Ok(Reply::List(["rosterItem", "roster", "rosterItem"], items.collect()));
        }
        ("POST", ["users", _, "roster"]) => put_contact(call, &jid, &required_field(body, "jid")?, body, true).await?,
        ("PUT", ["users", _, "roster", contact]) => put_contact(call, &jid, contact, body, false).await?,
        ("DELETE", ["users", _, "roster", contact]) => remove_contact(call, &jid, contact).await?,
        ("GET", ["users", _, "vcard"]) => {
            return Ok(call
                .run(ReadVcard { jid })
                .await?
                .map_or(Reply::Empty(StatusCode::NO_CONTENT), Reply::Xml));
        }
        ("PUT" | "DELETE", ["users", _, "vcard"]) => {
            let xml = (method == "PUT").then(|| call.raw_body.clone());
            call.run(ReplaceVcard { jid, xml }).await?;
        }
        _ => return Err(ApiError::unknown_route()),
    }
    Ok(success_reply(method))
}

async fn list_users(call: &Call) -> ApiResult {
    let host = &call.host;
    let request = |page| ListAccounts {
        host: Some(host.clone()),
        page,
        ..ListAccounts::default()
    };
    let accounts = call.collect_pages(request, |page| (page.accounts, page.next)).await?;
    let mut values: HashMap<String, Vec<(String, String)>> = HashMap::new();
    for [user, name, value] in call.run(ListAccountValues { host: host.clone() }).await? {
        values.entry(user).or_default().push((name, value));
    }

    let search = call.parameter("search").unwrap_or_default().to_lowercase();
    let matches_property = |(name, value): &(String, String)| {
        call.parameter("propertyKey") == Some(name)
            && call.parameter("propertyValue").is_none_or(|expected| expected == value)
    };
    let users = accounts.iter().filter_map(|account| {
        let values = values.remove(jid_localpart(&account.jid)).unwrap_or_default();
        let has_value = call.parameter("propertyKey").is_none() || values.iter().any(matches_property);
        (has_value && jid_localpart(&account.jid).contains(&search)).then(|| user_to_json(account, &values))
    });
    Ok(Reply::List(["users", "users", "user"], users.collect()))
}

fn user_to_json(account: &Account, values: &[(String, String)]) -> Value {
    let properties: Vec<_> = values
        .iter()
        .map(|(key, value)| json!({ "key": key, "value": value }))
        .collect();
    json!({ "username": jid_localpart(&account.jid), "name": account.name, "email": account.email, "properties": properties })
}

pub(super) async fn create(call: &Call, user: &Value) -> Result<(), ApiError> {
    let jid = call.account_jid(&required_field(user, "username")?);
    let password = Password::new(required_field(user, "password")?);
    // API clients routinely create lookalike names such as `user1` and `userl`.
    call.run(AddAccount {
        jid: jid.clone(),
        password,
        allow_lookalike: true,
        ..AddAccount::default()
    })
    .await?;
    set_details(call, &jid, user).await
}

pub(super) async fn update(call: &Call, jid: &str, user: &Value) -> Result<(), ApiError> {
    call.run(ShowAccount { jid: jid.to_owned() }).await?;
    if string_field(user, "username").is_some_and(|name| !name.is_empty() && call.account_jid(&name) != jid) {
        return Err(ApiError::invalid(
            "An account cannot be renamed, because its contacts and clients identify it by JID.",
        ));
    }
    if let Some(password) = string_field(user, "password").filter(|password| !password.is_empty()) {
        call.run(SetPassword {
            jid: jid.to_owned(),
            password: Password::new(password),
        })
        .await?;
    }
    set_details(call, jid, user).await
}

/// Updates the name, email address and properties. An omitted name or email address is left unchanged. As in Openfire,
/// omitted properties are deleted, unless `keepProperties` is set.
async fn set_details(call: &Call, jid: &str, user: &Value) -> Result<(), ApiError> {
    let name = string_field(user, "name");
    let email = string_field(user, "email");
    let owner = jid.to_owned();
    if name.is_some() || email.is_some() {
        call.run(SetNameAndEmail {
            jid: owner.clone(),
            name,
            email,
        })
        .await?;
    }

    if user.get("keepProperties").is_some() {
        return Ok(());
    }
    let old = call
        .run(ListValues { owner: owner.clone() })
        .await?
        .into_iter()
        .map(|(name, _)| (name, None));
    let new = list_field(user, "properties").unwrap_or_default().into_iter();
    let changes: Vec<_> = old
        .chain(new.filter_map(|property| Some((string_field(property, "key")?, string_field(property, "value")))))
        .collect();
    match changes.is_empty() {
        true => Ok(()),
        false => call.run(SetValues { owner, changes }).await,
    }
}

async fn contacts(call: &Call, jid: &str) -> Result<Vec<Contact>, ApiError> {
    let request = |page| ListContacts {
        jid: jid.to_owned(),
        text: String::new(),
        page,
    };
    let all = call
        .collect_pages(request, |page| (page.contacts, page.next))
        .await?
        .into_iter();
    Ok(all
        .filter(|contact| contact.is_listed || !contact.shared_by.is_empty())
        .collect())
}

/// Adds a roster item if `is_new` is set, and updates an existing one otherwise. Fields missing from `item` keep their
/// current values.
pub(super) async fn put_contact(
    call: &Call,
    jid: &str,
    contact: &str,
    item: &Value,
    is_new: bool,
) -> Result<(), ApiError> {
    let existing = contacts(call, jid)
        .await?
        .into_iter()
        .find(|entry| entry.jid.eq_ignore_ascii_case(contact));
    let (current_name, current_groups) = match (existing, is_new) {
        (Some(Contact { is_listed: true, .. }), true) => {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "UserAlreadyExistsException",
                "The contact is already in the roster.",
                contact,
            ));
        }
        (None, false) => {
            return Err(ApiError::new(
                StatusCode::NOT_FOUND,
                "UserNotFoundException",
                "The contact is not in the roster.",
                contact,
            ));
        }
        (existing, _) => existing.map_or_default(|entry| (entry.name, entry.groups)),
    };

    let subscription = match string_field(item, "subscriptionType").map(|number| number.parse::<usize>().ok()) {
        None => None,
        Some(number) => Some(
            *number
                .and_then(|index| SUBSCRIPTIONS.get(index))
                .ok_or_else(|| ApiError::invalid("subscriptionType must be between 0 and 3."))?,
        ),
    };
    let name = string_field(item, "nickname").unwrap_or(current_name);
    let groups = string_list_field(item, "groups").unwrap_or(current_groups);
    call.run(PutContact {
        jid: jid.to_owned(),
        contact: contact.to_owned(),
        name,
        groups,
        subscription,
    })
    .await
}

/// Removes a roster item. Succeeds if the contact is already absent.
pub(super) async fn remove_contact(call: &Call, jid: &str, contact: &str) -> Result<(), ApiError> {
    match contacts(call, jid)
        .await?
        .into_iter()
        .find(|entry| entry.jid.eq_ignore_ascii_case(contact))
    {
        None => Ok(()),
        Some(Contact { is_listed: false, .. }) => Err(ApiError::new(
            StatusCode::BAD_REQUEST,
            "SharedGroupException",
            "The contact comes from a shared group.",
            contact,
        )),
        Some(found) => {
            call.run(RemoveContact {
                jid: jid.to_owned(),
                contact: found.jid,
            })
            .await
        }
    }
}
