//! `/accounts`: user accounts.

use ops::{AccountInfo, FailedLoginInfo, Lock, Needs, Order, Page, Password};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::registrations::AccountOrigin;
use crate::{
    request::{Caller, Jid, JsonBody, Query, limit},
    response::{Created, Json, NoContent, Outcome},
    routes::{Route, route},
    types::{Closed, Time, path_of},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        route(Needs::Login, routes!(list)),
        route(Needs::Change, routes!(create)),
        route(Needs::Login, routes!(show)),
        route(Needs::Change, routes!(delete)),
        route(Needs::Change, routes!(set_password)),
        route(Needs::Change, routes!(lock, unlock)),
    ]
}

/// Query parameters of the account list.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct AccountQuery {
    /// The host. Default: the first one that the token may access.
    host: Option<String>,
    /// Only user names with this prefix.
    #[serde(default)]
    prefix: String,
    /// Sort order. Default: by name.
    #[serde(default)]
    #[param(inline)]
    order: AccountOrder,
    /// Descending order.
    #[serde(default)]
    descending: bool,
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    limit: Option<u32>,
}

/// Sort order of accounts.
#[derive(Debug, Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum AccountOrder {
    /// By name.
    #[default]
    Name,
    /// By creation time.
    Created,
    /// By last login.
    LastLogin,
}

/// A page of accounts.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct AccountPage {
    /// The accounts.
    pub accounts: Vec<Account>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An account.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Account {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Real name in the vCard. None: unknown.
    pub name: Option<String>,
    /// Email address in the vCard. None: unknown.
    pub email: Option<String>,
    /// Creation time.
    pub created_at: Time,
    /// Last login. None: never.
    pub last_login: Option<Time>,
    /// End of its last session. None: never.
    pub last_logout: Option<Time>,
    /// Set while the account is locked.
    pub lock: Option<AccountLock>,
    /// Whether the account has a session, on any server.
    pub is_online: bool,
    /// Whether the account has a password, here or in the directory (LDAP) of its host.
    pub has_password: bool,
    /// The last failed login. Only in the response to a request for one account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failed_login: Option<FailedLogin>,
    /// The way in which it was created. Only in the response to a request for one account, and only if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<AccountOrigin>,
}

/// A failed login.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct FailedLogin {
    /// Its time.
    pub at: Time,
    /// Reason, for people.
    #[schema(example = "wrong password")]
    pub reason: String,
    /// IP address of the client.
    pub address: String,
    /// Name of the client's software. None: unknown.
    pub client: Option<String>,
    /// Number of failed logins in the last hour.
    pub last_hour: u64,
}

/// A lock: nobody can log in to the account.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccountLock {
    /// Reason, for other administrators.
    pub reason: Option<String>,
    /// End of the lock. None: until it is unlocked.
    pub until: Option<Time>,
}

/// A lock to set.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewLock {
    /// Reason, for other administrators.
    reason: Option<String>,
    /// End of the lock. None: until it is unlocked.
    until: Option<Time>,
    /// Also delete its undelivered and held messages, its contact requests and its subscriptions, at all hosts. This
    /// works for a deleted account, too. Default: false.
    #[serde(default)]
    remove_waiting: bool,
}

/// Result of a lock.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Locked {
    /// Number of sessions ended, on all servers.
    pub closed_sessions: usize,
    /// Only with `remove_waiting`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<RemovedWaiting>,
}

/// Numbers of things that an account had sent, and that were removed.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct RemovedWaiting {
    /// Messages that were not delivered yet.
    pub messages: u64,
    /// Held messages.
    pub held_messages: u64,
    /// Contact requests.
    pub contact_requests: u64,
    /// Subscriptions to publish-subscribe nodes.
    pub subscriptions: u64,
    /// Whether the removal is over. If not, the server continues it while it runs.
    pub is_finished: bool,
}

/// A new account.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewAccount {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    jid: String,
    #[schema(value_type = String, format = Password)]
    password: Password,
    /// Create the account even if its name looks like that of another account of the host.
    #[serde(default)]
    allow_lookalike: bool,
}

/// A new password.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewPassword {
    #[schema(value_type = String, format = Password)]
    password: Password,
}

/// Lists the accounts of one host.
#[utoipa::path(get, path = "/accounts", params(AccountQuery), responses((status = 200, body = AccountPage)))]
async fn list(caller: Caller, Query(query): Query<AccountQuery>) -> Outcome<Json<AccountPage>> {
    let page = Page {
        host: query.host,
        prefix: query.prefix,
        after: query.after,
        order: match query.order {
            AccountOrder::Name => Order::Name,
            AccountOrder::Created => Order::Made,
            AccountOrder::LastLogin => Order::LastLogin,
        },
        is_descending: query.descending,
        limit: limit(query.limit)?,
    };
    let (accounts, next) = caller.services.accounts.list_on(&caller.actor, &page).await?;
    Ok(Json(AccountPage {
        accounts: accounts.into_iter().map(Account::from).collect(),
        next,
    }))
}

/// Creates an account.
#[utoipa::path(post, path = "/accounts", request_body = NewAccount, responses((status = 201, body = Account)))]
async fn create(caller: Caller, JsonBody(new): JsonBody<NewAccount>) -> Outcome<Created<Account>> {
    let accounts = caller.services.accounts.allowing_lookalikes(new.allow_lookalike);
    accounts.add(&caller.actor, &new.jid, &new.password).await?;
    let mut account = Account::from(accounts.get(&caller.actor, &new.jid).await?);
    account.origin = accounts.origin(&caller.actor, &new.jid).await?.map(AccountOrigin::from);
    Ok(Created(path_of(&["accounts", &account.jid]), account))
}

/// Returns an account.
#[utoipa::path(get, path = "/accounts/{jid}", params(Jid), responses((status = 200, body = Account)))]
async fn show(caller: Caller, Jid(jid): Jid) -> Outcome<Json<Account>> {
    let accounts = &caller.services.accounts;
    let account = Account::from(accounts.get(&caller.actor, &jid).await?);
    let failed = accounts.last_failed_login(&caller.actor, &jid).await?;
    Ok(Json(Account {
        last_failed_login: failed.map(FailedLogin::from),
        origin: accounts.origin(&caller.actor, &jid).await?.map(AccountOrigin::from),
        ..account
    }))
}

/// Deletes an account with all its data, and ends its sessions.
#[utoipa::path(delete, path = "/accounts/{jid}", params(Jid), responses((status = 200, body = Closed)))]
async fn delete(caller: Caller, Jid(jid): Jid) -> Outcome<Json<Closed>> {
    let closed = caller.services.accounts.delete(&caller.actor, &jid).await?;
    Ok(Json(Closed::of(closed)))
}

/// Changes an account's password, and ends its sessions.
#[utoipa::path(put, path = "/accounts/{jid}/password", params(Jid), request_body = NewPassword,
    responses((status = 200, body = Closed)))]
async fn set_password(caller: Caller, Jid(jid): Jid, JsonBody(new): JsonBody<NewPassword>) -> Outcome<Json<Closed>> {
    let closed = caller
        .services
        .accounts
        .set_password(&caller.actor, &jid, &new.password)
        .await?;
    Ok(Json(Closed::of(closed)))
}

/// Locks an account, and ends its sessions. Deletes nothing, unless `remove_waiting` is set.
#[utoipa::path(put, path = "/accounts/{jid}/lock", params(Jid), request_body = NewLock,
    responses((status = 200, body = Locked)))]
async fn lock(caller: Caller, Jid(jid): Jid, JsonBody(new): JsonBody<NewLock>) -> Outcome<Json<Locked>> {
    let lock = Lock {
        reason: new.reason,
        until: new.until.map(|time| time.in_future("until")).transpose()?,
    };
    let accounts = &caller.services.accounts;
    if !new.remove_waiting {
        return Ok(Json(Locked {
            closed_sessions: accounts.lock(&caller.actor, &jid, &lock).await?,
            removed: None,
        }));
    }
    let stopped = accounts.stop(&caller.actor, &jid, &lock).await?;
    Ok(Json(Locked {
        closed_sessions: stopped.sessions,
        removed: Some(RemovedWaiting {
            messages: stopped.removed.messages,
            held_messages: stopped.removed.held,
            contact_requests: stopped.removed.requests,
            subscriptions: stopped.removed.subscriptions,
            is_finished: stopped.is_finished,
        }),
    }))
}

/// Unlocks an account.
#[utoipa::path(delete, path = "/accounts/{jid}/lock", params(Jid), responses((status = 204)))]
async fn unlock(caller: Caller, Jid(jid): Jid) -> Outcome<NoContent> {
    caller.services.accounts.unlock(&caller.actor, &jid).await?;
    Ok(NoContent)
}

impl From<AccountInfo> for Account {
    fn from(info: AccountInfo) -> Self {
        Self {
            jid: info.jid,
            name: info.name,
            email: info.email,
            created_at: Time(info.created_at),
            last_login: info.last_login.map(Time),
            last_logout: info.last_logout.map(Time),
            lock: info.lock.map(|lock| AccountLock {
                reason: lock.reason,
                until: lock.until.map(Time),
            }),
            is_online: info.is_online,
            has_password: info.has_password,
            last_failed_login: None,
            origin: None,
        }
    }
}

impl From<FailedLoginInfo> for FailedLogin {
    fn from(info: FailedLoginInfo) -> Self {
        Self {
            at: Time(info.at),
            reason: info.reason.to_string(),
            address: info.address,
            client: info.client,
            last_hour: info.last_hour,
        }
    }
}
