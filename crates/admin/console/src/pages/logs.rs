//! `/logs`: the log viewer and log level controls, for one node or all of them. The latest lines update live; older
//! ones are paginated.

use std::time::Duration;

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    cluster::FindNode,
    server::{
        LOG_TARGETS, LevelOverride, LogFilter, LogLevel, LogPositions, MAX_LEVEL_MINUTES, MAX_LOG_PAGE, MergedLog,
        MissingLog, NodeLog, NodeLogLine, ReadLogs, SetLogLevel,
    },
};

use super::server_state;
use crate::{
    error_page::{self, render_html},
    event_stream::{self, Source, SseUpdates},
    fields::{Fields, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/logs", ReadLogs::PERMISSION, page),
        Route::get("/logs/events", ReadLogs::PERMISSION, events),
        Route::post("/logs/level", SetLogLevel::PERMISSION, set_level),
    ]
}

#[derive(Template)]
#[template(path = "logs.html")]
struct Page {
    layout: PageLayout,
    /// The nodes offered in the selector.
    nodes: Vec<NodeLog>,
    /// The selected node's `link_name` (its identifier in URLs), or empty for all nodes.
    selected: String,
    /// The `link_name` of the node that is preselected in the log level form.
    level_form_node: String,
    search: LogFilter,
    /// Whether the page is tailing the latest lines.
    is_live: bool,
    levels: [LogLevel; 5],
    targets: &'static [&'static str],
    lines: Lines,
    unreachable: UnreachableNodes,
    levels_view: Levels,
    /// Maximum number of lines shown.
    max_lines: u32,
    /// Number of lines that a node buffers in memory.
    buffer_capacity: u64,
    /// Combined size of the log files, or `None` if no node logs to a file.
    file_bytes: Option<u64>,
    links: Links,
    /// Maximum duration of a log level override.
    max_minutes: u32,
    filter_error: Option<String>,
    /// The module entered in the log level form.
    level_form_target: String,
    /// The duration entered in the log level form.
    minutes: String,
    error: Option<String>,
}

/// Links to other views of the same search.
struct Links {
    /// The event stream that delivers new lines.
    events: String,
    latest: String,
    older: Option<String>,
    /// The same search in the log files rather than the in-memory buffer.
    file: String,
    download: String,
}

/// Log lines, oldest first.
#[derive(Template)]
#[template(path = "log_lines.html")]
struct Lines {
    lines: Vec<NodeLogLine>,
    /// Whether timestamps include the date.
    has_dates: bool,
    /// Whether to label each line with its node, which is needed when there are several.
    has_multiple_nodes: bool,
    /// Number of lines skipped before these.
    missed: u64,
}

/// The nodes that did not respond.
#[derive(Template)]
#[template(path = "log_missing.html")]
struct UnreachableNodes {
    nodes: Vec<MissingLog>,
}

/// The nodes' configured and temporary log levels.
#[derive(Template)]
#[template(path = "log_levels.html")]
struct Levels {
    /// Each distinct configured filter, with the names of the nodes that use it.
    configured: Vec<(String, Vec<String>)>,
    /// Temporary overrides.
    overrides: Vec<LevelRow>,
    /// Whether there is more than one node.
    has_multiple_nodes: bool,
    /// Whether the user is allowed to change log levels.
    may_set_level: bool,
    csrf: String,
}

/// A temporary log level override on one node.
struct LevelRow {
    node_name: String,
    link_name: String,
    info: LevelOverride,
    /// Time remaining until the override expires.
    time_left: String,
}

const REFRESH_INTERVAL: Duration = Duration::from_millis(700);

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Temporarily overrides a module's log level on one node.
async fn set_level(request: PageRequest) -> PageResult {
    let form = &request.form;
    let node = match form.raw("node") {
        "" => request
            .services()
            .clustering
            .node()
            .ok_or(OpsError::NotRunning)?
            .to_string(),
        name => name.to_owned(),
    };
    let target_node = request.call(FindNode { node }).await?;

    let level = match form.raw("level") {
        "as-configured" => Ok(None),
        name => name.parse::<LogLevel>().map_err(OpsError::InvalidInput).map(Some),
    };
    let result = match level {
        Ok(level) => {
            let change = SetLogLevel {
                node: target_node.id,
                name: target_node.link_name.clone(),
                target: form.raw("target").trim().to_owned(),
                level,
                minutes: form.raw("minutes").trim().parse().unwrap_or(0),
            };
            request.call(change).await
        }
        Err(error) => Err(error),
    };

    match result {
        Ok(()) => {
            let page = with_query("/logs", &[("node", &target_node.link_name)]);
            Ok(request.redirect_with_notice(&page, Label("The log level was changed.")))
        }
        Err(error) => {
            show(
                &request,
                Some((
                    error_page::status(&error),
                    server_state::describe_error(&target_node, &error),
                )),
            )
            .await
        }
    }
}

async fn show(request: &PageRequest, failure: Option<(StatusCode, String)>) -> PageResult {
    let (mut search, filter_error) = parse_search(&request.query);
    // After a form error, show the node that the form targeted.
    if failure.is_some() {
        request.form.raw("node").clone_into(&mut search.node);
    }
    let log = request.call(search.clone()).await?;
    let status = match (&failure, &filter_error) {
        (Some((status, _)), _) => *status,
        (None, Some(_)) => StatusCode::BAD_REQUEST,
        (None, None) => StatusCode::OK,
    };

    let is_live = search.before.is_empty() && !search.filter.is_file;
    let requested = log
        .nodes
        .iter()
        .find(|node_log| node_log.page.is_some() && !search.node.is_empty());
    let local = log
        .nodes
        .iter()
        .find(|node_log| Some(node_log.node) == request.services().clustering.node());
    let link_name = |node_log: Option<&NodeLog>| node_log.map_or_default(|node_log| node_log.link_name.clone());
    let selected = link_name(requested);
    let level_form_node = link_name(requested.or(local));

    let page = Page {
        layout: request.layout(t("Logs")).await,
        levels_view: Levels::new(request, &log),
        buffer_capacity: log.responses().map(|(_, page)| page.buffer_capacity).max().unwrap_or(0),
        file_bytes: log
            .responses()
            .filter_map(|(_, page)| page.file_bytes)
            .reduce(u64::saturating_add),
        links: Links::new(&selected, &request.query, &search.filter, &log),
        unreachable: UnreachableNodes {
            nodes: log.failed_nodes(),
        },
        nodes: log.nodes.clone(),
        lines: Lines::new(log, !is_live),
        is_live,
        levels: LogLevel::ALL,
        targets: &LOG_TARGETS,
        max_lines: MAX_LOG_PAGE,
        max_minutes: MAX_LEVEL_MINUTES,
        level_form_target: request.form.raw("target").to_owned(),
        minutes: match request.form.raw("minutes") {
            "" => "15".to_owned(),
            minutes => minutes.to_owned(),
        },
        selected,
        level_form_node,
        search: search.filter,
        filter_error,
        error: failure.map(|(_, message)| message),
    };
    Ok((status, render_html(&page)).into_response())
}

impl Links {
    fn new(node: &str, query: &Fields, search: &LogFilter, log: &MergedLog) -> Self {
        let fields = ["level", "target", "text"].map(|name| (name, query.get(name)));
        let link = |path: &str, extra: &[(&str, &str)]| {
            let mut params = vec![("node", node)];
            params.extend(fields.iter().map(|(name, value)| (*name, value.as_str())));
            params.extend(extra);
            with_query(path, &params)
        };
        let file_param = if search.is_file { "yes" } else { "" };
        let all_have_files = log.responses().all(|(_, page)| page.file_bytes.is_some());
        let older = log.older.as_ref().map(ToString::to_string);
        Self {
            events: link("/logs/events", &[]),
            latest: link("/logs", &[]),
            older: older.map(|before| link("/logs", &[("file", file_param), ("before", &before)])),
            file: link("/logs", &[("file", "yes")]),
            download: link("/logs/download", &[("file", if all_have_files { "yes" } else { "" })]),
        }
    }
}

/// Parses the search filters. Also returns an error message if the level is unknown.
pub(super) fn parse_search(query: &Fields) -> (ReadLogs, Option<String>) {
    let (level, error) = match query.raw("level") {
        "" => (None, None),
        name => match name.parse::<LogLevel>().map_err(OpsError::InvalidInput) {
            Ok(level) => (Some(level), None),
            Err(error) => (None, Some(translate_message(&error))),
        },
    };
    let search = ReadLogs {
        node: query.raw("node").to_owned(),
        filter: LogFilter {
            level,
            target: query.get("target"),
            text: query.get("text"),
            limit: MAX_LOG_PAGE,
            is_file: query.is_set("file"),
            ..LogFilter::default()
        },
        after: LogPositions::default(),
        before: query.raw("before").parse().unwrap_or_default(),
    };
    (search, error)
}

/// Polls for new log lines and pushes them to one browser.
struct LogTail {
    /// The next query to run. Its `after` cursor advances with every poll.
    search: ReadLogs,
    last_levels_html: String,
    last_unreachable_html: String,
}

async fn events(request: PageRequest) -> PageResult {
    let mut search = parse_search(&request.query).0;
    (search.before, search.filter.is_file) = (LogPositions::default(), false);
    let source = LogTail {
        search,
        last_levels_html: String::new(),
        last_unreachable_html: String::new(),
    };
    Ok(event_stream::stream(request, source))
}

impl Source for LogTail {
    async fn changed(&mut self) -> bool {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        true
    }

    async fn update(&mut self, request: &PageRequest, updates: &mut SseUpdates) {
        let log = match request.call(self.search.clone()).await {
            Ok(log) => log,
            // The selected node has stopped. Keep polling, because it will reappear under the same name if it restarts.
            Err(error) => {
                let nodes = vec![MissingLog::new(&self.search.node, &error)];
                return updates.replace("missing", &UnreachableNodes { nodes }, &mut self.last_unreachable_html);
            }
        };

        updates.replace("levels", &Levels::new(request, &log), &mut self.last_levels_html);
        updates.replace(
            "missing",
            &UnreachableNodes {
                nodes: log.failed_nodes(),
            },
            &mut self.last_unreachable_html,
        );
        self.search.after = log.last.clone();
        let lines = Lines::new(log, false);
        if !lines.lines.is_empty() || lines.missed > 0 {
            updates.append("lines", &lines);
        }
    }
}

impl Lines {
    fn new(log: MergedLog, has_dates: bool) -> Self {
        Self {
            has_dates,
            has_multiple_nodes: log.nodes.len() > 1,
            missed: log.responses().map(|(_, page)| page.missed).sum(),
            lines: log.lines,
        }
    }
}

impl Levels {
    fn new(request: &PageRequest, log: &MergedLog) -> Self {
        let mut configured = Vec::<(String, Vec<String>)>::new();
        let mut overrides = Vec::new();
        for (node, page) in log.responses() {
            match configured.iter_mut().find(|(filter, _)| *filter == page.configured) {
                Some((_, names)) => names.push(node.name.clone()),
                None => configured.push((page.configured.clone(), vec![node.name.clone()])),
            }
            overrides.extend(page.overrides.iter().map(|info| LevelRow {
                node_name: node.name.clone(),
                link_name: node.link_name.clone(),
                time_left: format::minutes(info.left_secs),
                info: info.clone(),
            }));
        }
        Self {
            configured,
            overrides,
            has_multiple_nodes: log.nodes.len() > 1,
            may_set_level: request.can_call::<SetLogLevel>(),
            csrf: request.user.token.csrf(),
        }
    }
}
