//! `hearth trace`

use api::{MessageTrace, MessageTraces, Time, TraceStep};
use clap::Args;
use jiff::Timestamp;
use serde_json::json;

use super::{AdminBackend, Failure, Output, backend::post};

#[derive(Debug, Args)]
pub(crate) struct TraceOptions {
    /// Address of the sender: an account here or elsewhere, a chat room, or an address at a component.
    from: String,
    /// Address of the recipient. Messages in the other direction are shown, too.
    to: String,
    /// Show the messages of the hour before and after this time, such as 2027-01-31T12:00Z or 2027-01-31T13:00+01:00.
    /// Default: those of the last 24 hours.
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    at: Option<Timestamp>,
}

pub(crate) async fn run(options: TraceOptions, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let at = options.at.map(|at| at.to_string());
    let search = json!({ "from": options.from, "to": options.to, "at": at });
    let found: MessageTraces = backend.send(post(&["traces", "search"], search)).await?;
    output.one(&found, text);
    Ok(())
}

/// Parses a time of day with its date. Without an offset it is in UTC.
fn parse_moment(text: &str) -> Result<Timestamp, &'static str> {
    let time: Result<Timestamp, _> = text.parse().or_else(|_| format!("{text}Z").parse());
    time.map_err(|_| "write a time such as 2027-01-31T12:00Z")
}

fn text(found: &MessageTraces) -> String {
    let (count, since, until) = (found.messages.len(), moment(found.since), moment(found.until));
    let mut parts = vec![format!("Messages from {since} to {until} UTC: {count}")];
    parts.extend(found.messages.iter().map(message));
    for gap in &found.gaps {
        let (since, until) = (moment(gap.since), moment(gap.until));
        parts.push(format!("Steps may be missing from {since} to {until}: {}.", gap.text));
    }
    if found.has_more {
        parts.push("There are too many messages or steps to show them all. Name a time with --at.".to_owned());
    }
    parts.join("\n\n")
}

fn message(message: &MessageTrace) -> String {
    let id = message.id.as_ref().map(|id| format!(", id {id:?}")).unwrap_or_default();
    let mut lines = vec![format!("{} to {}{id}: {}", message.from, message.to, message.text)];
    lines.extend(message.steps.iter().map(step));
    if message.is_ambiguous {
        lines.push("  Other messages have the same id, or none. Their steps may be mixed up.".to_owned());
    }
    lines.join("\n")
}

fn step(step: &TraceStep) -> String {
    let device = [&step.resource, &step.software].into_iter().flatten();
    let device: String = device.map(|name| format!(" {name:?}")).collect();
    let separator = if device.is_empty() { "" } else { ":" };
    format!("  {}  {}{separator}{device}", moment(step.at), step.text)
}

fn moment(time: Time) -> String {
    let time = Timestamp::from_microsecond(time.0).unwrap_or_default();
    time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}
