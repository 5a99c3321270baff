//! `/administrators`: lists administrators, and grants and revokes their roles.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use ops::{
    Operation as _, OpsError,
    access::{
        Administrator, GrantInfo, GrantRole, ListAdministrators, ListGrants, RemoveSecondFactor, RevokeRole, RoleName,
    },
    hosts::ListDomains,
};

use super::{account::path, roles};
use crate::{
    error_page::{self, render_html},
    fields::Choice,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/administrators", ListAdministrators::PERMISSION, page),
        Route::post("/administrators/grant", GrantRole::PERMISSION, grant),
        Route::post("/administrators/revoke", RevokeRole::PERMISSION, revoke),
        Route::post(
            "/administrators/second-factor",
            RemoveSecondFactor::PERMISSION,
            remove_second_factor,
        )
        .with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "administrators.html")]
struct Page {
    layout: PageLayout,
    rows: Vec<Administrator>,
    roles: Vec<Choice>,
    /// The JID entered in the form that grants a role.
    jid: String,
    jid_error: Option<String>,
    error: Option<String>,
}

/// The confirmation page for removing an administrator who still has grants (API tokens, links, webhooks or hooks that
/// they created). It asks whether to revoke the grants or transfer them to an owner.
#[derive(Template)]
#[template(path = "administrator_removal.html")]
struct RemovalPage {
    layout: PageLayout,
    /// The JID of the administrator to remove.
    jid: String,
    grants: Vec<GrantInfo>,
    /// The owners that the grants can be transferred to. Empty if no grant is transferable.
    successors: Vec<Administrator>,
    /// Whether the removal was started from the account's page, in which case the user is sent back there.
    is_from_account: bool,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn grant(request: PageRequest) -> PageResult {
    let Some(role) = roles::read(&request.form) else {
        return Err(Rejection::new(
            StatusCode::BAD_REQUEST,
            t("Unknown role. No changes were made."),
        ));
    };
    let (role, host) = RoleName::from_role(&role);
    let granted = request
        .call(GrantRole {
            jid: request.form.get("address"),
            role,
            host,
        })
        .await;
    match granted {
        Ok(()) => Ok(redirect_back(&request, Label("The role was granted."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn revoke(request: PageRequest) -> PageResult {
    let removal = RevokeRole {
        jid: request.form.get("address"),
        transfer_to: request.form.raw_opt("transfer-to").map(str::to_owned),
        revoke_grants: request.form.is_set("end"),
    };
    // If listing the grants fails, fall through and let `RevokeRole` report the error.
    if removal.transfer_to.is_none()
        && !removal.revoke_grants
        && let Ok(list) = request
            .call(ListGrants {
                jid: removal.jid.clone(),
            })
            .await
        && !list.grants.is_empty()
    {
        return confirm_removal(&request, removal.jid, list.grants).await;
    }

    match request.call(removal).await {
        Ok(()) => Ok(redirect_back(&request, Label("The role was revoked."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn confirm_removal(request: &PageRequest, jid: String, grants: Vec<GrantInfo>) -> PageResult {
    let mut successors = Vec::new();
    if grants.iter().any(|grant| grant.is_transferable) {
        successors = request.call(ListAdministrators {}).await?.administrators;
        successors.retain(|other| other.role == RoleName::Owner && other.jid != jid);
    }
    Ok(render_html(&RemovalPage {
        layout: request.layout(t("Administrators")).await,
        jid,
        grants,
        successors,
        is_from_account: request.form.is_set("from-account"),
    }))
}

/// Removes an administrator's second factor, for example after they lose their phone.
async fn remove_second_factor(request: PageRequest) -> PageResult {
    let jid = request.form.get("address");
    match request.call(RemoveSecondFactor { jid: jid.clone() }).await {
        Ok(()) => Ok(request.redirect_with_notice("/administrators", Label("The second factor was removed."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

/// Redirects to the page that the form came from: the account's page or the administrator list.
fn redirect_back(request: &PageRequest, notice: Label) -> Response {
    let target = if request.form.is_set("from-account") {
        path(&request.form.get("address"))
    } else {
        "/administrators".to_owned()
    };
    request.redirect_with_notice(&target, notice)
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let rows = request.call(ListAdministrators {}).await?.administrators;
    let hosts = request.call(ListDomains).await?;
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let mut jid_error = None;
    let mut error = None;
    match failure {
        Some(
            failure @ (OpsError::InvalidAccountJid(_) | OpsError::AccountNotFound(_) | OpsError::HostNotFound { .. }),
        ) => {
            jid_error = Some(translate_message(&failure));
        }
        failure => error = failure.map(|failure| translate_message(&failure)),
    }

    let page = Page {
        layout: request.layout(t("Administrators")).await,
        rows,
        roles: roles::choices(&hosts, roles::read(&request.form).as_ref()),
        jid: request.form.get("address"),
        jid_error,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
