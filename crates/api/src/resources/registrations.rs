//! `/registrations`: accounts that people have created themselves. `/deleted-accounts`: names that they cannot have.

use ops::{Needs, OriginInfo, RegistrationInfo};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use crate::{
    request::{Caller, Jid, Query, limit},
    response::{Json, NoContent, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Login, routes!(list)),
        route(Needs::Change, routes!(reject)),
        route(Needs::Change, routes!(approve)),
        route(Needs::Change, routes!(lift_limits)),
        route(Needs::Login, routes!(list_deleted)),
        route(Needs::Change, routes!(release)),
    ]
}

/// Query parameters of the list of registrations.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct RegistrationQuery {
    /// The host. Default: all that the token may access.
    #[serde(default)]
    host: String,
    /// Only those from this IP address or network, such as `192.0.2.0/24`.
    #[serde(default)]
    network: String,
    /// Only accounts that wait for approval.
    #[serde(default)]
    waiting: bool,
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// A page of registrations, the newest first.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RegistrationPage {
    /// The registrations.
    pub registrations: Vec<Registration>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An account that its user has registered.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Registration {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Time of the registration.
    pub registered_at: Time,
    /// Whether the account waits for approval.
    pub is_waiting: bool,
    /// Its origin.
    pub origin: AccountOrigin,
}

/// The origin of an account.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AccountOrigin {
    /// `administrator`, `import`, `directory`, `invitation` (of an administrator), `user-invitation` or
    /// `open-registration`.
    #[schema(example = "open-registration")]
    pub source: String,
    /// Person or program that made its invitation. None: it had none.
    pub invited_by: Option<String>,
    /// IP address from which it was registered. None: it was not, or `registration.address_days` are over.
    pub address: Option<String>,
    /// End of its lower limits. None: it is not young.
    pub young_until: Option<Time>,
}

/// Query parameters of the list of deleted accounts.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeletedAccountQuery {
    /// The host.
    host: String,
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// A page of deleted accounts whose names are reserved, by name.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccountPage {
    /// The accounts.
    pub accounts: Vec<DeletedAccount>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A deleted account. Nobody can register its name, for `registration.reserved_days`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccount {
    /// Bare JID.
    pub jid: String,
    /// Time of the deletion.
    pub deleted_at: Time,
}

/// Lists the accounts that people have registered, as long as their IP addresses are kept.
#[utoipa::path(get, path = "/registrations", params(RegistrationQuery),
    responses((status = 200, body = RegistrationPage)))]
async fn list(caller: Caller, Query(query): Query<RegistrationQuery>) -> Outcome<Json<RegistrationPage>> {
    let before = Some(&query.after).filter(|after| !after.is_empty());
    let before = before.map(|after| after.parse().map_err(|_| ops::OpsError::BadCursor));
    let page = ops::RegistrationPage {
        host: &query.host,
        network: &query.network,
        is_waiting: query.waiting,
        before: before.transpose()?,
        limit: limit(query.limit)?,
    };
    let (found, next) = caller.services.accounts.registrations(&caller.actor, page).await?;
    Ok(Json(RegistrationPage {
        registrations: found.into_iter().map(Registration::from).collect(),
        next: next.map(|next| next.to_string()),
    }))
}

/// Rejects an account that waits for approval: it is deleted.
#[utoipa::path(delete, path = "/registrations/{jid}", params(Jid), responses((status = 204)))]
async fn reject(caller: Caller, Jid(jid): Jid) -> Outcome<NoContent> {
    caller.services.accounts.reject(&caller.actor, &jid).await?;
    Ok(NoContent)
}

/// Approves an account that waits: its user can log in.
#[utoipa::path(post, path = "/registrations/{jid}/approve", params(Jid), responses((status = 204)))]
async fn approve(caller: Caller, Jid(jid): Jid) -> Outcome<NoContent> {
    caller.services.accounts.approve(&caller.actor, &jid).await?;
    Ok(NoContent)
}

/// Ends the lower limits of a young account.
#[utoipa::path(delete, path = "/registrations/{jid}/limits", params(Jid), responses((status = 204)))]
async fn lift_limits(caller: Caller, Jid(jid): Jid) -> Outcome<NoContent> {
    caller.services.accounts.lift_limits(&caller.actor, &jid).await?;
    Ok(NoContent)
}

/// Lists the deleted accounts of a host whose names are reserved.
#[utoipa::path(get, path = "/deleted-accounts", params(DeletedAccountQuery),
    responses((status = 200, body = DeletedAccountPage)))]
async fn list_deleted(caller: Caller, Query(query): Query<DeletedAccountQuery>) -> Outcome<Json<DeletedAccountPage>> {
    let (accounts, max) = (&caller.services.accounts, limit(query.limit)?);
    let (found, next) = accounts.deleted(&caller.actor, &query.host, &query.after, max).await?;
    let deleted = |(jid, at)| DeletedAccount {
        jid,
        deleted_at: Time(at),
    };
    Ok(Json(DeletedAccountPage {
        accounts: found.into_iter().map(deleted).collect(),
        next,
    }))
}

/// Lets everybody register the name of a deleted account again.
#[utoipa::path(delete, path = "/deleted-accounts/{jid}", params(Jid), responses((status = 204)))]
async fn release(caller: Caller, Jid(jid): Jid) -> Outcome<NoContent> {
    caller.services.accounts.release(&caller.actor, &jid).await?;
    Ok(NoContent)
}

impl From<RegistrationInfo> for Registration {
    fn from(info: RegistrationInfo) -> Self {
        Self {
            jid: info.jid,
            registered_at: Time(info.registered_at),
            is_waiting: info.is_waiting,
            origin: info.origin.into(),
        }
    }
}

impl From<OriginInfo> for AccountOrigin {
    fn from(info: OriginInfo) -> Self {
        Self {
            source: info.source.word().to_owned(),
            invited_by: info.invited_by,
            address: info.address.map(|address| address.to_string()),
            young_until: info.young_until.map(Time),
        }
    }
}
