//! `/traces`: the way of each message between two addresses, without its text.

use ops::{GapInfo, Needs, StepInfo, TraceSearch};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::{
    request::{Caller, JsonBody},
    response::{Json, Outcome},
    routes::{Route, route},
    types::Time,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![route(Needs::Owner, routes!(search))]
}

/// A search for the messages between two addresses, in both directions.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MessageTraceSearch {
    /// Address of the sender: an account here or elsewhere, a chat room, or an address at a component.
    from: String,
    /// Address of the recipient.
    to: String,
    /// The search covers the hour before and after this time. Default: the last 24 hours.
    at: Option<Time>,
}

/// The messages between two addresses.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MessageTraces {
    /// Start of the period in which the messages were sent.
    pub since: Time,
    /// End of that period. Later steps of the messages are listed, too.
    pub until: Time,
    /// The messages, the oldest first. At most 200: those next to the time of the search.
    pub messages: Vec<MessageTrace>,
    /// Periods in which steps may be missing.
    pub gaps: Vec<TraceGap>,
    /// Whether messages or steps were left out, because there are too many.
    pub has_more: bool,
}

/// The way of a message.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct MessageTrace {
    /// Bare JID of its sender.
    pub from: String,
    /// Bare JID of its recipient.
    pub to: String,
    /// The first 40 bytes of the `id` that its sender has chosen.
    pub id: Option<String>,
    /// Whether other messages have the same `id`, or none. Their steps may then be mixed up.
    pub is_ambiguous: bool,
    /// Where it is now: `delivered`, `passed-on`, `waiting`, `left-for-login`, `held`, `not-delivered` or `unknown`.
    pub outcome: String,
    /// The outcome in words.
    pub text: String,
    /// Its steps in order.
    pub steps: Vec<TraceStep>,
}

/// Something that has happened to a message.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TraceStep {
    /// Time of the step.
    pub at: Time,
    /// Kind of the step, such as `stored-offline`, `sent`, `acknowledged`, `pushed` or `refused`.
    pub step: String,
    /// The step in words.
    pub text: String,
    /// Resource of the device.
    pub resource: Option<String>,
    /// Software of the device, if it has named it.
    pub software: Option<String>,
}

/// A period in which steps may be missing.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct TraceGap {
    /// Start of the period.
    pub since: Time,
    /// End of the period.
    pub until: Time,
    /// The cause, such as `crash` or `too-old`.
    pub cause: String,
    /// The cause in words.
    pub text: String,
}

/// Shows the way of each message between two addresses, without its text. Only owners may do this, and it is recorded
/// in the audit log.
#[utoipa::path(post, path = "/traces/search", request_body = MessageTraceSearch,
    responses((status = 200, body = MessageTraces)))]
async fn search(caller: Caller, JsonBody(search): JsonBody<MessageTraceSearch>) -> Outcome<Json<MessageTraces>> {
    let search = TraceSearch {
        from: search.from,
        to: search.to,
        at: search.at.map(|at| at.0),
    };
    let report = caller.services.traces.search(&caller.actor, &search).await?;
    Ok(Json(MessageTraces {
        since: Time(report.since),
        until: Time(report.until),
        messages: report.messages.into_iter().map(MessageTrace::from).collect(),
        gaps: report.gaps.into_iter().map(TraceGap::from).collect(),
        has_more: report.has_more,
    }))
}

impl From<ops::TracedMessage> for MessageTrace {
    fn from(message: ops::TracedMessage) -> Self {
        Self {
            from: message.from,
            to: message.to,
            id: message.id,
            is_ambiguous: message.is_ambiguous,
            outcome: message.outcome.as_str().to_owned(),
            text: message.outcome.text().to_string(),
            steps: message.steps.into_iter().map(TraceStep::from).collect(),
        }
    }
}

impl From<StepInfo> for TraceStep {
    fn from(info: StepInfo) -> Self {
        Self {
            at: Time(info.at),
            step: info.name.to_owned(),
            text: info.text.to_string(),
            resource: info.resource,
            software: info.software,
        }
    }
}

impl From<GapInfo> for TraceGap {
    fn from(info: GapInfo) -> Self {
        Self {
            since: Time(info.since),
            until: Time(info.until),
            cause: info.name.to_owned(),
            text: info.text.to_string(),
        }
    }
}
