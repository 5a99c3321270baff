//! `/logs/download`: exports logs as a text file, using the same filters as the log viewer.

use std::time::{Duration, Instant};

use axum::{
    http::{
        StatusCode,
        header::{CONTENT_DISPOSITION, CONTENT_TYPE},
    },
    response::IntoResponse,
};
use jiff::Timestamp;
use ops::{
    Operation as _,
    server::{LogLine, NodeLogLine, ReadLogs},
};

use super::logs::parse_search;
use crate::{
    format,
    language::{t, t1, translate_message},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/logs/download", ReadLogs::PERMISSION, download)]
}

/// Once the file reaches this size, older lines are omitted.
const MAX_FILE_BYTES: usize = 8 * 1024 * 1024;
/// Time budget for reading logs. Must be shorter than the request timeout.
const READ_TIME_BUDGET: Duration = Duration::from_secs(10);

async fn download(request: PageRequest) -> PageResult {
    let (search, filter_error) = parse_search(&request.query);
    if let Some(message) = filter_error {
        return Err(Rejection::new(StatusCode::BAD_REQUEST, &message));
    }
    let content_disposition = disposition(if search.node.is_empty() { "all" } else { &search.node });
    let headers = [
        (CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (CONTENT_DISPOSITION, content_disposition),
    ];
    Ok((headers, read(&request, search).await?).into_response())
}

/// Reads the logs page by page, newest first, and returns the lines in chronological order.
///
/// If the result is incomplete, for example because a node did not respond, it starts with warnings that say so.
async fn read(request: &PageRequest, mut search: ReadLogs) -> Result<String, Rejection> {
    let started_at = Instant::now();
    let mut pages = Vec::new();
    let mut bytes = 0;
    let mut warnings: Vec<String> = Vec::new();
    loop {
        let log = request.call(search.clone()).await?;
        for warning in log.failed_nodes().iter().map(translate_message) {
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        if pages.is_empty() && !warnings.is_empty() && log.responses().next().is_none() {
            return Err(Rejection::new(StatusCode::UNPROCESSABLE_ENTITY, &warnings.join("; ")));
        }

        let text: String = log.lines.iter().map(format_line).collect();
        bytes += text.len();
        pages.push(text);
        let Some(before) = log.older else { break };
        search.before = before;
        if bytes >= MAX_FILE_BYTES {
            let size = format::bytes(&(bytes as u64));
            pages.push(t1("Older lines were omitted because this file reached {0}.", size) + "\n");
            break;
        }
        if started_at.elapsed() >= READ_TIME_BUDGET {
            pages.push(format!(
                "{}\n",
                t("Older lines were omitted because reading the logs took too long.")
            ));
            break;
        }
    }

    pages.extend(warnings.into_iter().map(|warning| warning + "\n"));
    pages.reverse();
    Ok(pages.concat())
}

/// Formats a line the way the server writes it to its own log, with the node name inserted after the timestamp.
fn format_line(NodeLogLine { server, line }: &NodeLogLine) -> String {
    let LogLine {
        at,
        level,
        target,
        text,
        ..
    } = line;
    // Lines without a timestamp are raw output, such as panic messages, rather than log events.
    if *at == Timestamp::UNIX_EPOCH {
        return format!("{server} {text}\n");
    }
    let level = level.name().to_uppercase();
    format!("{} {server} {level:>5} {target}: {text}\n", format::exact_time(*at))
}

/// Builds a `Content-Disposition` value whose filename includes the node name. Any character other than ASCII letters,
/// digits and `.-_` is replaced.
fn disposition(node_name: &str) -> String {
    let is_safe = |ch: char| ch.is_ascii_alphanumeric() || ".-_".contains(ch);
    let name = node_name.replace(|ch: char| !is_safe(ch), "_");
    format!("attachment; filename=\"hearth-{name}.log\"")
}

#[cfg(test)]
mod tests {
    use ops::server::LogLevel;

    use super::*;

    #[test]
    fn lines_match_native_log_format() {
        let line = |at| NodeLogLine {
            server: "chat1".to_owned(),
            line: LogLine {
                number: 1,
                at: ops::time(at),
                level: LogLevel::Warn,
                target: "c2s".to_owned(),
                text: "message".to_owned(),
            },
        };
        assert_eq!(
            format_line(&line(1)),
            "1970-01-01T00:00:00.000001Z chat1  WARN c2s: message\n"
        );
        assert_eq!(format_line(&line(0)), "chat1 message\n");
    }

    #[test]
    fn node_name_cannot_inject_headers() {
        assert_eq!(
            disposition("chat1.example.org"),
            "attachment; filename=\"hearth-chat1.example.org.log\""
        );
        assert_eq!(disposition("a\"\r\nb/ü"), "attachment; filename=\"hearth-a___b__.log\"");
    }
}
