//! `/sessions/one`: a live view of one session.
//!
//! Administrators with the owner role can also start the stanza inspector here, which captures the session's traffic
//! for a limited time.

use std::time::Duration;

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use jiff::Timestamp;
use ops::{
    Operation as _, OpsError,
    sessions::{
        AckMode, EndInspection, InspectSession, InspectedStanza, InspectionState, MAX_INSPECTION_MINUTES,
        ReadInspection, Session, SessionInfo, ShowSession,
    },
};

use crate::{
    error_page::{self, render_html},
    event_stream::{self, Source, SseUpdates},
    fields::with_query,
    format,
    frame::PageLayout,
    language::{filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/sessions/one", ShowSession::PERMISSION, page),
        Route::get("/sessions/one/events", ShowSession::PERMISSION, events),
        Route::post("/sessions/one/inspect", InspectSession::PERMISSION, inspect),
    ]
}

#[derive(Template)]
#[template(path = "session.html")]
struct Page {
    layout: PageLayout,
    jid: String,
    /// URL path of the account's page.
    account_path: String,
    /// URL of the event stream that keeps the page up to date.
    events_url: String,
    view: View,
    /// `None` if the user may not use the inspector.
    inspection: Option<InspectionView>,
    error: Option<String>,
}

/// The live-updated part of the page.
#[derive(Template)]
#[template(path = "session_live.html")]
struct View {
    session: SessionInfo,
    node: String,
    /// Describes the session's stream management state.
    acks: &'static str,
    /// Time since the client's last activity.
    idle: String,
    /// The error to show if the session is no longer available.
    unavailable_reason: Option<String>,
}

/// The stanza inspector's status and controls.
#[derive(Template)]
#[template(path = "inspection.html")]
struct InspectionView {
    jid: String,
    csrf: String,
    /// Formatted time remaining, or `None` if the inspector is not running.
    time_left: Option<String>,
    /// Whether the captured stanzas include message bodies.
    shows_text: bool,
    max_minutes: u32,
}

/// Captured stanzas.
#[derive(Template)]
#[template(path = "stanzas.html")]
struct Stanzas<'a> {
    stanzas: &'a [InspectedStanza],
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the URL of a session's page.
pub(crate) fn path(jid: &str) -> String {
    with_query("/sessions/one", &[("jid", jid)])
}

async fn page(request: PageRequest) -> PageResult {
    let jid = request.query.raw("jid").to_owned();
    show(&request, &jid, None).await
}

/// Starts or stops the stanza inspector.
async fn inspect(request: PageRequest) -> PageResult {
    let jid = request.form.raw("jid");
    let result = match request.form.raw("to") {
        "begin" => {
            let minutes = request.form.raw("minutes").parse().unwrap_or(0);
            let shows_text = request.form.is_set("text");
            request
                .call(InspectSession {
                    jid: jid.to_owned(),
                    minutes,
                    shows_text,
                })
                .await
        }
        "end" => request.call(EndInspection { jid: jid.to_owned() }).await,
        _ => {
            let message = t("Invalid inspector action. No changes were made.");
            return Err(Rejection::new(StatusCode::BAD_REQUEST, message));
        }
    };
    match result {
        Ok(()) => Ok(Redirect::to(&path(jid)).into_response()),
        Err(error) => show(&request, jid, Some(error)).await,
    }
}

async fn show(request: &PageRequest, jid: &str, failure: Option<OpsError>) -> PageResult {
    let (session, inspection, nodes) = tokio::join!(
        request.call(ShowSession { jid: jid.to_owned() }),
        read_inspection(request, jid, 0),
        super::sessions::list_nodes(request),
    );
    let view = View::new(session?, |node| super::sessions::node_display_name(&nodes, node));
    let status = failure.as_ref().map_or(StatusCode::OK, error_page::status);
    let page = Page {
        layout: request.layout(t("Session")).await,
        account_path: super::account::path(jid.split('/').next().unwrap_or_default()),
        events_url: with_query("/sessions/one/events", &[("jid", jid)]),
        inspection: inspection.map(|capture| InspectionView::new(request, jid, &capture)),
        jid: jid.to_owned(),
        view,
        error: failure.as_ref().map(translate_message),
    };
    Ok((status, render_html(&page)).into_response())
}

/// Fetches the stanzas captured after sequence number `after`. Returns `None` if the user may not use the inspector.
async fn read_inspection(request: &PageRequest, jid: &str, after: u64) -> Option<InspectionState> {
    if !request.can_call::<ReadInspection>() {
        return None;
    }
    let capture = request
        .call(ReadInspection {
            jid: jid.to_owned(),
            after,
        })
        .await;
    Some(capture.unwrap_or_default())
}

/// Polls a session and pushes changes to one browser. The HTML most recently sent for each part of the page is kept to
/// avoid resending unchanged parts.
struct SessionPoller {
    jid: String,
    /// Sequence number of the last stanza sent to the browser.
    last_seq: u64,
    last_view_html: String,
    last_inspection_html: String,
    /// Set when the session has ended or access is denied, which closes the stream.
    is_finished: bool,
}

async fn events(request: PageRequest) -> PageResult {
    let jid = request.query.raw("jid").to_owned();
    request.call(ShowSession { jid: jid.clone() }).await?;
    let source = SessionPoller {
        jid,
        last_seq: 0,
        last_view_html: String::new(),
        last_inspection_html: String::new(),
        is_finished: false,
    };
    Ok(event_stream::stream(request, source))
}

impl Source for SessionPoller {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        !self.is_finished
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let (lookup, capture) = tokio::join!(
            request.call(ShowSession { jid: self.jid.clone() }),
            read_inspection(request, &self.jid, self.last_seq),
        );
        match lookup {
            Ok(session) => {
                let nodes = super::sessions::list_nodes(request).await;
                let view = View::new(session, |node| super::sessions::node_display_name(&nodes, node));
                updates.replace("session", &view, &mut self.last_view_html);
            }
            Err(error) => {
                self.is_finished = matches!(error, OpsError::SessionNotFound(_) | OpsError::PermissionDenied { .. });
                updates.replace(
                    "session",
                    &View::unavailable(&self.jid, translate_message(&error)),
                    &mut self.last_view_html,
                );
            }
        }

        let Some(capture) = capture else { return };
        let view = InspectionView::new(request, &self.jid, &capture);
        updates.replace("inspection", &view, &mut self.last_inspection_html);
        match capture.stanzas.last() {
            Some(last) => {
                self.last_seq = last.number;
                let stanzas = &capture.stanzas;
                updates.append("stanzas", &Stanzas { stanzas });
            }
            // The inspector has stopped. Reset the cursor, because sequence numbers start over if it is started again.
            None if capture.remaining_secs.is_none() => self.last_seq = 0,
            None => {}
        }
    }
}

impl View {
    fn new(entry: Session, node_name: impl Fn(u64) -> String) -> Self {
        let session = entry.info;
        Self {
            node: node_name(entry.node),
            acks: match session.acks {
                AckMode::Off => t("disabled: stanzas may be lost"),
                AckMode::On => t("enabled: stanzas are acknowledged"),
                AckMode::Resumable => t("enabled: stanzas are acknowledged, and the client can resume the session"),
            },
            idle: format::span(format::secs_between(session.last_activity_at, Timestamp::now())),
            session,
            unavailable_reason: None,
        }
    }

    fn unavailable(jid: &str, reason: String) -> Self {
        let session = SessionInfo {
            jid: jid.to_owned(),
            ..SessionInfo::default()
        };
        let mut view = Self::new(Session { node: 0, info: session }, |_| String::new());
        view.unavailable_reason = Some(reason);
        view
    }
}

impl InspectionView {
    fn new(request: &PageRequest, jid: &str, capture: &InspectionState) -> Self {
        Self {
            jid: jid.to_owned(),
            csrf: request.user.token.csrf(),
            time_left: capture.remaining_secs.map(|secs| match secs / 60 {
                0 => t("less than a minute").to_owned(),
                minutes => t1("{0} minutes", minutes + 1),
            }),
            shows_text: capture.shows_text,
            max_minutes: MAX_INSPECTION_MINUTES,
        }
    }
}
