//! "Where is my message?": the way of each message between two addresses, without its text.

use std::sync::Arc;

use protocol::Jid;
use router::{FoundMessage, FoundStep, GapCause, Step, TraceGap, TraceQuery};
use storage::Storage;
use text::{Text, text};

use crate::{Actor, Audit, OpsError, SessionControl, Severity, accounts::logged_address, audit::AuditAction};

const HOUR_MICROS: i64 = 3600 * 1_000_000;

/// Operations on the traces of messages.
#[derive(Clone)]
pub struct Traces {
    storage: Storage,
    live: Arc<dyn SessionControl>,
    audit: Audit,
}

/// A search for the messages between two addresses, in both directions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceSearch {
    /// Address of the sender. A resource is ignored.
    pub from: String,
    /// Address of the recipient. A resource is ignored.
    pub to: String,
    /// The search covers the hour before and after this time, in microseconds since 1970. None: the last 24 hours.
    pub at: Option<i64>,
}

/// Result of a search. Times are in microseconds since 1970.
#[derive(Debug, Clone)]
pub struct TraceReport {
    /// Start of the period in which the messages were sent.
    pub since: i64,
    /// End of that period.
    pub until: i64,
    /// The messages, the oldest first.
    pub messages: Vec<TracedMessage>,
    /// Periods in which steps may be missing.
    pub gaps: Vec<GapInfo>,
    /// Whether messages or steps were left out, because there are too many.
    pub has_more: bool,
}

/// A message with its way.
#[derive(Debug, Clone)]
pub struct TracedMessage {
    /// Bare JID of its sender.
    pub from: String,
    /// Bare JID of its recipient.
    pub to: String,
    /// Time of its first step, in microseconds since 1970.
    pub at: i64,
    /// The start of the `id` that its sender has chosen.
    pub id: Option<String>,
    /// Whether other messages have the same `id`, or none. Their steps may then be mixed up.
    pub is_ambiguous: bool,
    /// Where it is now.
    pub outcome: TraceOutcome,
    /// Its steps in order.
    pub steps: Vec<StepInfo>,
}

/// A step of a message.
#[derive(Debug, Clone)]
pub struct StepInfo {
    /// Time in microseconds since 1970.
    pub at: i64,
    /// Name for programs, such as `stored-offline`.
    pub name: &'static str,
    /// What has happened.
    pub text: Text,
    /// Resource of the device.
    pub resource: Option<String>,
    /// Software of the device.
    pub software: Option<String>,
}

/// A period in which steps may be missing. Times are in microseconds since 1970.
#[derive(Debug, Clone)]
pub struct GapInfo {
    /// Start of the period.
    pub since: i64,
    /// End of the period.
    pub until: i64,
    /// Name of the cause for programs, such as `crash`.
    pub name: &'static str,
    /// The cause.
    pub text: Text,
}

/// Where a message is now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

impl Traces {
    /// Operations on the traces that the running servers (`live`) record.
    #[must_use]
    pub fn new(storage: Storage, live: Arc<dyn SessionControl>, audit: Audit) -> Self {
        Self { storage, live, audit }
    }

    /// Finds the messages between two addresses. Only owners may do this, and the audit log records it.
    ///
    /// # Errors
    /// If the actor is not an owner, an address is not valid, traces are switched off, or no server runs.
    #[crate::boxed]
    pub async fn search(&self, actor: &Actor, search: &TraceSearch) -> Result<TraceReport, OpsError> {
        let from = logged_address(&search.from);
        let action = AuditAction {
            after: Some(format!("messages with {}", logged_address(&search.to))),
            ..AuditAction::new("message.trace", &from)
        };
        let work = async {
            actor.require_owner()?;
            self.find(search).await
        };
        self.audit.record(actor, action, work).await
    }

    async fn find(&self, search: &TraceSearch) -> Result<TraceReport, OpsError> {
        let now = self.storage.now_micros();
        let (since, until) = match search.at {
            Some(at) => (at.saturating_sub(HOUR_MICROS), at.saturating_add(HOUR_MICROS)),
            // The clock of another node may be ahead.
            None => (now - 24 * HOUR_MICROS, now + HOUR_MICROS / 60),
        };
        if since > now {
            return Err(OpsError::Field(text!("this time is in the future; give it in UTC")));
        }
        let query = TraceQuery {
            parties: [address(&search.from)?, address(&search.to)?],
            since,
            until,
            near: search.at.unwrap_or(now),
        };
        let found = self.live.find_traces(&query).await?;
        if found.keep_days == 0 {
            return Err(OpsError::Refused(text!(
                "traces of messages are switched off; set trace.keep_days to record them from now on"
            )));
        }
        let message = |message| TracedMessage::of(message, &query.parties);
        Ok(TraceReport {
            since,
            until: until.min(now),
            messages: found.messages.into_iter().map(message).collect(),
            gaps: found.gaps.iter().map(GapInfo::of).collect(),
            has_more: found.has_more,
        })
    }
}

fn address(text: &str) -> Result<Jid, OpsError> {
    let jid = text.trim().parse::<Jid>().map(|jid| jid.to_bare());
    jid.map_err(|error| OpsError::Field(text!("this is not an address: {error}")))
}

impl TracedMessage {
    fn of(message: FoundMessage, parties: &[Jid; 2]) -> Self {
        Self {
            from: parties[message.sender].to_string(),
            to: parties[1 - message.sender].to_string(),
            at: message.steps.first().map_or(0, |step| step.at),
            id: message.id,
            is_ambiguous: message.is_ambiguous,
            outcome: TraceOutcome::of(&message.steps),
            steps: message.steps.into_iter().map(StepInfo::of).collect(),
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

    /// Name for programs, such as `not-delivered`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Delivered => "delivered",
            Self::PassedOn => "passed-on",
            Self::Waiting => "waiting",
            Self::LeftForLogin => "left-for-login",
            Self::Held => "held",
            Self::NotDelivered => "not-delivered",
            Self::Unknown => "unknown",
        }
    }

    /// The outcome in words.
    #[must_use]
    pub fn text(self) -> Text {
        match self {
            Self::Delivered => text!("a device of the recipient has it"),
            Self::PassedOn => text!("this server has passed it on"),
            Self::Waiting => text!("it waits on this server"),
            Self::LeftForLogin => text!("a sleeping device finds it after its next login"),
            Self::Held => text!("it is held until the recipient accepts the sender"),
            Self::NotDelivered => text!("it was not delivered"),
            Self::Unknown => text!("the record does not say where it is"),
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

impl StepInfo {
    fn of(found: FoundStep) -> Self {
        let some = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            at: found.at,
            name: found.step.as_str(),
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
        Step::Waiting => text!("waits for a device that has lost its connection or sleeps"),
        Step::Sent => text!("sent to a device"),
        Step::SentAsCarbon if found.is_of_sender => text!("sent as a copy (carbon) to another device of the sender"),
        Step::SentAsCarbon => text!("sent as a copy (carbon) to a device"),
        Step::Acknowledged => text!("acknowledged by the device"),
        Step::Written => text!("written to the connection; this device sends no acknowledgements"),
        Step::NotAcknowledged => text!("the session has ended or given up waiting, without an acknowledgement"),
        Step::Fetched if found.is_of_sender => text!("fetched from the archive by a device of the sender"),
        Step::Fetched => text!("fetched from the archive by a device"),
        Step::LeftForLogin => text!("left for the next login of the sleeping device, which cannot resume its session"),
        Step::QueuedForServer => text!("waits for the connection to the recipient's server"),
        Step::SentToServer => text!("sent to the recipient's server"),
        Step::WrittenToServer => text!("sent to the recipient's server, which sends no acknowledgements"),
        Step::AcknowledgedByServer => text!("acknowledged by the recipient's server"),
        Step::SentToComponent => text!("handed to the component"),
        Step::QueuedForComponent => text!("waits for the connection of the component"),
        Step::PassedOnByRoom => {
            text!("passed on by the room; search for the room and the recipient to see its further way")
        }
        Step::Distributed => text!("sent by the room to all who were in it (occupants: {detail})"),
        Step::StoredInRoom => text!("stored in the history of the room"),
        Step::Pushed => text!("push notification sent to {detail}"),
        Step::PushAccepted => text!("push notification accepted by {detail}"),
        Step::PushFailed => text!("push notification failed: {detail}"),
        Step::NoPushService => text!("no push notification: the app has not registered for them"),
        Step::NoPushForKind => text!("no push notification: this kind of message wakes no device"),
        Step::NoPushAtLimit => text!("no push notification: a limit for notifications is reached"),
        Step::Refused => text!("refused with the error {detail}"),
        Step::ErrorReturned => text!("the recipient's side has answered with the error {detail}"),
        Step::BlockedByServer => text!("stopped by the block list of this server"),
        Step::BlockedByRecipient => text!("stopped, because the recipient has blocked the sender"),
        Step::UnknownAccount => text!("stopped, because the recipient's account does not exist"),
        Step::QuotaFull => text!("stopped, because the recipient's quota for offline messages has no room for it"),
        Step::InboxFull => text!("not sent to a device, because too much waits for it"),
        Step::NotStored => {
            text!("stopped, because no device takes it, and its kind or offline.policy forbids storing it")
        }
        Step::RateExceeded => text!("stopped, because the sender or its domain writes too much to strangers"),
    }
}

impl GapInfo {
    fn of(gap: &TraceGap) -> Self {
        let (name, text) = match gap.cause {
            GapCause::TooOld => ("too-old", text!("traces are not kept that long (trace.keep_days)")),
            GapCause::NotRecorded => (
                "not-recorded",
                text!("no server was running, or traces were switched off"),
            ),
            GapCause::Crash => (
                "crash",
                text!("a server has failed before it could store its last steps"),
            ),
            GapCause::SilentNode => (
                "silent-server",
                text!("a server of the cluster does not answer, or is too old to record steps"),
            ),
            GapCause::Overflow => ("overflow", text!("the database was too slow for all steps")),
            GapCause::OverflowOfStrangers => (
                "overflow-of-strangers",
                text!("strangers have sent too much to record; messages of contacts are not affected"),
            ),
            GapCause::OverflowOfRooms => (
                "overflow-of-rooms",
                text!("chat rooms have sent too much to record; other messages are not affected"),
            ),
            GapCause::EvictedOfRooms => (
                "evicted-of-rooms",
                text!("steps of chat rooms were deleted for lack of space; other messages are not affected"),
            ),
            GapCause::ShareUsed => (
                "share-used",
                text!("one of these addresses, or its domain, has caused more steps than are recorded in an hour"),
            ),
            GapCause::Evicted => (
                "evicted",
                text!("steps were deleted for lack of space (trace.max_bytes)"),
            ),
            GapCause::EvictedOfStrangers => (
                "evicted-of-strangers",
                text!("steps of strangers were deleted for lack of space; messages of contacts are not affected"),
            ),
        };
        Self {
            since: gap.since,
            until: gap.until,
            name,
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
            at: 0,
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
