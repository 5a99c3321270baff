//! `/accounts/{address}`: an account's status, password, devices, sessions and groups.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use i18n::Text;
use jiff::{SignedDuration, Timestamp};
use ops::{
    Operation as _, OpsError, Role,
    access::ShowRole,
    accounts::{
        Account, DeleteAccount, Device, DeviceList, ListDevices, LockAccount, Locked, PushRegistration, RevokeDevice,
        SetPassword, ShowAccount, UnlockAccount,
    },
    groups::ListAccountGroups,
    hosts::ListDomains,
    sessions::{FilterSessions, Session, SessionFilter},
};

use super::{account_nav::AccountNav, avatar, blocklist, new_password, roles};
use crate::{
    error_page::{self, render_html},
    fields::{Choice, encode_segment, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/accounts/{address}", ShowAccount::PERMISSION, page),
        Route::post("/accounts/{address}/password", SetPassword::PERMISSION, set_password).with_reauth(),
        Route::post("/accounts/{address}/lock", LockAccount::PERMISSION, lock),
        Route::post("/accounts/{address}/unlock", UnlockAccount::PERMISSION, unlock),
        Route::post(
            "/accounts/{address}/devices/revoke",
            RevokeDevice::PERMISSION,
            revoke_device,
        ),
        Route::get("/accounts/{address}/delete", DeleteAccount::PERMISSION, confirm_delete),
        Route::post("/accounts/{address}/delete", DeleteAccount::PERMISSION, delete).with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "account.html")]
struct Page {
    layout: PageLayout,
    account: Account,
    nav: AccountNav,
    /// URL path of this page.
    path: String,
    /// The most recent login or logout.
    last_activity: Option<Timestamp>,
    role: Option<Role>,
    /// Roles that an owner can grant.
    roles: Vec<Choice>,
    groups: Vec<String>,
    sessions: Vec<Session>,
    /// Warning shown when some nodes did not report their sessions.
    incomplete: Option<Text>,
    devices: Vec<Device>,
    push: Vec<PushRegistration>,
    password_error: Option<String>,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "account_delete.html")]
struct DeletePage {
    layout: PageLayout,
    account: Account,
    path: String,
    error: Option<String>,
}

/// Lock durations in hours, by form value. `None` locks the account indefinitely.
const LOCK_DURATIONS: [(&str, Option<i64>); 4] = [
    ("ever", None),
    ("hour", Some(1)),
    ("day", Some(24)),
    ("week", Some(168)),
];
/// Maximum number of sessions listed.
const MAX_SESSIONS: u32 = 50;
/// Lock reasons are truncated to this many bytes.
const MAX_REASON_BYTES: usize = 500;

/// Returns the path of an account's page.
pub(crate) fn path(jid: &str) -> String {
    format!("/accounts/{}", encode_segment(jid))
}

/// A form error. The variant determines where on the page it appears.
enum FormError {
    Password(String),
    Failed(OpsError),
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn set_password(request: PageRequest) -> PageResult {
    let password = new_password::read(&request.form);
    let changed = request
        .call(SetPassword {
            jid: jid(&request).to_owned(),
            password: password.clone(),
        })
        .await;
    match changed {
        Ok(changed) => {
            let mut notice = t("The password was changed. The account’s sessions are being closed.").to_owned();
            if let Some(reminder) = changed.reminder() {
                notice = format!("{notice} {}", translate_message(&reminder));
            }
            new_password::success_response(&request, jid(&request), &password, &notice).await
        }
        Err(error @ OpsError::Password(_)) => {
            show(&request, Some(FormError::Password(translate_message(&error)))).await
        }
        Err(error) => show(&request, Some(FormError::Failed(error))).await,
    }
}

async fn lock(request: PageRequest) -> PageResult {
    let duration = request.form.raw("until");
    let hours = LOCK_DURATIONS
        .iter()
        .find(|(name, _)| *name == duration)
        .and_then(|(_, hours)| *hours);
    let mut reason = request.form.get("reason");
    reason.truncate(reason.floor_char_boundary(MAX_REASON_BYTES));
    let lock = LockAccount {
        jid: jid(&request).to_owned(),
        reason: Some(reason).filter(|reason| !reason.is_empty()),
        until: hours.map(|hours| Timestamp::now() + SignedDuration::from_hours(hours)),
        delete_pending: request.form.raw("remove_waiting") == "yes",
    };

    let locked = request.call(lock).await;
    let Ok(Locked {
        removed: Some(removed), ..
    }) = locked
    else {
        return redirect_or_show(
            &request,
            locked.map(drop),
            Label("The account is locked. Its sessions are being closed."),
        )
        .await;
    };

    let mut sentences = vec![t1("{0} was locked.", jid(&request))];
    let counts = [
        removed.messages,
        removed.held_messages,
        removed.contact_requests,
        removed.subscriptions,
        // Number of room occupants removed, which only applies to blocking.
        0,
    ];
    sentences.extend(blocklist::describe_removals(counts, removed.is_finished));
    Ok(request.redirect_with_message(
        blocklist::return_path(&request).unwrap_or("/abuse"),
        &sentences.join(" "),
    ))
}

async fn unlock(request: PageRequest) -> PageResult {
    let unlocked = request
        .call(UnlockAccount {
            jid: jid(&request).to_owned(),
        })
        .await;
    redirect_or_show(&request, unlocked, Label("The account is unlocked.")).await
}

async fn revoke_device(request: PageRequest) -> PageResult {
    let revoked = match request.form.raw("id").parse::<i64>() {
        Ok(id) => request
            .call(RevokeDevice {
                jid: jid(&request).to_owned(),
                device: id.to_string(),
            })
            .await
            .map(|revocation| revocation.knows_password),
        Err(_) => Err(OpsError::DeviceNotFound),
    };
    let notice = match revoked {
        Ok(true) => Label(
            "The device was logged out, but it still has the password. Change the password to prevent it from \
                 logging in again.",
        ),
        _ => Label("The device was logged out."),
    };
    redirect_or_show(&request, revoked.map(drop), notice).await
}

async fn confirm_delete(request: PageRequest) -> PageResult {
    show_delete(&request, None, StatusCode::OK).await
}

/// Deletes the account, provided the user typed its JID as confirmation.
async fn delete(request: PageRequest) -> PageResult {
    let jid = jid(&request);
    if request.form.get("confirm") != jid {
        let message = t1("type {0} to confirm", jid);
        return show_delete(&request, Some(message), StatusCode::UNPROCESSABLE_ENTITY).await;
    }
    match request.call(DeleteAccount { jid: jid.to_owned() }).await {
        Ok(_) => {
            let host = jid.rsplit('@').next().unwrap_or_default();
            Ok(request.redirect_with_notice(
                &with_query("/accounts", &[("host", host)]),
                Label("The account was deleted."),
            ))
        }
        Err(error) => show_delete(&request, Some(translate_message(&error)), error_page::status(&error)).await,
    }
}

fn jid(request: &PageRequest) -> &str {
    request.param("address")
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&path(jid(request)), notice)),
        Err(error) => show(request, Some(FormError::Failed(error))).await,
    }
}

async fn show(request: &PageRequest, failure: Option<FormError>) -> PageResult {
    let account = request
        .call(ShowAccount {
            jid: jid(request).to_owned(),
        })
        .await?;
    let details = tokio::try_join!(
        request.call(ListAccountGroups {
            jid: account.jid.clone()
        }),
        request.call(ListDevices {
            jid: account.jid.clone()
        }),
        request.call(ShowRole {
            jid: account.jid.clone()
        }),
        request.call(ListDomains),
    );
    let (groups, DeviceList { devices, push }, role, hosts) = details?;

    let mut password_error = None;
    let mut error = None;
    let mut status = StatusCode::OK;
    match failure {
        None => {}
        Some(FormError::Password(message)) => {
            status = StatusCode::UNPROCESSABLE_ENTITY;
            password_error = Some(message);
        }
        Some(FormError::Failed(cause)) => {
            status = error_page::status(&cause);
            error = Some(translate_message(&cause));
        }
    }

    // To find the account's sessions, search for `user@host/`. This is a substring search, so it also matches another
    // account's session if its resource contains that string. Such sessions are removed from the result below.
    let filter = SessionFilter {
        text: format!("{}/", account.jid),
        limit: MAX_SESSIONS,
        ..SessionFilter::default()
    };
    let mut session_list = request
        .call(FilterSessions {
            node: None,
            filter: filter.clone(),
        })
        .await?;
    session_list
        .sessions
        .retain(|session| session.info.jid.starts_with(&filter.text));

    let page = Page {
        layout: request.layout(&account.jid).await,
        nav: AccountNav::new(&account, ""),
        path: path(&account.jid),
        last_activity: account.last_login.max(account.last_logout),
        roles: roles::choices(&hosts, role.as_ref()),
        role,
        groups,
        account,
        incomplete: session_list.incomplete_note(),
        sessions: session_list.sessions,
        devices,
        push,
        password_error,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

impl Page {
    /// Returns the name of the device behind a push registration, falling back to its resource.
    fn device_title<'a>(&'a self, registration: &'a PushRegistration) -> &'a str {
        let device = self
            .devices
            .iter()
            .find(|device| device.resource == registration.resource);
        device.map_or(&registration.resource, Device::title)
    }

    /// Returns whether a registration with the account's own host failed because nobody subscribes to its events.
    fn lacks_subscriber(&self, registration: &PushRegistration) -> bool {
        let host = self.account.jid.split_once('@').map(|(_, host)| host);
        host == Some(registration.service.as_str()) && registration.error.as_deref() == Some("service-unavailable")
    }
}

/// Returns troubleshooting advice for a push error, which is either a stanza error condition or free text.
fn push_advice(error: &str) -> &'static str {
    match error {
        "remote-server-not-found" | "remote-server-timeout" => {
            t("This server cannot reach the app’s push service. Test its domain under Domains → Federation.")
        }
        "item-not-found" | "forbidden" | "not-allowed" | "not-authorized" | "not-acceptable" | "bad-request" => t(
            "The push service no longer accepts this device. Ask the user to open the app so that it registers \
             again.",
        ),
        _ => t("The push service has a problem. The server will retry with the next message."),
    }
}

async fn show_delete(request: &PageRequest, error: Option<String>, status: StatusCode) -> PageResult {
    let account = request
        .call(ShowAccount {
            jid: jid(request).to_owned(),
        })
        .await?;
    let page = DeletePage {
        layout: request.layout(t("Delete an account")).await,
        path: path(&account.jid),
        account,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}

#[cfg(test)]
mod tests {
    use super::path;

    #[test]
    fn account_path_encodes_special_characters() {
        assert_eq!(path("alice@example.org"), "/accounts/alice@example.org");
        assert_eq!(path("..@x"), "/accounts/%2E.@x");
        assert_eq!(
            path("a%/?#;<\"\\ ä@x"),
            "/accounts/a%25%2F%3F%23%3B%3C%22%5C%20%C3%A4@x"
        );
    }
}
