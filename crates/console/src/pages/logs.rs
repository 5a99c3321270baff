//! `/logs`: a server's log and its log levels. The latest lines have live updates; older ones are on their own pages.

use std::time::Duration;

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    cluster::{FindNode, Node},
    server::{
        LEVEL_MINUTES_MAX, LOG_PAGE_MAX, LOG_TARGETS, LogFilter, LogLevel, LogLine, LogPage, ReadLog, SetLogLevel,
        SwitchedLevel,
    },
};

use super::server_state;
use crate::{
    error_page::{self, rendered},
    event_stream::{self, Source, SseUpdates},
    fields::{Fields, address},
    format,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/logs", ReadLog::NEEDS, page),
        Route::get("/logs/events", ReadLog::NEEDS, events),
        Route::post("/logs/level", SetLogLevel::NEEDS, switch),
    ]
}

#[derive(Template)]
#[template(path = "logs.html")]
struct Page {
    frame: Frame,
    server: Server,
    search: LogFilter,
    /// Whether the page shows the latest lines, which are updated.
    is_live: bool,
    levels: [LogLevel; 5],
    targets: &'static [&'static str],
    lines: Lines,
    levels_view: Levels,
    /// Maximum number of lines shown.
    shown: u32,
    remembers: u64,
    /// Size of the log file; `None` if there is none.
    file_bytes: Option<u64>,
    links: Links,
    minutes_max: u32,
    /// An error in the search fields.
    filter_error: Option<String>,
    /// Contents of the form for changing a level, and its error.
    part: String,
    minutes: String,
    error: Option<String>,
    /// Reason why the log is not available.
    unknown: Option<String>,
}

/// The server whose log is shown.
pub(super) struct Server {
    pub(super) id: u64,
    /// Name for links, as [`Node::link_name`].
    pub(super) link_name: String,
    /// All servers that can be selected.
    nodes: Vec<Node>,
}

/// Links to other views of the same search.
struct Links {
    events: String,
    latest: String,
    older: Option<String>,
    file: String,
    download: String,
}

/// Lines of the log, oldest first.
#[derive(Template)]
#[template(path = "log_lines.html")]
struct Lines {
    lines: Vec<LogLine>,
    /// Whether to show the date of each line, too.
    has_dates: bool,
    /// Number of lines skipped before these.
    missed: u64,
}

/// The log levels of a server.
#[derive(Template)]
#[template(path = "log_levels.html")]
struct Levels {
    /// Name of the server for links.
    node: String,
    configured: String,
    switched: Vec<LevelRow>,
    may_switch: bool,
    csrf: String,
}

struct LevelRow {
    info: SwitchedLevel,
    left: String,
}

/// Interval between two updates of a page.
const REFRESH_INTERVAL: Duration = Duration::from_millis(700);

async fn page(request: PageRequest) -> Answer {
    show(&request, None).await
}

/// Changes the log level of a part of a server for a limited time.
async fn switch(request: PageRequest) -> Answer {
    let form = &request.form;
    let server = Server::selected(&request, form).await?;
    let level = match form.raw("level") {
        "as-configured" => Ok(None),
        name => name.parse().map(Some),
    };
    let switched = match level {
        Ok(level) => {
            let minutes = form.raw("minutes").trim().parse().unwrap_or(0);
            let target = form.raw("target").trim();
            request
                .call(SetLogLevel {
                    node: server.id,
                    name: server.link_name.clone(),
                    target: target.to_owned(),
                    level,
                    minutes,
                })
                .await
        }
        Err(error) => Err(error),
    };
    match switched {
        Ok(()) => {
            let page = address("/logs", &[("node", &server.link_name)]);
            Ok(request.done(&page, Label("The log level was changed.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, wrong: Option<OpsError>) -> Answer {
    // After an error in the form, the server of the form is shown.
    let fields = match wrong {
        Some(_) => &request.form,
        None => &request.query,
    };
    let server = Server::selected(request, fields).await?;
    let (search, filter_error) = parse_search(&request.query);
    let (found, unknown) = match request
        .call(ReadLog {
            node: server.id,
            filter: search.clone(),
        })
        .await
    {
        Ok(page) => (page, None),
        Err(error @ OpsError::Denied { .. }) => return Err(error.into()),
        Err(error) => (LogPage::default(), Some(server.explain(&error))),
    };
    let status = match (&wrong, &filter_error) {
        (Some(error), _) => error_page::status(error),
        (None, Some(_)) => StatusCode::BAD_REQUEST,
        (None, None) => StatusCode::OK,
    };
    let is_live = search.before == 0 && !search.is_file;
    let page = Page {
        frame: request.frame(t("Logs")).await,
        levels_view: Levels::of(request, &server, &found),
        remembers: found.remembers,
        file_bytes: found.file_bytes,
        links: Links::of(&server, &request.query, &search, &found),
        lines: Lines::of(found, !is_live),
        is_live,
        levels: LogLevel::ALL,
        targets: &LOG_TARGETS,
        shown: LOG_PAGE_MAX,
        minutes_max: LEVEL_MINUTES_MAX,
        part: request.form.raw("target").to_owned(),
        minutes: match request.form.raw("minutes") {
            "" => "15".to_owned(),
            minutes => minutes.to_owned(),
        },
        server,
        search,
        filter_error,
        error: wrong.as_ref().map(translate_message),
        unknown,
    };
    Ok((status, rendered(&page)).into_response())
}

impl Server {
    /// The selected server, by default this one.
    pub(super) async fn selected(request: &PageRequest, fields: &Fields) -> Result<Self, OpsError> {
        let here = request.services().clustering.node().ok_or(OpsError::NoServer)?;
        let mut nodes = super::sessions::node_names(request).await;
        let node = match fields.raw("node") {
            "" => nodes.iter().find(|node| node.id == here).cloned(),
            text => Some(request.call(FindNode { node: text.to_owned() }).await?),
        };
        // Without the database, the log of this server can still be read.
        let (id, link_name) = node.map_or_else(|| (here, here.to_string()), |node| (node.id, node.link_name));
        // A standalone server has no links to others on the same database.
        nodes.retain(|node| node.id == id || node.id == here || node.voter.is_some());
        Ok(Self { id, link_name, nodes })
    }

    /// Message of an error, with the name of the server.
    pub(super) fn explain(&self, error: &OpsError) -> String {
        match self.nodes.iter().find(|node| node.id == self.id) {
            Some(node) => server_state::explain(node, error),
            None => translate_message(error),
        }
    }
}

impl Links {
    fn of(server: &Server, query: &Fields, search: &LogFilter, found: &LogPage) -> Self {
        let fields = ["level", "target", "text"].map(|name| (name, query.get(name)));
        let link = |path: &str, more: &[(&str, &str)]| {
            let mut all = vec![("node", server.link_name.as_str())];
            all.extend(fields.iter().map(|(name, value)| (*name, value.as_str())));
            all.extend(more);
            address(path, &all)
        };
        let source = if search.is_file { "yes" } else { "" };
        let older = found.older.map(|before| before.to_string());
        Self {
            events: link("/logs/events", &[]),
            latest: link("/logs", &[]),
            older: older.map(|before| link("/logs", &[("file", source), ("before", &before)])),
            file: link("/logs", &[("file", "yes")]),
            download: link(
                "/logs/download",
                &[("file", if found.file_bytes.is_some() { "yes" } else { "" })],
            ),
        }
    }
}

/// Parses the search fields, with an error for an unknown level.
pub(super) fn parse_search(query: &Fields) -> (LogFilter, Option<String>) {
    let (level, error) = match query.raw("level") {
        "" => (None, None),
        name => match name.parse() {
            Ok(level) => (Some(level), None),
            Err(error) => (None, Some(translate_message(&error))),
        },
    };
    let search = LogFilter {
        after: 0,
        level,
        target: query.get("target"),
        text: query.get("text"),
        limit: LOG_PAGE_MAX,
        before: query.raw("before").parse().unwrap_or(0),
        is_file: query.is_set("file"),
    };
    (search, error)
}

/// One browser's page as last sent.
struct Live {
    server: Server,
    search: LogFilter,
    state: String,
}

async fn events(request: PageRequest) -> Answer {
    let server = Server::selected(&request, &request.query).await?;
    let search = LogFilter {
        before: 0,
        is_file: false,
        ..parse_search(&request.query).0
    };
    let source = Live {
        server,
        search,
        state: String::new(),
    };
    Ok(event_stream::stream(request, source))
}

impl Source for Live {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let found = request.call(ReadLog {
            node: self.server.id,
            filter: self.search.clone(),
        });
        let Ok(found) = found.await else {
            return self.find_restarted(request).await;
        };
        updates.put("levels", &Levels::of(request, &self.server, &found), &mut self.state);
        // After a restart, a server numbers its lines from the beginning.
        self.search.after = found.last;
        let lines = Lines::of(found, false);
        if !lines.lines.is_empty() || lines.missed > 0 {
            updates.add("lines", &lines);
        }
    }
}

impl Live {
    /// Looks for the server after it has not answered. It may have another number now, or answer the next time.
    async fn find_restarted(&mut self, request: &PageRequest) {
        let found = request
            .call(FindNode {
                node: self.server.link_name.clone(),
            })
            .await;
        if let Ok(node) = found
            && node.id != self.server.id
        {
            self.server.id = node.id;
            self.search.after = 0;
        }
    }
}

impl Lines {
    fn of(page: LogPage, has_dates: bool) -> Self {
        Self {
            has_dates,
            lines: page.lines,
            missed: page.missed,
        }
    }
}

impl Levels {
    fn of(request: &PageRequest, server: &Server, page: &LogPage) -> Self {
        let switched = page.switched.iter().map(|info| LevelRow {
            left: format::minutes(info.left_secs),
            info: info.clone(),
        });
        Self {
            node: server.link_name.clone(),
            configured: page.configured.clone(),
            switched: switched.collect(),
            may_switch: request.may::<SetLogLevel>(),
            csrf: request.user.token.csrf(),
        }
    }
}
