//! `/certificates/acme`: the ACME settings and the status of each host's certificate order.

use askama::Template;
use certificates::{
    AcmeHostStatus, AcmeOverview, AcmeState, ChangeAcme, FetchCaRequirements, LETS_ENCRYPT, LETS_ENCRYPT_STAGING,
    OrderCertificate, ShowAcme,
};
use ops::{Operation as _, OpsError, accounts::Password};

use super::certificates::css_class;
use crate::{
    error_page::render_with_status,
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/certificates/acme", ShowAcme::PERMISSION, page),
        Route::post("/certificates/acme/on", ChangeAcme::PERMISSION, enable),
        Route::post("/certificates/acme/off", ChangeAcme::PERMISSION, disable),
        Route::post("/certificates/host/{host}/order", OrderCertificate::PERMISSION, order),
    ]
}

#[derive(Template)]
#[template(path = "acme.html")]
struct Page {
    layout: PageLayout,
    status: AcmeOverview,
    rows: Vec<Row>,
    fields: Vec<Field>,
    /// URL of the CA's terms of service, if they have yet to be accepted.
    terms: Option<String>,
    terms_error: Option<String>,
    error: Option<String>,
    /// Let's Encrypt's production directory URL.
    production_url: &'static str,
    /// Let's Encrypt's staging directory URL.
    staging_url: &'static str,
}

/// The status of one host's certificate order.
struct Row {
    host: String,
    /// CSS class that indicates the severity.
    class: &'static str,
    /// Translated description of the status.
    text: String,
    can_order: bool,
}

/// An input field in the settings form.
struct Field {
    name: &'static str,
    label: Label,
    hint: Label,
    /// The HTML input type.
    kind: &'static str,
    value: String,
    error: Option<String>,
}

const PATH: &str = "/certificates/acme";

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Enables ACME, or shows the CA's terms of service if they must be accepted first.
async fn enable(request: PageRequest) -> PageResult {
    let form = &request.form;
    let hosts = form.raw("hosts").split([',', ' ', '\r', '\n', '\t']);
    let params = ChangeAcme {
        enabled: true,
        directory_url: Some(form.get("directory")),
        contact: Some(form.get("contact")),
        wanted_hosts: Some(hosts.filter(|host| !host.is_empty()).map(str::to_owned).collect()),
        eab_key_id: Some(form.get("eab_key_id")),
        eab_secret: Some(form.get("eab_secret"))
            .filter(|secret| !secret.is_empty())
            .map(Password::new),
        agreed_terms: form.is_set("agreed").then(|| form.get("terms")),
    };
    match request.call(params).await {
        Ok(_) => Ok(request.redirect_with_notice(
            PATH,
            Label("Certificates are now ordered automatically. Their status is shown below."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn disable(request: PageRequest) -> PageResult {
    match request.call(ChangeAcme::default()).await {
        Ok(_) => Ok(request.redirect_with_notice(
            PATH,
            Label("Certificates are no longer ordered automatically. Existing certificates are kept."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn order(request: PageRequest) -> PageResult {
    match request
        .call(OrderCertificate {
            host: request.param("host").to_owned(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice(
            PATH,
            Label("The certificate is being ordered. Reload this page to see the progress."),
        )),
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let status = request.call(ShowAcme {}).await?;
    let field_error = |field: &str| match &failure {
        Some(OpsError::Certificate(rejection)) if rejection.field == field => {
            Some(translate_message(&rejection.reason))
        }
        _ => None,
    };
    let mut fields = fields(request, &status, field_error);
    let terms_error = field_error("agreed");

    let mut terms = None;
    if terms_error.is_some() {
        let secret = fields.iter_mut().find(|field| field.kind == "password");
        if let Some(secret) = secret
            && !request.form.raw("eab_secret").is_empty()
        {
            secret.error = Some(t("re-enter this value; secrets are never sent back to the browser").to_owned());
        }
        // Refetch the terms in case the CA has changed them.
        let requirements = request
            .call(FetchCaRequirements {
                directory: request.form.get("directory"),
            })
            .await;
        terms = requirements.ok().map(|requirements| requirements.terms);
    }

    let has_field_error = terms_error.is_some() || fields.iter().any(|field| field.error.is_some());
    let page = Page {
        layout: request.layout(t("Automatic certificates (ACME)")).await,
        rows: rows(&status),
        fields,
        // Do not report missing consent until the user has seen the terms.
        terms_error: if request.form.raw_opt("terms").is_some() {
            terms_error
        } else {
            None
        },
        terms,
        error: if has_field_error {
            None
        } else {
            failure.as_ref().map(translate_message)
        },
        status,
        production_url: LETS_ENCRYPT,
        staging_url: LETS_ENCRYPT_STAGING,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

fn rows(status: &AcmeOverview) -> Vec<Row> {
    let row = |host: &AcmeHostStatus| {
        let (severity, text) = host.describe(&|at| format::time(&at));
        Row {
            host: host.host.clone(),
            class: match host.state {
                AcmeState::Off | AcmeState::Configured => "",
                _ => css_class(severity),
            },
            text: translate_message(text),
            can_order: matches!(host.state, AcmeState::Waiting | AcmeState::Failed | AcmeState::Valid),
        }
    };
    status.hosts.iter().map(row).collect()
}

fn fields(request: &PageRequest, status: &AcmeOverview, error: impl Fn(&str) -> Option<String>) -> Vec<Field> {
    let is_submitted = request.form.raw_opt("directory").is_some();
    let field = |name: &'static str, label: Label, hint: Label, kind: &'static str, stored: &str| Field {
        name,
        label,
        hint,
        kind,
        value: match (is_submitted, kind) {
            (_, "password") => String::new(),
            (true, _) => request.form.raw(name).trim().to_owned(),
            (false, _) => stored.to_owned(),
        },
        error: error(name),
    };
    vec![
        field(
            "directory",
            Label("ACME directory URL"),
            Label("See your CA’s documentation."),
            "url",
            &status.directory_url,
        ),
        field(
            "contact",
            Label("Contact"),
            Label("Optional. The CA reports problems to this email address."),
            "email",
            &status.contact,
        ),
        field(
            "hosts",
            Label("Hosts"),
            Label("Separate with commas. Leave empty for all hosts."),
            "text",
            &status.wanted_hosts.join(", "),
        ),
        field(
            "eab_key_id",
            Label("Key ID for external account binding (EAB)"),
            Label("Only required if your CA gave you a key ID."),
            "text",
            &status.eab_key_id,
        ),
        field(
            "eab_secret",
            Label("Key for external account binding (EAB)"),
            Label(
                "In base64, as provided by the CA. Leave empty to keep the current key. The key is stored \
                 encrypted and never shown.",
            ),
            "password",
            "",
        ),
    ]
}

/// Returns whether a URL is HTTP(S) and therefore safe to link to. The CA supplies the terms URL, so it could use any
/// scheme.
fn is_http_url(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("http://")
}
