//! "Where is my message?": the way of each message between two addresses, without its text.

use protocol::Jid;
use router::{FoundMessage, FoundStep, GapCause, Step, TraceQuery};

use crate::{
    certificates::Severity,
    lookup::{find_account, logged_address},
    operation::prelude::*,
};

/// Where is my message? Show the way of each message between two addresses, without its text.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct TraceMessages {
    /// Address of the sender: an account here or elsewhere, a chat room, or an address at a component.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub from: String,
    /// Address of the recipient. Messages in the other direction are shown, too.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    pub to: String,
    /// Show the messages of the hour before and after this time, such as 2027-01-31T12:00Z or 2027-01-31T13:00+01:00.
    /// Default: those of the last 24 hours.
    #[serde(default, deserialize_with = "read_time")]
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub at: Option<Timestamp>,
}

/// The messages between two addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageTraces {
    /// Start of the period in which the messages were sent.
    pub since: Timestamp,
    /// End of that period. Later steps of the messages are listed, too.
    pub until: Timestamp,
    /// The messages, the oldest first. At most 200: those next to the time of the search.
    pub messages: Vec<MessageTrace>,
    /// Periods in which steps may be missing.
    pub gaps: Vec<TraceGap>,
    /// Whether messages or steps were left out, because there are too many.
    pub has_more: bool,
}

/// The way of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
    #[schema(value_type = String)]
    pub outcome: TraceOutcome,
    /// The outcome in words.
    #[schema(value_type = String)]
    pub text: Text,
    /// Its steps in order.
    pub steps: Vec<TraceStep>,
    /// Time of its first step.
    #[serde(skip)]
    pub at: Timestamp,
}

/// Something that has happened to a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TraceStep {
    /// Time of the step.
    pub at: Timestamp,
    /// Kind of the step, such as `stored-offline`, `sent`, `acknowledged`, `pushed` or `refused`.
    pub step: String,
    /// The step in words.
    #[schema(value_type = String)]
    pub text: Text,
    /// Resource of the device.
    pub resource: Option<String>,
    /// Software of the device, if it has named it.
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
    /// The cause in words.
    #[schema(value_type = String)]
    pub text: Text,
}

/// Where a message is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TraceOutcome {
    /// A device of the recipient has it.
    Delivered,
    /// It was sent to a device, another server, a component or the occupants of a room. Nothing more is known.
    PassedOn,
    /// It waits for a device, or for another server.
    Waiting,
    /// A sleeping device finds it after its next login, on this server or in its room.
    LeftForLogin,
    /// It is held as a message of a stranger.
    Held,
    /// It was refused or dropped.
    NotDelivered,
    /// The steps do not say.
    Unknown,
}

impl Operation for TraceMessages {
    const NAME: &str = "message.trace";
    const ROUTE: Route = Route::post("/traces/search").body("MessageTraceSearch");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsMetadata];
    type Output = MessageTraces;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(logged_address(&self.from)).after(format!("messages with {}", logged_address(&self.to))))
    }

    async fn run(self, cx: Call<'_>) -> Result<MessageTraces, OpsError> {
        let now = cx.storage.now();
        let (since, until) = match self.at {
            Some(at) => (storage::earlier(at, HOUR), storage::later(at, HOUR)),
            // The clock of another node may be ahead.
            None => (now - HOUR * 24, now + MINUTE),
        };
        if since > now {
            return Err(OpsError::Field(text!(
                "this time is in the future; enter the time in UTC"
            )));
        }
        let query = TraceQuery {
            parties: [party(cx, &self.from).await?, party(cx, &self.to).await?],
            since,
            until,
            near: self.at.unwrap_or(now),
        };
        let found = cx.sessions.find_traces(&query).await?;
        if found.keep_days == 0 {
            return Err(OpsError::Refused(text!(
                "message tracing is off; set trace.retention_days to start recording"
            )));
        }
        let message = |message| MessageTrace::of(message, &query.parties);
        Ok(MessageTraces {
            since,
            until: until.min(now),
            messages: found.messages.into_iter().map(message).collect(),
            gaps: found.gaps.iter().map(TraceGap::of).collect(),
            has_more: found.has_more,
        })
    }
}

impl Command for TraceMessages {
    const COMMAND: &str = "trace";

    fn print(&self, found: &MessageTraces) -> Printout {
        describe_all(found).into()
    }
}

/// Parses a time of day with its date. Without an offset it is in UTC.
fn parse_moment(text: &str) -> Result<Timestamp, &'static str> {
    let time: Result<Timestamp, _> = text.parse().or_else(|_| format!("{text}Z").parse());
    time.map_err(|_| "write a time such as 2027-01-31T12:00Z")
}

fn describe_all(found: &MessageTraces) -> String {
    let (count, since, until) = (found.messages.len(), moment(found.since), moment(found.until));
    let mut parts = vec![format!("Messages from {since} to {until} UTC: {count}")];
    parts.extend(found.messages.iter().map(describe_message));
    for gap in &found.gaps {
        let (since, until) = (moment(gap.since), moment(gap.until));
        parts.push(format!("Steps may be missing from {since} to {until}: {}.", gap.text));
    }
    if found.has_more {
        parts.push("There are too many messages or steps to show them all. Name a time with --at.".to_owned());
    }
    parts.join("\n\n")
}

fn describe_message(message: &MessageTrace) -> String {
    let id = message.id.as_ref().map(|id| format!(", id {id:?}")).unwrap_or_default();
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
    format!("  {}  {}{separator}{device}", moment(step.at), step.text)
}

fn moment(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string()
}

/// The bare JID that a text means. A name without a domain means an account if exactly one host has it.
async fn party(cx: Call<'_>, text: &str) -> Result<Jid, OpsError> {
    let (text, mut accounts) = (text.trim(), Vec::new());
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
        let why = text!("several hosts have an account {text}; enter its whole address");
        return Err(OpsError::Field(why));
    }
    let jid = accounts.pop().map_or_else(|| text.parse::<Jid>(), Ok);
    let wrong = |_| {
        OpsError::Field(text!(
            "\"{text}\" is not an address; enter one such as alice@example.org"
        ))
    };
    Ok(jid.map_err(wrong)?.to_bare())
}

impl MessageTrace {
    fn of(message: FoundMessage, parties: &[Jid; 2]) -> Self {
        let outcome = TraceOutcome::of(&message.steps);
        Self {
            from: parties[message.sender].to_string(),
            to: parties[1 - message.sender].to_string(),
            at: message.steps.first().map_or(Timestamp::UNIX_EPOCH, |step| step.at),
            id: message.id,
            is_ambiguous: message.is_ambiguous,
            outcome,
            text: outcome.text(),
            steps: message.steps.into_iter().map(TraceStep::of).collect(),
        }
    }
}

impl TraceOutcome {
    /// The last step that says something decides. But a device that has the message keeps it.
    fn of(steps: &[FoundStep]) -> Self {
        let mut outcome = Self::Unknown;
        let mut is_stored = false;
        for step in steps.iter().filter(|step| !step.is_of_sender) {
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
                | Step::PassedOnByRoom => Self::PassedOn,
                Step::Distributed if outcome == Self::Unknown => Self::PassedOn,
                // An error may be faster than the acknowledgement.
                Step::AcknowledgedByServer if outcome != Self::NotDelivered => Self::PassedOn,
                Step::StoredOffline | Step::Waiting | Step::QueuedForServer | Step::QueuedForComponent => Self::Waiting,
                Step::LeftForLogin if outcome != Self::NotDelivered => Self::LeftForLogin,
                Step::Archived | Step::Stored if outcome == Self::Unknown => Self::Waiting,
                Step::NotAcknowledged if is_stored => Self::Waiting,
                Step::NotAcknowledged | Step::Released => Self::Unknown,
                Step::Held => Self::Held,
                step if step.is_refusal() => Self::NotDelivered,
                _ => outcome,
            };
        }
        outcome
    }

    /// The outcome in words.
    #[must_use]
    pub fn text(self) -> Text {
        match self {
            Self::Delivered => text!("delivered to one of the recipient's devices"),
            Self::PassedOn => text!("passed on by this server"),
            Self::Waiting => text!("waiting on this server"),
            Self::LeftForLogin => text!("a sleeping device will get the message at its next login"),
            Self::Held => text!("held until the recipient accepts the sender"),
            Self::NotDelivered => text!("not delivered"),
            Self::Unknown => text!("the trace does not show where the message is"),
        }
    }

    /// Whether the outcome needs attention.
    #[must_use]
    pub fn severity(self) -> Severity {
        match self {
            Self::Delivered | Self::PassedOn => Severity::Good,
            Self::Waiting | Self::LeftForLogin | Self::Held | Self::Unknown => Severity::Warn,
            Self::NotDelivered => Severity::Bad,
        }
    }
}

impl TraceStep {
    fn of(found: FoundStep) -> Self {
        let some = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            at: found.at,
            step: found.step.as_str().to_owned(),
            text: describe(&found),
            resource: some(found.resource),
            software: some(found.software),
        }
    }
}

fn describe(found: &FoundStep) -> Text {
    let detail = &found.detail;
    match found.step {
        Step::FromClient => text!("received from a device of the sender"),
        Step::FromServer => text!("received from the sender's server"),
        Step::FromService => text!("sent by a chat room, a component or this server"),
        Step::Malformed => text!("received, but it is too large or not valid"),
        Step::ArchivedForSender => text!("stored in the sender's archive"),
        Step::Archived => text!("stored in the recipient's archive"),
        Step::Stored => text!("stored until a device acknowledges it"),
        Step::StoredOffline => text!("stored as an offline message, because no device is online"),
        Step::Held => text!("held, because the sender is a stranger to the recipient"),
        Step::Released => text!("released from the held messages"),
        Step::Waiting => text!("waiting for a device that is disconnected or asleep"),
        Step::Sent => text!("sent to a device"),
        Step::SentAsCarbon if found.is_of_sender => text!("sent as a copy (carbon) to another device of the sender"),
        Step::SentAsCarbon => text!("sent as a copy (carbon) to a device"),
        Step::Acknowledged => text!("acknowledged by the device"),
        Step::Written => text!("written to the connection; this device sends no acknowledgements"),
        Step::NotAcknowledged => text!("the session ended or stopped waiting before an acknowledgement arrived"),
        Step::Fetched if found.is_of_sender => text!("fetched from the archive by a device of the sender"),
        Step::Fetched => text!("fetched from the archive by a device"),
        Step::LeftForLogin => text!("left for the next login of the sleeping device, which cannot resume its session"),
        Step::QueuedForServer => text!("waiting for a connection to the recipient's server"),
        Step::SentToServer => text!("sent to the recipient's server"),
        Step::WrittenToServer => text!("sent to the recipient's server, which sends no acknowledgements"),
        Step::AcknowledgedByServer => text!("acknowledged by the recipient's server"),
        Step::SentToComponent => text!("handed to the component"),
        Step::QueuedForComponent => text!("waiting for the component to connect"),
        Step::PassedOnByRoom => {
            text!("passed on by the room; search for the room and the recipient to follow it further")
        }
        Step::Distributed => text!("sent by the room to everyone present (occupants: {detail})"),
        Step::StoredInRoom => text!("stored in the history of the room"),
        Step::Pushed => text!("push notification sent to {detail}"),
        Step::PushAccepted => text!("push notification accepted by {detail}"),
        Step::PushFailed => text!("push notification failed: {detail}"),
        Step::NoPushService => text!("no push notification: the app has not registered for push"),
        Step::NoPushForKind => text!("no push notification: this kind of message wakes no device"),
        Step::NoPushAtLimit => text!("no push notification: a notification limit was reached"),
        Step::Refused => text!("refused with the error {detail}"),
        Step::ErrorReturned => text!("the recipient's side returned the error {detail}"),
        Step::BlockedByServer => text!("stopped by the block list of this server"),
        Step::BlockedByRecipient => text!("stopped, because the recipient has blocked the sender"),
        Step::UnknownAccount => text!("stopped, because the recipient's account does not exist"),
        Step::QuotaFull => text!("stopped, because it would exceed the recipient's offline message quota"),
        Step::InboxFull => text!("not sent to a device, because the device's queue is full"),
        Step::NotStored => {
            text!(
                "stopped, because no device accepts the message, and its type or offline.policy does not allow \
                 storing it"
            )
        }
        Step::RateExceeded => {
            text!("stopped, because the sender or the sender's domain sends too many messages to strangers")
        }
    }
}

impl TraceGap {
    fn of(gap: &router::TraceGap) -> Self {
        let (cause, text) = match gap.cause {
            GapCause::TooOld => ("too-old", text!("traces are not kept that long (trace.retention_days)")),
            GapCause::NotRecorded => (
                "not-recorded",
                text!("no server was running, or traces were switched off"),
            ),
            GapCause::Crash => ("crash", text!("a server failed before it could store its last steps")),
            GapCause::SilentNode => (
                "silent-server",
                text!("a server in the cluster is not responding, or its version is too old to record steps"),
            ),
            GapCause::Overflow => ("overflow", text!("the database was too slow to record all steps")),
            GapCause::OverflowOfStrangers => (
                "overflow-of-strangers",
                text!("strangers sent too many messages to record; messages from contacts are not affected"),
            ),
            GapCause::OverflowOfRooms => (
                "overflow-of-rooms",
                text!("chat rooms have sent too much to record; other messages are not affected"),
            ),
            GapCause::EvictedOfRooms => (
                "evicted-of-rooms",
                text!("steps of chat room messages were deleted for lack of space; other messages are not affected"),
            ),
            GapCause::ShareUsed => (
                "share-used",
                text!("one of these addresses, or its domain, exceeded the hourly limit for recorded steps"),
            ),
            GapCause::Evicted => (
                "evicted",
                text!("steps were deleted for lack of space (trace.max_bytes)"),
            ),
            GapCause::EvictedOfStrangers => (
                "evicted-of-strangers",
                text!(
                    "steps of messages from strangers were deleted for lack of space; messages from contacts are \
                     not affected"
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
    fn the_outcome_follows_from_the_steps() {
        let found = |step: &Step| FoundStep {
            at: Timestamp::UNIX_EPOCH,
            step: *step,
            is_of_sender: false,
            resource: String::new(),
            software: String::new(),
            detail: String::new(),
        };
        for (steps, expected) in [
            (&[Step::Waiting, Step::LeftForLogin][..], TraceOutcome::LeftForLogin),
            (&[Step::QuotaFull, Step::LeftForLogin], TraceOutcome::NotDelivered),
            (&[Step::LeftForLogin, Step::Fetched], TraceOutcome::Delivered),
            (&[Step::FromClient, Step::PassedOnByRoom], TraceOutcome::PassedOn),
            (&[Step::FromService, Step::QueuedForComponent], TraceOutcome::Waiting),
        ] {
            let outcome = TraceOutcome::of(&steps.iter().map(found).collect::<Vec<_>>());
            assert_eq!(outcome, expected, "{steps:?}");
        }
    }
}
