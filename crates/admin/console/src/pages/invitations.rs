//! `/invitations`: account invitations and password reset links.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    invitations::{
        CreateInvitation, CreatePasswordLink, CreatedInvitation, Invitation, InvitationFor, InvitationPage,
        ListInvitations, PASSWORD_LINK_DAYS, RevokeInvitation,
    },
};

use crate::{
    error_page::{self, render_html},
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    qr_code::{self, QrImage},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/invitations", ListInvitations::PERMISSION, page),
        Route::post("/invitations", CreateInvitation::PERMISSION, create),
        Route::post("/invitations/revoke", RevokeInvitation::PERMISSION, revoke),
        Route::post(
            "/accounts/{address}/password-link",
            CreatePasswordLink::PERMISSION,
            create_password_link,
        )
        .with_reauth(),
    ]
}

#[derive(Template)]
#[template(path = "invitations.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    rows: Vec<Row>,
    /// The invitation link that was just created, if any.
    new_link: Option<NewLink>,
    form: InvitationForm,
    paging: Paging,
    /// Whether the web client is available.
    has_web_client: bool,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "password_link.html")]
struct PasswordLinkPage {
    layout: PageLayout,
    jid: String,
    /// The reset link that was just created.
    new_link: Option<NewLink>,
}

struct Row {
    info: Invitation,
    purpose: String,
}

/// A newly created link and its QR code, which are shown only once.
pub(super) struct NewLink {
    pub(super) links: CreatedInvitation,
    pub(super) qr_image: Option<QrImage>,
}

/// Submitted or default values for the invitation form.
struct InvitationForm {
    name: String,
    full_name: String,
    email: String,
    contact: String,
    groups: String,
    uses: String,
    days: String,
}

/// The result of a form submission.
enum Outcome {
    NotSubmitted,
    Created(CreatedInvitation),
    Failed(OpsError),
}

const PAGE_SIZE: u32 = 50;

async fn page(request: PageRequest) -> PageResult {
    show(&request, Outcome::NotSubmitted).await
}

/// Creates an invitation. Renders the page instead of redirecting, because the link is not stored and cannot be shown
/// later.
async fn create(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let form = &request.form;
    let groups = form.raw("groups").lines().map(str::trim);
    let invitation = CreateInvitation {
        host,
        name: form.get("name"),
        full_name: form.get("full_name"),
        email: form.get("email"),
        contact: form.get("contact"),
        groups: groups.filter(|group| !group.is_empty()).map(str::to_owned).collect(),
        // Map unparsable input to 0, which the operation rejects with a message that states the valid range.
        uses: Some(form.get("uses").parse().unwrap_or(0)),
        days: Some(form.get("days").parse().unwrap_or(0)),
    };
    match request.call(invitation).await {
        Ok(links) => show(&request, Outcome::Created(links)).await,
        Err(error) => show(&request, Outcome::Failed(error)).await,
    }
}

async fn revoke(request: PageRequest) -> PageResult {
    let revoked = match request.form.raw("id").parse::<i64>() {
        Ok(id) => request.call(RevokeInvitation { id: id.to_string() }).await,
        Err(_) => Err(OpsError::InvitationNotFound),
    };
    match revoked {
        Ok(()) => {
            let host = request.form.get("host");
            let path = with_query("/invitations", &[("host", &host)]);
            Ok(request.redirect_with_notice(&path, Label("The invitation was revoked.")))
        }
        Err(error) => show(&request, Outcome::Failed(error)).await,
    }
}

/// Creates a password reset link for an account.
async fn create_password_link(request: PageRequest) -> PageResult {
    let jid = request.param("address");
    let links = request
        .call(CreatePasswordLink {
            jid: jid.to_owned(),
            days: Some(PASSWORD_LINK_DAYS),
        })
        .await?;
    Ok(render_html(&PasswordLinkPage {
        layout: request.layout(t("Password reset link")).await,
        jid: jid.to_owned(),
        new_link: Some(links.into()),
    }))
}

async fn show(request: &PageRequest, outcome: Outcome) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let InvitationPage {
        invitations: rows,
        next,
    } = request
        .call(ListInvitations {
            host: Some(host.clone()),
            page: request.page("before", PAGE_SIZE),
        })
        .await?;

    let mut new_link = None;
    let mut error = None;
    let mut form = InvitationForm::from_request(request);
    let mut status = StatusCode::OK;
    match outcome {
        Outcome::NotSubmitted => {}
        Outcome::Created(links) => {
            new_link = Some(links.into());
            form.name.clear();
            form.full_name.clear();
            form.email.clear();
        }
        Outcome::Failed(failure) => {
            status = error_page::status(&failure);
            error = Some(translate_message(&failure));
        }
    }

    let page = Page {
        layout: request.layout(t("Invitations")).await,
        hosts,
        rows: rows.into_iter().map(Row::from).collect(),
        new_link,
        form,
        paging: request.paging("before", PAGE_SIZE, next, |before| {
            with_query("/invitations", &[("host", &host), ("before", before)])
        }),
        has_web_client: request.services().web_client.find_package().await.is_some(),
        error,
        host,
    };
    Ok((status, render_html(&page)).into_response())
}

impl InvitationForm {
    fn from_request(request: &PageRequest) -> Self {
        let value_or = |name: &str, default: &str| {
            let is_submitted = request.form.raw_opt(name).is_some();
            if is_submitted {
                request.form.get(name)
            } else {
                default.to_owned()
            }
        };
        Self {
            name: value_or("name", ""),
            full_name: value_or("full_name", ""),
            email: value_or("email", ""),
            contact: value_or("contact", ""),
            groups: request.form.raw("groups").to_owned(),
            uses: value_or("uses", "1"),
            days: value_or("days", "7"),
        }
    }
}

impl From<CreatedInvitation> for NewLink {
    fn from(links: CreatedInvitation) -> Self {
        Self {
            qr_image: qr_code::encode(&links.page),
            links,
        }
    }
}

impl From<Invitation> for Row {
    fn from(info: Invitation) -> Self {
        let account = info.account.as_deref().unwrap_or_default();
        let purpose = match (info.purpose, &info.name) {
            (InvitationFor::Account, Some(name)) => t1("the new account {0}", format!("{name}@{}", info.host)),
            (InvitationFor::Account, None) => t("a new account").to_owned(),
            (InvitationFor::Contact, _) => t1("a new contact of {0}", account),
            (InvitationFor::Password, _) => t1("a new password for {0}", account),
        };
        Self { purpose, info }
    }
}
