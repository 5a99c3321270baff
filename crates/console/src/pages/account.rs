//! `/accounts/{address}`: an account, with its lock, password, sessions and groups.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::{
    AccountInfo, DeviceInfo, FailedLoginInfo, Lock, Needs, OpsError, OriginInfo, Role, SessionFilter, SessionOn,
};

use super::{account_nav::AccountNav, blocklist, new_password, roles};
use crate::{
    error_page::{self, rendered},
    fields::{Choice, address, segment},
    format,
    frame::Frame,
    language::{Label, filters, t, t1, translate_message},
    page_request::PageRequest,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}", Needs::Login, page),
        Route::post("/accounts/{address}/password", Needs::Change, set_password).with_reauth(),
        Route::post("/accounts/{address}/lock", Needs::Change, lock),
        Route::post("/accounts/{address}/unlock", Needs::Change, unlock),
        Route::post("/accounts/{address}/devices/revoke", Needs::Change, revoke_device),
        Route::get("/accounts/{address}/delete", Needs::Change, ask_to_delete),
        Route::post("/accounts/{address}/delete", Needs::Change, delete).with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "account.html")]
struct Page {
    frame: Frame,
    account: AccountInfo,
    nav: AccountNav,
    path: String,
    /// Last login or logout, in microseconds since 1970.
    last_activity: Option<i64>,
    role: Option<Role>,
    /// Roles that an owner can grant.
    roles: Vec<Choice>,
    groups: Vec<String>,
    failed_login: Option<FailedLoginInfo>,
    origin: Option<OriginInfo>,
    sessions: Vec<SessionOn>,
    silent: usize,
    devices: Vec<DeviceInfo>,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "account_delete.html")]
struct DeletePage {
    frame: Frame,
    account: AccountInfo,
    path: String,
    error: Option<String>,
}

/// Durations of a lock in hours. `None`: until it is unlocked.
const LOCKS: [(&str, Option<i64>); 4] = [
    ("ever", None),
    ("hour", Some(1)),
    ("day", Some(24)),
    ("week", Some(168)),
];
/// Maximum number of sessions on the page.
const SESSIONS: u32 = 50;
/// Maximum length of the reason for a lock, in bytes.
const REASON_MAX: usize = 500;

/// Path of an account's page.
pub(crate) fn path(jid: &str) -> String {
    format!("/accounts/{}", segment(jid))
}

/// An error, by the place on the page where it is shown.
enum FormError {
    Password(String),
    Failed(OpsError),
}

async fn page(request: PageRequest) -> Response {
    show(&request, None).await
}

async fn set_password(request: PageRequest) -> Response {
    let Some(password) = new_password::read(&request.form) else {
        let differ = FormError::Password(t("the two passwords differ").to_owned());
        return show(&request, Some(differ)).await;
    };
    let changed = request
        .services()
        .accounts
        .set_password(request.actor(), jid(&request), &password)
        .await;
    match changed {
        Ok(_) => {
            let notice = Label("The password was changed; the account’s sessions end.");
            new_password::done(&request, jid(&request), &password, notice).await
        }
        Err(error @ OpsError::Password(_)) => {
            show(&request, Some(FormError::Password(translate_message(&error)))).await
        }
        Err(error) => show(&request, Some(FormError::Failed(error))).await,
    }
}

async fn lock(request: PageRequest) -> Response {
    let duration = request.form.raw("until");
    let hours = LOCKS
        .iter()
        .find(|(name, _)| *name == duration)
        .and_then(|(_, hours)| *hours);
    let mut reason = request.form.get("reason");
    reason.truncate(reason.floor_char_boundary(REASON_MAX));
    let lock = Lock {
        reason: Some(reason).filter(|reason| !reason.is_empty()),
        until: hours.and_then(format::in_hours),
    };
    if request.form.raw("remove_waiting") == "yes" {
        return stop(&request, &lock).await;
    }
    let locked = request
        .services()
        .accounts
        .lock(request.actor(), jid(&request), &lock)
        .await;
    after(
        &request,
        locked.map(|_| ()),
        Label("The account is locked; its sessions end."),
    )
    .await
}

/// Locks the account of a spammer, and removes what it has left.
async fn stop(request: &PageRequest, lock: &Lock) -> Response {
    let jid = jid(request);
    match request.services().accounts.stop(request.actor(), jid, lock).await {
        Ok(stopped) => {
            let mut sentences = vec![t1("{0} is stopped.", jid)];
            sentences.extend(blocklist::removal(stopped.removed, stopped.is_finished));
            request.done_saying(blocklist::source(request).unwrap_or("/abuse"), &sentences.join(" "))
        }
        Err(error) => show(request, Some(FormError::Failed(error))).await,
    }
}

async fn unlock(request: PageRequest) -> Response {
    let unlocked = request.services().accounts.unlock(request.actor(), jid(&request)).await;
    after(&request, unlocked, Label("The account is unlocked.")).await
}

async fn revoke_device(request: PageRequest) -> Response {
    let accounts = &request.services().accounts;
    let revoked = match request.form.raw("id").parse() {
        Ok(id) => accounts.revoke_device(request.actor(), jid(&request), id).await,
        Err(_) => Err(OpsError::NoDevice),
    };
    let notice = match revoked {
        Ok(true) => Label("The device was logged out. It knows the password: set a new one to keep it out."),
        _ => Label("The device was logged out."),
    };
    after(&request, revoked.map(|_| ()), notice).await
}

async fn ask_to_delete(request: PageRequest) -> Response {
    show_delete(&request, None, StatusCode::OK).await
}

/// Deletes the account, if its address was typed to confirm.
async fn delete(request: PageRequest) -> Response {
    let jid = jid(&request);
    if request.form.get("confirm") != jid {
        let why = t1("type {0} to confirm", jid);
        return show_delete(&request, Some(why), StatusCode::UNPROCESSABLE_ENTITY).await;
    }
    match request.services().accounts.delete(request.actor(), jid).await {
        Ok(_) => {
            let host = jid.rsplit('@').next().unwrap_or_default();
            request.done(
                &address("/accounts", &[("host", host)]),
                Label("The account was deleted."),
            )
        }
        Err(error) => show_delete(&request, Some(translate_message(&error)), error_page::status(&error)).await,
    }
}

fn jid(request: &PageRequest) -> &str {
    request.param("address")
}

async fn after(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Response {
    match result {
        Ok(()) => request.done(&path(jid(request)), notice),
        Err(error) => show(request, Some(FormError::Failed(error))).await,
    }
}

async fn show(request: &PageRequest, wrong: Option<FormError>) -> Response {
    let account = match request.services().accounts.get(request.actor(), jid(request)).await {
        Ok(account) => account,
        Err(error) => return request.refuse(&error).await,
    };
    let (accounts, actor) = (&request.services().accounts, request.actor());
    let facts = tokio::try_join!(
        accounts.groups_of(actor, &account.jid),
        accounts.last_failed_login(actor, &account.jid),
        accounts.devices(actor, &account.jid),
        request.services().administrators.role(actor, &account.jid),
        accounts.hosts(actor),
        accounts.origin(actor, &account.jid),
    );
    let (groups, failed_login, devices, role, hosts, origin) = match facts {
        Ok(facts) => facts,
        Err(error) => return request.refuse(&error).await,
    };
    let (mut password_error, mut error, mut status) = (None, None, StatusCode::OK);
    match wrong {
        None => {}
        Some(FormError::Password(text)) => {
            status = StatusCode::UNPROCESSABLE_ENTITY;
            password_error = Some(text);
        }
        Some(FormError::Failed(failed)) => {
            status = error_page::status(&failed);
            error = Some(translate_message(&failed));
        }
    }
    // The text filter also matches resources that contain this address. These sessions are removed below.
    let filter = SessionFilter {
        text: format!("{}/", account.jid),
        limit: SESSIONS,
        ..SessionFilter::default()
    };
    let mut found = request.services().sessions.everywhere(request.actor(), &filter).await;
    found.sessions.retain(|on| on.session.jid.starts_with(&filter.text));
    let page = Page {
        frame: request.frame(&account.jid).await,
        nav: AccountNav::of(&account, ""),
        path: path(&account.jid),
        last_activity: account.last_login.max(account.last_logout),
        roles: roles::choices(&hosts, role.as_ref()),
        role,
        groups,
        failed_login,
        origin,
        account,
        sessions: found.sessions,
        silent: found.silent.len(),
        devices,
        password_error,
        error,
    };
    (status, rendered(&page)).into_response()
}

async fn show_delete(request: &PageRequest, error: Option<String>, status: StatusCode) -> Response {
    let account = match request.services().accounts.get(request.actor(), jid(request)).await {
        Ok(account) => account,
        Err(error) => return request.refuse(&error).await,
    };
    let page = DeletePage {
        frame: request.frame(t("Delete an account")).await,
        path: path(&account.jid),
        account,
        error,
    };
    (status, rendered(&page)).into_response()
}

#[cfg(test)]
mod tests {
    use super::path;

    #[test]
    fn special_characters_in_the_path_of_an_account_are_encoded() {
        assert_eq!(path("alice@example.org"), "/accounts/alice@example.org");
        assert_eq!(path("..@x"), "/accounts/%2E.@x");
        assert_eq!(
            path("a%/?#;<\"\\ ä@x"),
            "/accounts/a%25%2F%3F%23%3B%3C%22%5C%20%C3%A4@x"
        );
    }
}
