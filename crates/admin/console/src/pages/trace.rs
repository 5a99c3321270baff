//! `/trace`: delivery traces, which show step by step what happened to the messages between two JIDs. Message bodies
//! are never shown.

use askama::Template;
use i18n::text;
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    certificates::Severity,
    sessions::{MessageTrace, MessageTraces, TraceMessages, TraceOutcome},
};

use crate::{
    error_page::render_with_status,
    fields::Fields,
    format,
    frame::PageLayout,
    language::{filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/trace", TraceMessages::PERMISSION, page),
        Route::post("/trace/search", TraceMessages::PERMISSION, search),
    ]
}

#[derive(Template)]
#[template(path = "trace.html")]
struct Page {
    layout: PageLayout,
    /// The sender's JID. Like `to`, `day` and `time`, it is the current value of the search form.
    from: String,
    to: String,
    day: String,
    time: String,
    now: Timestamp,
    report: Option<MessageTraces>,
    error: Option<String>,
}

/// Returns the page's URL with the recipient prefilled.
pub(crate) fn path(to: &str) -> String {
    crate::fields::with_query("/trace", &[("to", to)])
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, &request.query, None).await
}

/// Looks up delivery traces. The search is recorded in the audit log.
async fn search(request: PageRequest) -> PageResult {
    let result = match read_search(&request.form) {
        Ok(search) => request.call(search).await,
        Err(error) => Err(error),
    };
    show(&request, &request.form, Some(result)).await
}

fn read_search(form: &Fields) -> Result<TraceMessages, OpsError> {
    let day = form.get("day");
    let time = form.get("time");
    // The form is prefilled with today's date. If the user left it as is and entered no time, they did not ask for a
    // particular moment.
    let at = if time.is_empty() && (day.is_empty() || day == format::day(&Timestamp::now())) {
        None
    } else {
        let at = format::parse_time(&format!("{day}T{time}"));
        Some(at.ok_or_else(|| OpsError::InvalidInput(text!("enter a date and a time, such as 2026-11-28 and 14:30")))?)
    };
    Ok(TraceMessages {
        from: form.get("from"),
        to: form.get("to"),
        at,
    })
}

async fn show(request: &PageRequest, fields: &Fields, result: Option<Result<MessageTraces, OpsError>>) -> PageResult {
    let (report, failure) = result
        .transpose()
        .map_or_else(|error| (None, Some(error)), |traces| (traces, None));
    let now = Timestamp::now();
    let page = Page {
        layout: request.layout(t("Delivery trace")).await,
        from: fields.get("from"),
        to: fields.get("to"),
        day: Some(fields.get("day"))
            .filter(|day| !day.is_empty())
            .unwrap_or_else(|| format::day(&now)),
        time: fields.get("time"),
        now,
        report,
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

fn has_failed_push(message: &MessageTrace) -> bool {
    message.steps.iter().any(|step| step.step == "push-failed")
}

/// Returns the CSS class for an outcome's status dot.
fn severity_class(outcome: &TraceOutcome) -> &'static str {
    match outcome.severity() {
        Severity::Good => "good",
        Severity::Warn => "warn",
        Severity::Bad => "bad",
    }
}
