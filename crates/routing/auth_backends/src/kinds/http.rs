//! The HTTP backend, which delegates to a web service. The API is specified in the manual's chapter on authentication
//! backends.

use std::collections::HashSet;

use async_trait::async_trait;
use base::settings::{Catalogue, Properties, Values};
use i18n::{StaticText, Text, text};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{ConnectOptions, Kind, OpenResult, TEXT, require_setting};
use crate::{
    AuthBackend, BackendError, BackendUser, Listing, LookupResult, Profile,
    accounts::digest,
    interface::MAX_ENTRIES,
    json_client::{Encryption, JsonClient, URL, identity_from_json},
    password_hash,
};

pub(super) const KIND: Kind = Kind {
    name: "http",
    label: StaticText("Web service (HTTP)"),
    checks_passwords: true,
    precedes_local_accounts: false,
    main_setting_count: 5,
    settings: Catalogue::with::<Settings>,
    open,
};

#[derive(Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
struct Settings {
    /// Hearth sends JSON POST requests to this URL.
    #[property("url", "Service URL", text = URL)]
    url: String,
    /// Sent as a Bearer token in the Authorization header.
    #[property("token", "Bearer token", text = TEXT)]
    token: String,
    /// Enable this if the service supports the list action. Otherwise, accounts are created on their first login or
    /// incoming message.
    #[property("lists_users", "The service can list all users")]
    lists_users: bool,
    #[properties]
    encryption: Encryption,
}

struct Http {
    settings: Settings,
    client: JsonClient,
}

/// The service's response for one user.
#[derive(Deserialize)]
struct User {
    result: Verdict,
    id: Option<Value>,
    name: Option<String>,
    full_name: Option<String>,
    given_name: Option<String>,
    family_name: Option<String>,
    email: Option<String>,
    groups: Option<Vec<String>>,
    password_version: Option<Value>,
}

#[derive(Deserialize, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Accepted,
    Wrong,
    Disabled,
    Unknown,
}

/// One page of the response to a `list` request.
#[derive(Deserialize)]
struct Page {
    users: Vec<User>,
    /// An opaque cursor for the next page, or `None` on the last page.
    next: Option<Value>,
}

fn open(values: &Values, options: ConnectOptions) -> OpenResult {
    let settings: Settings = values.read();
    require_setting("url", &settings.url)?;
    let client = JsonClient::new(options, settings.encryption);
    client.validate_url(&settings.url)?;
    Ok(Box::new(Http { settings, client }))
}

#[async_trait]
impl AuthBackend for Http {
    async fn find(&self, name: &str, password: Option<&str>) -> Result<LookupResult, BackendError> {
        let payload = match password {
            Some(password) => json!({"action": "login", "name": name, "password": password}),
            None => json!({"action": "lookup", "name": name}),
        };
        let user: User = self.post(payload).await?;
        Ok(match user.result {
            Verdict::Accepted => LookupResult::Accepted(Box::new(user.into_backend_user(name))),
            Verdict::Wrong if password.is_none() => {
                return Err(
                    text!("the service returned \"wrong\" for a lookup request, which contains no password").into(),
                );
            }
            Verdict::Wrong => LookupResult::WrongPassword,
            Verdict::Disabled => LookupResult::Disabled(Box::new(user.into_backend_user(name))),
            Verdict::Unknown => LookupResult::Unknown,
        })
    }

    async fn list(&self, listing: &mut Listing) -> Result<(), BackendError> {
        let mut after = None;
        let mut seen_cursors = HashSet::new();
        while self.settings.lists_users && !listing.is_complete {
            let page: Page = self.post(json!({"action": "list", "after": after})).await?;
            let is_stuck = |next: &Value| page.users.is_empty() || !seen_cursors.insert(digest(&next.to_string()));
            if page.next.as_ref().is_some_and(is_stuck) {
                return Err(text!("the service returned the same page of its user list twice").into());
            }
            for user in page.users {
                match user.result {
                    Verdict::Accepted => listing.users.push(user.into_backend_user("")),
                    _ => listing.disabled.push(user.name.unwrap_or_default()),
                }
            }
            if listing.users.len() + listing.disabled.len() > MAX_ENTRIES {
                return Err(BackendError::too_many_entries());
            }
            (listing.is_complete, after) = (page.next.is_none(), page.next);
        }
        Ok(())
    }
}

impl Http {
    async fn post<T: DeserializeOwned>(&self, payload: Value) -> Result<T, Text> {
        let Settings { url, token, .. } = &self.settings;
        let authorization = (!token.is_empty()).then(|| format!("Bearer {token}"));
        let body = Some(("application/json", payload.to_string()));
        self.client
            .send(url, authorization.as_deref(), body)
            .await?
            .json_if_ok()
    }
}

impl User {
    fn into_backend_user(self, requested_name: &str) -> BackendUser {
        BackendUser {
            name: self.name.unwrap_or_else(|| requested_name.to_owned()),
            profile: Profile {
                full_name: self.full_name.unwrap_or_default(),
                given_name: self.given_name.unwrap_or_default(),
                family_name: self.family_name.unwrap_or_default(),
                email: self.email.unwrap_or_default(),
            },
            identity: identity_from_json(self.id.as_ref()),
            groups: self.groups,
            password_version: self
                .password_version
                .map(|value| password_hash::fingerprint(&value.to_string())),
            ..BackendUser::default()
        }
    }
}
