//! Incoming room webhooks: secret URLs that post to a room. They accept Slack's incoming webhook format, which most
//! tools support.

use std::sync::Arc;

use axum::{
    Router,
    body::to_bytes,
    extract::{Path, Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};
use ops::{
    Actor, OpsError, Services,
    integrations::{PostToRoom, ROOM_WEBHOOK_PATH},
};
use serde_json::Value;
use tokio_util::task::TaskTracker;

use crate::{auth::run_mutation, middleware, problem::Problem};

const MAX_BODY_BYTES: usize = 64 * 1024;

/// Builds the router for incoming room webhooks, which need no token. See [`router`](crate::router) for the purpose of
/// `mutation_tasks`.
pub fn room_webhook_router(services: Arc<Services>, mutation_tasks: &TaskTracker) -> Router {
    let route = Router::new().route(&format!("{ROOM_WEBHOOK_PATH}{{secret}}"), post(handle));
    route.with_state((services, mutation_tasks.clone()))
}

async fn handle(
    State((services, mutation_tasks)): State<(Arc<Services>, TaskTracker)>,
    Path(secret): Path<String>,
    request: Request,
) -> Response {
    let Some(client) = middleware::client_ip(&request) else {
        return Problem::new(StatusCode::FORBIDDEN, "The client's IP address is unknown.").into_response();
    };
    let Ok(body) = to_bytes(request.into_body(), MAX_BODY_BYTES).await else {
        return Problem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "The request body is incomplete or exceeds 64 KiB.",
        )
        .into_response();
    };
    let Some(text) = extract_text(&body) else {
        return Problem::new(
            StatusCode::BAD_REQUEST,
            r#"Expected JSON with a text field: {"text": "Hello"}"#,
        )
        .into_response();
    };

    let post = async move {
        let result = match services.admit_room_webhook(&secret, client).await {
            Ok(grant) => services.call(&Actor::server(), PostToRoom { grant, text }).await,
            Err(error) => Err(error),
        };
        match result {
            // Some tools expect Slack's exact response body.
            Ok(()) => "ok".into_response(),
            Err(OpsError::IntegrationNotFound(_)) => {
                Problem::new(StatusCode::NOT_FOUND, "No room webhook has this URL.").into_response()
            }
            Err(error) if error.is_unavailable() => {
                Problem::server_error(StatusCode::SERVICE_UNAVAILABLE).into_response()
            }
            Err(error) => Problem::from(error).into_response(),
        }
    };
    run_mutation(&mutation_tasks, post).await
}

/// Extracts the message text from a JSON body, or from JSON in a form's `payload` field. Tries both, because tools
/// often send the wrong `Content-Type`.
fn extract_text(body: &[u8]) -> Option<String> {
    let in_form = || serde_json::from_str(&form_urlencoded::parse(body).find(|(name, _)| name == "payload")?.1).ok();
    let message: Value = serde_json::from_slice(body).ok().or_else(in_form)?;
    let mut lines = Vec::new();
    add_lines(&message, &mut lines);
    Some(to_plain_text(&lines.join("\n"))).filter(|text| !text.trim().is_empty())
}

/// Appends the text of a message, attachment, block or field, in Slack's display order.
fn add_lines(part: &Value, lines: &mut Vec<String>) {
    let initial_len = lines.len();
    let text = |name: &str| part[name].as_str().filter(|text| !text.is_empty());
    let parts = |name: &str| part[name].as_array().into_iter().flatten();
    lines.extend(text("pretext").map(str::to_owned));
    let title: Vec<_> = ["title", "value", "title_link"].into_iter().filter_map(text).collect();
    lines.extend((!title.is_empty()).then(|| title.join(": ")));
    let before_blocks = lines.len();
    parts("blocks").for_each(|block| add_lines(block, lines));
    // When blocks are present, `text` only summarizes them.
    if lines.len() == before_blocks {
        lines.extend(text("text").or(part["text"]["text"].as_str()).map(str::to_owned));
    }
    lines.extend(text("url").map(str::to_owned));
    ["fields", "elements", "attachments"]
        .into_iter()
        .flat_map(parts)
        .for_each(|inner| add_lines(inner, lines));
    if lines.len() == initial_len {
        lines.extend(text("fallback").map(str::to_owned));
    }
}

/// Converts Slack's `<target|label>` markup and its three HTML entities to plain text.
fn to_plain_text(markup: &str) -> String {
    let mut parts = markup.split('<');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let link = part
            .split_once('>')
            .filter(|(inner, _)| inner.starts_with(['!', '@', '#']) || inner.starts_with("http"));
        match link.map(|(inner, rest)| (inner.split_once('|').unwrap_or((inner, "")), rest)) {
            Some(((target, ""), rest)) => text.extend([
                &target
                    .strip_prefix('!')
                    .map_or(target.to_owned(), |mention| format!("@{mention}")),
                rest,
            ]),
            Some(((target, label), rest)) if target.starts_with("http") => {
                text.extend([label, " (", target, ")", rest]);
            }
            Some(((_, label), rest)) => text.extend([label, rest]),
            None => text.extend(["<", part]),
        }
    }
    text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slack_payloads_convert_to_plain_text() {
        for (body, text) in [
            (r#"{"text": "a < b &amp; c"}"#, Some("a < b & c")),
            ("payload=%7B%22text%22%3A+%22form%22%7D", Some("form")),
            (
                r#"{"text": "<!here> <https://ci.example/7|build 7> failed"}"#,
                Some("@here build 7 (https://ci.example/7) failed"),
            ),
            (
                r#"{"attachments": [{"fallback": "no", "title": "FIRING", "title_link": "https://a.example", "text": "disk",
                    "fields": [{"title": "host", "value": "db1"}]}, {"fallback": "second"}]}"#,
                Some("FIRING: https://a.example\ndisk\nhost: db1\nsecond"),
            ),
            (
                r#"{"text": "summary", "blocks": [{"type": "section", "text": {"type": "mrkdwn", "text": "*all*"}}]}"#,
                Some("*all*"),
            ),
            (r#"{"text": " "}"#, None),
            ("hello", None),
        ] {
            assert_eq!(extract_text(body.as_bytes()).as_deref(), text, "{body}");
        }
    }
}
