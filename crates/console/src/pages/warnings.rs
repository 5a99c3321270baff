//! `/warnings/…`: warnings on the overview, which each administrator can dismiss.

use askama::Template;
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    server::{CheckAgain, DismissWarning, ReadWarnings, RestoreWarning, Warning},
};

use crate::{
    fields::segment,
    format,
    language::{Label, filters, translate_message},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::post("/warnings/dismiss", DismissWarning::NEEDS, dismiss),
        Route::post("/warnings/restore", RestoreWarning::NEEDS, restore),
        Route::post("/warnings/check", CheckAgain::NEEDS, check),
    ]
}

/// The list of warnings on the overview.
#[derive(Template)]
#[template(path = "warnings.html")]
pub(super) struct WarningsView {
    shown: Vec<Row>,
    dismissed: Vec<Row>,
    /// Time since the last checks. `None`: no checks yet.
    checked: Option<String>,
    is_checking: bool,
    csrf: String,
}

struct Row {
    id: String,
    severity: &'static str,
    subject: String,
    message: String,
    advice: Option<String>,
    /// Page of the server or the sender that the warning is about.
    link: Option<String>,
}

impl WarningsView {
    /// Lists the warnings. `None` if the user may not see the whole server, or the database does not answer.
    pub(super) async fn of(request: &PageRequest) -> Option<Self> {
        let list = request.call(ReadWarnings).await.ok()?;
        let now = Timestamp::now();
        let (dismissed, shown): (Vec<_>, Vec<_>) = list.warnings.iter().partition(|warning| warning.is_dismissed);
        Some(Self {
            shown: shown.into_iter().map(Row::of).collect(),
            dismissed: dismissed.into_iter().map(Row::of).collect(),
            checked: list.checked_at.map(|at| format::minutes(format::secs_between(at, now))),
            is_checking: list.is_checking,
            csrf: request.user.token.csrf(),
        })
    }
}

impl Row {
    fn of(warning: &Warning) -> Self {
        let finding = warning.describe(&|time| format::minute(&time));
        Self {
            id: warning.id.clone(),
            severity: finding.severity,
            subject: translate_message(finding.subject),
            message: translate_message(finding.message),
            advice: finding.advice.map(translate_message),
            link: match warning.server() {
                Some(name) => Some(format!("/cluster/nodes/{}", segment(name))),
                None => warning.is_about_sender().then(|| "/abuse".to_owned()),
            },
        }
    }
}

async fn dismiss(request: PageRequest) -> Answer {
    let dismissed = request
        .call(DismissWarning {
            warning: request.form.raw("warning").to_owned(),
        })
        .await;
    answer(
        &request,
        dismissed,
        Label("The warning is hidden from you until it changes."),
    )
}

async fn restore(request: PageRequest) -> Answer {
    let restored = request
        .call(RestoreWarning {
            warning: request.form.raw("warning").to_owned(),
        })
        .await;
    answer(&request, restored, Label("The warning is shown again."))
}

/// Starts the health checks again.
async fn check(request: PageRequest) -> Answer {
    let started = request.call(CheckAgain {}).await;
    let notice = Label("The checks have started. Their results appear here within seconds.");
    answer(&request, started, notice)
}

fn answer(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> Answer {
    result?;
    Ok(request.done("/", notice))
}
