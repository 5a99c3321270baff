//! Delivery traces, which show what happened to each message between two JIDs without revealing its content.

use protocol::Jid;
use router::{GapCause, Step, TraceQuery, TracedMessage, TracedStep};

use crate::{
    certificates::Severity,
    lookup::{audit_jid, find_account},
    operation::prelude::*,
};

/// Trace the delivery of messages between two JIDs, without showing their content.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct TraceMessages {
    /// JID of the sender: a local or remote account, a chat room, or a JID on a component.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub from: String,
    /// JID of the recipient. Messages in both directions are shown.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub to: String,
    /// Show messages sent within an hour of this time, such as 2027-01-31T12:00Z or 2027-01-31T13:00+01:00. Default:
    /// the last 24 hours.
    #[serde(default, deserialize_with = "read_time")]
    #[arg(long, value_name = "TIME", value_parser = parse_datetime)]
    pub at: Option<Timestamp>,
}

/// Delivery traces for the messages between two JIDs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageTraces {
    /// Start of the period in which the messages were sent.
    pub since: Timestamp,
    /// End of that period. Delivery steps that happened later are still included.
    pub until: Timestamp,
    /// Up to 200 messages closest to the requested time, oldest first.
    pub messages: Vec<MessageTrace>,
    /// Periods in which steps may be missing.
    pub gaps: Vec<TraceGap>,
    /// Whether messages or steps were omitted because there were too many.
    pub has_more: bool,
}

/// The delivery trace of one message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageTrace {
    /// Bare JID of the sender.
    pub from: String,
    /// Bare JID of the recipient.
    pub to: String,
    /// The first 40 bytes of the sender-assigned `id`.
    pub id: Option<String>,
    /// Whether a duplicate or missing `id` may have caused steps to be mixed up with those of other messages.
    pub is_ambiguous: bool,
    /// Delivery status: `delivered`, `passed-on`, `waiting`, `left-for-login`, `held`, `not-delivered` or `unknown`.
    #[schema(value_type = String)]
    pub outcome: TraceOutcome,
    /// Human-readable delivery status.
    #[schema(value_type = String)]
    pub text: Text,
    /// Delivery steps, in order.
    pub steps: Vec<TraceStep>,
    /// Time of the first step.
    #[serde(skip)]
    pub at: Timestamp,
}

/// One step in a message's delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceStep {
    /// Time of the step.
    pub at: Timestamp,
    /// Step type, such as `stored-offline`, `sent`, `acknowledged`, `pushed` or `refused`.
    pub step: String,
    /// Human-readable description.
    #[schema(value_type = String)]
    pub text: Text,
    /// Resource of the device.
    pub resource: Option<String>,
    /// The device's client software, if reported.
    pub software: Option<String>,
}

/// A period in which steps may be missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceGap {
    /// Start of the period.
    pub since: Timestamp,
    /// End of the period.
    pub until: Timestamp,
    /// The cause, such as `crash` or `too-old`.
    pub cause: String,
    /// Human-readable cause.
    #[schema(value_type = String)]
    pub text: Text,
}

/// A message's current delivery status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TraceOutcome {
    /// Received by one of the recipient's devices.
    Delivered,
    /// Forwarded to a device, a remote server, a component or a room's occupants. Nothing further is known.
    #[serde(rename = "passed-on")]
    Forwarded,
    /// Queued for a device or a remote server.
    Waiting,
    /// A hibernating device will get the message after its next login, from this server or from the room.
    LeftForLogin,
    /// Held because the sender is a stranger.
    Held,
    /// Rejected or dropped.
    NotDelivered,
    /// The recorded steps are inconclusive.
    Unknown,
}

impl Operation for TraceMessages {
    const NAME: &str = "message.trace";
    const ROUTE: Route = Route::post("/traces/search").body("MessageTraceSearch");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsMetadata];
    type Output = MessageTraces;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(audit_jid(&self.from)).after(format!("messages with {}", audit_jid(&self.to))))
    }

    async fn run(self, cx: Call<'_>) -> Result<MessageTraces, OpsError> {
        let now = cx.storage.now();
        let (since, until) = match self.at {
            Some(at) => (storage::earlier(at, HOUR), storage::later(at, HOUR)),
            // Allow for a peer's clock being ahead.
            None => (now - HOUR * 24, now + MINUTE),
        };
        if since > now {
            return Err(OpsError::InvalidInput(text!(
                "this time is in the future; enter the time in UTC"
            )));
        }

        let query = TraceQuery {
            parties: [resolve_party(cx, &self.from).await?, resolve_party(cx, &self.to).await?],
            since,
            until,
            near: self.at.unwrap_or(now),
        };
        let found = cx.sessions.find_traces(&query).await?;
        if found.retention_days == 0 {
            return Err(OpsError::Rejected(text!(
                "delivery tracing is disabled; set trace.retention_days to start recording"
            )));
        }

        let message = |message| MessageTrace::new(message, &query.parties);
        Ok(MessageTraces {
            since,
            until: until.min(now),
            messages: found.messages.into_iter().map(message).collect(),
            gaps: found.gaps.iter().map(TraceGap::new).collect(),
            has_more: found.has_more,
        })
    }
}

impl Command for TraceMessages {
    const COMMAND: &str = "trace";

    fn print(&self, traces: &MessageTraces) -> Printout {
        describe_traces(traces).into()
    }
}

/// Parses a date and time, assuming UTC if there is no offset.
fn parse_datetime(text: &str) -> Result<Timestamp, &'static str> {
    let time: Result<Timestamp, _> = text.parse().or_else(|_| format!("{text}Z").parse());
    time.map_err(|_| "expected a time such as 2027-01-31T12:00Z")
}

fn describe_traces(traces: &MessageTraces) -> String {
    let count = traces.messages.len();
    let since = format_time(traces.since);
    let until = format_time(traces.until);
    let mut parts = vec![format!("Messages from {since} to {until} UTC: {count}")];
    parts.extend(traces.messages.iter().map(describe_message));
    for gap in &traces.gaps {
        let since = format_time(gap.since);
        let until = format_time(gap.until);
        parts.push(format!("Steps may be missing from {since} to {until}: {}.", gap.text));
    }
    if traces.has_more {
        parts.push("There are too many messages or steps to show them all. Narrow the search with --at.".to_owned());
    }
    parts.join("\n\n")
}

fn describe_message(message: &MessageTrace) -> String {
    let id = message.id.as_ref().map_or_default(|id| format!(", id {id:?}"));
    let mut lines = vec![format!("{} to {}{id}: {}", message.from, message.to, message.text)];
    lines.extend(message.steps.iter().map(describe_step));
    if message.is_ambiguous {
        lines.push("  Other messages have the same id, or none. Their steps may be mixed up.".to_owned());
    }
    lines.join("\n")
}

fn describe_step(step: &TraceStep) -> String {
    let device = [&step.resource, &step.software].into_iter().flatten();
    let device: String = device.map(|name| format!(" {name:?}")).collect();
    let separator = if device.is_empty() { "" } else { ":" };
    format!("  {}  {}{separator}{device}", format_time(step.at), step.text)
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}

/// Resolves user input to a bare JID. A plain username resolves to an account if exactly one host has it.
async fn resolve_party(cx: Call<'_>, text: &str) -> Result<Jid, OpsError> {
    let text = text.trim();
    let mut accounts = Vec::new();
    if !text.contains(['@', '/']) {
        for domain in cx.domains().await? {
            if let Ok(jid) = format!("{text}@{domain}").parse::<Jid>()
                && find_account(&cx.storage, &jid).await?.is_some()
            {
                accounts.push(jid);
            }
        }
    }
    if accounts.len() > 1 {
        let reason = text!("several hosts have an account named {text}; enter its JID, including the domain");
        return Err(OpsError::InvalidInput(reason));
    }
    let jid = accounts.pop().map_or_else(|| text.parse::<Jid>(), Ok);
    let invalid = |_| {
        OpsError::InvalidInput(text!(
            "\"{text}\" is not a valid JID; enter one such as alice@example.org"
        ))
    };
    Ok(jid.map_err(invalid)?.to_bare())
}

impl MessageTrace {
    fn new(message: TracedMessage, parties: &[Jid; 2]) -> Self {
        let outcome = TraceOutcome::from_steps(&message.steps);
        Self {
            from: parties[message.sender].to_string(),
            to: parties[1 - message.sender].to_string(),
            at: message.steps.first().map_or(Timestamp::UNIX_EPOCH, |step| step.at),
            id: message.id,
            is_ambiguous: message.is_ambiguous,
            outcome,
            text: outcome.text(),
            steps: message.steps.into_iter().map(TraceStep::new).collect(),
        }
    }
}

impl TraceOutcome {
    /// Derives the status from the last conclusive step, except that `Delivered` is final.
    fn from_steps(steps: &[TracedStep]) -> Self {
        let mut outcome = Self::Unknown;
        let mut is_stored = false;
        for step in steps.iter().filter(|step| !step.is_for_sender) {
            is_stored |= matches!(step.step, Step::Archived | Step::Stored | Step::StoredOffline);
            outcome = match step.step {
                Step::ErrorReturned if outcome != Self::Delivered => Self::NotDelivered,
                _ if outcome == Self::Delivered => break,
                Step::Acknowledged | Step::Written | Step::Fetched => Self::Delivered,
                Step::Sent
                | Step::SentAsCarbon
                | Step::SentToServer
                | Step::WrittenToServer
                | Step::SentToComponent
                | Step::RelayedByRoom => Self::Forwarded,
                Step::Distributed if outcome == Self::Unknown => Self::Forwarded,
                // A bounce can arrive before the ack.
                Step::AcknowledgedByServer if outcome != Self::NotDelivered => Self::Forwarded,
                Step::StoredOffline | Step::Waiting | Step::QueuedForServer | Step::QueuedForComponent => Self::Waiting,
                Step::LeftForLogin if outcome != Self::NotDelivered => Self::LeftForLogin,
                Step::Archived | Step::Stored if outcome == Self::Unknown => Self::Waiting,
                Step::NotAcknowledged if is_stored => Self::Waiting,
                Step::NotAcknowledged | Step::Released => Self::Unknown,
                Step::Held => Self::Held,
                step if step.is_rejection() => Self::NotDelivered,
                _ => outcome,
            };
        }
        outcome
    }

    /// Returns a human-readable description.
    #[must_use]
    pub fn text(self) -> Text {
        match self {
            Self::Delivered => text!("delivered to one of the recipient's devices"),
            Self::Forwarded => text!("forwarded by this server"),
            Self::Waiting => text!("waiting on this server"),
            Self::LeftForLogin => text!("a hibernating device will get the message at its next login"),
            Self::Held => text!("held until the recipient accepts the sender"),
            Self::NotDelivered => text!("not delivered"),
            Self::Unknown => text!("the trace does not show where the message is"),
        }
    }

    /// Returns how much attention this status needs.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::Delivered | Self::Forwarded => Severity::Good,
            Self::Waiting | Self::LeftForLogin | Self::Held | Self::Unknown => Severity::Warn,
            Self::NotDelivered => Severity::Bad,
        }
    }
}

impl TraceStep {
    fn new(found: TracedStep) -> Self {
        let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            at: found.at,
            step: found.step.as_str().to_owned(),
            text: step_description(&found),
            resource: non_empty(found.resource),
            software: non_empty(found.software),
        }
    }
}

fn step_description(found: &TracedStep) -> Text {
    let detail = &found.detail;
    match found.step {
        Step::FromClient => text!("received from one of the sender's devices"),
        Step::FromServer => text!("received from the sender's server"),
        Step::FromService => text!("sent by a chat room, a component or this server"),
        Step::Malformed => text!("received, but too large or invalid"),
        Step::ArchivedForSender => text!("stored in the sender's archive"),
        Step::Archived => text!("stored in the recipient's archive"),
        Step::Stored => text!("stored until a device acknowledges it"),
        Step::StoredOffline => text!("stored as an offline message, because no device is online"),
        Step::Held => text!("held, because the sender is a stranger to the recipient"),
        Step::Released => text!("released from hold"),
        Step::Duplicate => text!("discarded as a resend, because the original is already stored"),
        Step::Waiting => text!("waiting for a device that is disconnected or hibernating"),
        Step::Sent => text!("sent to a device"),
        Step::SentAsCarbon if found.is_for_sender => text!("sent as a carbon to another of the sender's devices"),
        Step::SentAsCarbon => text!("sent as a carbon to a device"),
        Step::Acknowledged => text!("acknowledged by the device"),
        Step::Written => text!("written to the connection; this device does not send acknowledgments"),
        Step::NotAcknowledged => text!("the session ended or stopped waiting before an acknowledgment arrived"),
        Step::Fetched if found.is_for_sender => text!("fetched from the archive by one of the sender's devices"),
        Step::Fetched => text!("fetched from the archive by a device"),
        Step::LeftForLogin => text!("kept until the next login of a hibernating device that cannot resume its session"),
        Step::QueuedForServer => text!("waiting for a connection to the recipient's server"),
        Step::SentToServer => text!("sent to the recipient's server"),
        Step::WrittenToServer => text!("sent to the recipient's server, which does not send acknowledgments"),
        Step::AcknowledgedByServer => text!("acknowledged by the recipient's server"),
        Step::SentToComponent => text!("sent to the component"),
        Step::QueuedForComponent => text!("waiting for the component to connect"),
        Step::RelayedByRoom => {
            text!("forwarded by the room; search for the room and the recipient to trace it further")
        }
        Step::Distributed => text!("broadcast by the room (occupants: {detail})"),
        Step::StoredInRoom => text!("stored in the room's history"),
        Step::Pushed => text!("push notification sent to {detail}"),
        Step::PushAccepted => text!("push notification accepted by {detail}"),
        Step::PushFailed => text!("push notification failed: {detail}"),
        Step::NoPushService => text!("no push notification: the app has not registered for push"),
        Step::NoPushForKind => text!("no push notification: this kind of message does not wake devices"),
        Step::NoPushAtLimit => text!("no push notification: a notification limit was reached"),
        Step::Rejected => text!("rejected with the error {detail}"),
        Step::ErrorReturned => text!("the recipient's client or server returned the error {detail}"),
        Step::BlockedByServer => text!("blocked by this server's blocklist"),
        Step::BlockedByRecipient => text!("not delivered: the recipient has blocked the sender"),
        Step::UnknownAccount => text!("not delivered: the recipient's account does not exist"),
        Step::QuotaFull => text!("not delivered: it would exceed the recipient's offline message quota"),
        Step::InboxFull => text!("not sent to a device because its queue is full"),
        Step::NotStored => {
            text!(
                "not delivered: no device accepts the message, and its type or offline.policy does not allow \
                 storing it"
            )
        }
        Step::RateExceeded => {
            text!("not delivered: the sender or their domain exceeded the rate limit for messages to strangers")
        }
    }
}

impl TraceGap {
    fn new(gap: &router::TraceGap) -> Self {
        let (cause, text) = match gap.cause {
            GapCause::TooOld => ("too-old", text!("the traces have expired (trace.retention_days)")),
            GapCause::NotRecorded => ("not-recorded", text!("no node was running, or tracing was disabled")),
            GapCause::Crash => ("crash", text!("a node failed before it could store its last steps")),
            GapCause::UnresponsiveNode => (
                "silent-server",
                text!("a node is not responding, or its version is too old to record steps"),
            ),
            GapCause::Overflow => ("overflow", text!("the database was too slow to record all steps")),
            GapCause::StrangersOverflow => (
                "overflow-of-strangers",
                text!("strangers sent too many messages to record; messages from contacts are not affected"),
            ),
            GapCause::RoomsOverflow => (
                "overflow-of-rooms",
                text!("chat rooms sent too many messages to record; other messages are not affected"),
            ),
            GapCause::RoomsEvicted => (
                "evicted-of-rooms",
                text!("traces of chat room messages were evicted to free space; other messages are not affected"),
            ),
            GapCause::QuotaExhausted => (
                "share-used",
                text!("one of these JIDs, or its domain, exceeded its hourly quota of recorded steps"),
            ),
            GapCause::Evicted => ("evicted", text!("traces were evicted to free space (trace.max_bytes)")),
            GapCause::StrangersEvicted => (
                "evicted-of-strangers",
                text!(
                    "traces of messages from strangers were evicted to free space; messages from contacts are not \
                     affected"
                ),
            ),
        };
        Self {
            since: gap.since,
            until: gap.until,
            cause: cause.to_owned(),
            text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_is_derived_from_steps() {
        let found = |step: &Step| TracedStep {
            at: Timestamp::UNIX_EPOCH,
            step: *step,
            is_for_sender: false,
            resource: String::new(),
            software: String::new(),
            detail: String::new(),
        };
        for (steps, expected) in [
            (&[Step::Waiting, Step::LeftForLogin][..], TraceOutcome::LeftForLogin),
            (&[Step::QuotaFull, Step::LeftForLogin], TraceOutcome::NotDelivered),
            (&[Step::LeftForLogin, Step::Fetched], TraceOutcome::Delivered),
            (&[Step::FromClient, Step::RelayedByRoom], TraceOutcome::Forwarded),
            (&[Step::FromService, Step::QueuedForComponent], TraceOutcome::Waiting),
        ] {
            let outcome = TraceOutcome::from_steps(&steps.iter().map(found).collect::<Vec<_>>());
            assert_eq!(outcome, expected, "{steps:?}");
        }
    }
}
