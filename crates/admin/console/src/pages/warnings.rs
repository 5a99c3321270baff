//! `/warnings/…`: health warnings on the overview page, which each administrator can dismiss individually.

use askama::Template;
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    server::{DismissWarning, ENCRYPTION_KEY_TOPIC, ReadWarnings, RerunChecks, RestoreWarning, Warning},
};

use crate::{
    fields::encode_segment,
    format,
    language::{Label, filters, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post("/warnings/dismiss", DismissWarning::PERMISSION, dismiss),
        Route::post("/warnings/restore", RestoreWarning::PERMISSION, restore),
        Route::post("/warnings/check", RerunChecks::PERMISSION, check),
    ]
}

/// The warnings section of the overview page.
#[derive(Template)]
#[template(path = "warnings.html")]
pub(super) struct WarningsView {
    /// The warnings that this administrator has not dismissed.
    active: Vec<Row>,
    dismissed: Vec<Row>,
    /// When the checks last ran, or `None` if they have not yet.
    checked_at: Option<Timestamp>,
    is_checking: bool,
    /// Number of nodes that are not ready because of an encryption key problem.
    pub(super) nodes_without_key: usize,
    csrf: String,
}

struct Row {
    id: String,
    severity: &'static str,
    subject: String,
    message: String,
    advice: Option<String>,
    /// URL and label of the button that helps resolve the warning.
    remedy: (String, Label),
}

const AUTH_BACKEND_TOPIC: &str = "authentication backend";

/// Maps each warning topic to the page that helps resolve it, and to the button's label.
const REMEDIES: &[(&str, &str, Label)] = &[
    ("abuse", "/abuse", Label("View senders")),
    ("backup", "/backups", Label("Go to backups")),
    ("certificate", "/certificates", Label("Get a certificate")),
    ("clock", "/jobs", Label("Check the clock")),
    ("cluster", "/cluster", Label("Go to clustering")),
    ("connections", "/settings/connections", Label("Adjust limits")),
    ("database", "/database", Label("Go to the database")),
    ("dns", "/manual/domain.html", Label("View DNS records")),
    (
        ENCRYPTION_KEY_TOPIC.0,
        "/manual/configuration.html",
        Label("Read the manual"),
    ),
    ("failover", "/manual/failover.html", Label("Read about failover")),
    ("integration", "/integrations", Label("Go to integrations")),
    ("logins", "/lockouts", Label("View blocked logins")),
    ("self-test", "/self-test", Label("View results")),
    (AUTH_BACKEND_TOPIC, "/sources", Label("Go to authentication backends")),
];

impl WarningsView {
    /// Loads the warnings. Returns `None` if the user lacks server-wide read access or the database is unavailable.
    pub(super) async fn load(request: &PageRequest) -> Option<Self> {
        let list = request.call(ReadWarnings).await.ok()?;
        let (dismissed, active): (Vec<_>, Vec<_>) = list.warnings.iter().partition(|warning| warning.is_dismissed);
        let key_warnings = list
            .warnings
            .iter()
            .filter(|warning| warning.topic() == ENCRYPTION_KEY_TOPIC.0);
        Some(Self {
            nodes_without_key: key_warnings.map(|warning| warning.nodes.len()).sum(),
            active: active.into_iter().map(Row::new).collect(),
            dismissed: dismissed.into_iter().map(Row::new).collect(),
            checked_at: list.checked_at,
            is_checking: list.is_checking,
            csrf: request.user.token.csrf(),
        })
    }
}

impl Row {
    fn new(warning: &Warning) -> Self {
        let finding = warning.describe(&|time| format::minute(&time));
        Self {
            id: warning.id.clone(),
            severity: finding.severity,
            subject: translate_message(finding.subject),
            message: translate_message(finding.message),
            advice: finding.advice.map(translate_message),
            remedy: remedy(warning),
        }
    }
}

fn remedy(warning: &Warning) -> (String, Label) {
    let topic = warning.topic();
    match (
        warning.node_link_name(),
        REMEDIES.iter().find(|(key, ..)| *key == topic),
    ) {
        (Some(name), _) => (format!("/cluster/nodes/{}", encode_segment(name)), Label("View node")),
        (None, Some((_, path, label))) => ((*path).to_owned(), *label),
        (None, None) => ("/manual/troubleshooting.html".to_owned(), Label("Read the manual")),
    }
}

async fn dismiss(request: PageRequest) -> PageResult {
    let dismissed = request
        .call(DismissWarning {
            warning: request.form.raw("warning").to_owned(),
        })
        .await;
    redirect_to_overview(
        &request,
        dismissed,
        Label("The warning is hidden from you until it changes."),
    )
}

async fn restore(request: PageRequest) -> PageResult {
    let restored = request
        .call(RestoreWarning {
            warning: request.form.raw("warning").to_owned(),
        })
        .await;
    redirect_to_overview(&request, restored, Label("The warning was restored."))
}

/// Reruns the health checks.
async fn check(request: PageRequest) -> PageResult {
    let started = request.call(RerunChecks {}).await;
    let notice = Label("The checks have started. Results will appear here within seconds.");
    redirect_to_overview(&request, started, notice)
}

fn redirect_to_overview(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    result?;
    Ok(request.redirect_with_notice("/", notice))
}
