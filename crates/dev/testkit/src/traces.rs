//! Test helpers that query delivery traces and format them compactly for assertions. A delivery trace is the router's
//! record of the steps that a message went through, such as being received, archived or rejected.

use std::sync::Arc;

use jiff::Timestamp;
use router::{Router, TraceQuery, TraceSearchResult, TracedStep};

use crate::test_router::jid;

/// Returns all traces recorded between two JIDs from `since` onward.
pub async fn find_since(router: &Arc<Router>, parties: [&str; 2], since: Timestamp) -> TraceSearchResult {
    let query = TraceQuery {
        parties: parties.map(jid),
        since,
        until: Timestamp::MAX,
        near: since,
    };
    router
        .trace_search()
        .find_traces(&query)
        .await
        .expect("database query failed")
}

/// Summarizes each message between two JIDs as one line, such as `from-client(orchard) archived refused[not-allowed]`.
///
/// Steps are formatted as `name(resource)[detail]`. The detail is truncated at the first colon, and empty parts are
/// omitted.
pub async fn trace_summaries(router: &Arc<Router>, one: &str, other: &str) -> Vec<String> {
    let step = |step: &TracedStep| {
        let detail = step.detail.split(':').next().unwrap_or_default();
        let text = format!("{}({})[{detail}]", step.step.as_str(), step.resource);
        text.replace("()", "").replace("[]", "")
    };
    let messages = find_since(router, [one, other], Timestamp::UNIX_EPOCH).await.messages;
    let steps = messages
        .iter()
        .map(|message| message.steps.iter().map(step).collect::<Vec<_>>());
    steps.map(|steps| steps.join(" ")).collect()
}
