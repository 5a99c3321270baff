//! Identifies the messages that a client may be resending after its stream broke (XEP-0198), so that they are stored
//! once. This module only classifies messages; whoever stores one looks for the duplicate.
//!
//! Invariant: equal content alone never makes a message a resend, because scripts reuse both ID and text. It must
//! also arrive on a stream with stream management, and be the first with its fingerprint in one of these:
//!
//! - The *retransmission* after a resumption: the stanzas that the server had received but did not count in `h`.
//! - The *recovery period* of a session that starts soon after one of its account's streams broke (see
//!   `broken_streams`).
//!
//! A resend can also overtake its original, which waits in the socket buffer of a fenced node. Messages that a stream
//! reads just after a fence therefore need a lookup too.

mod broken_streams;

use std::{collections::BTreeSet, hash::Hasher as _, time::Duration};

use protocol::{Child, Jid, Kind, MessageType, Stanza, StanzaError, ns};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use storage::{LogId, Provenance, Storage, StoredMessage, WriteConditions};
use tokio::time::Instant;

use crate::{
    Account, AckGuard, Router, Session,
    message_store::{queue_error, settle_on_commit},
};
pub(crate) use broken_streams::{BrokenStreams, StreamNotice};

/// How long a broken stream is remembered, and how long a session that starts in that time may resend. A client holds
/// room messages back until it has rejoined, which a fence or a database outage can delay.
const RECOVERY_PERIOD: Duration = Duration::from_secs(180);
/// Time allowed for reading the input that accumulated during a fence.
const LATE_ORIGINAL_PERIOD: Duration = Duration::from_secs(10);
/// Maximum number of resends per retransmission or recovery period. Further messages are treated as new.
const MAX_RESENDS: usize = 4096;

/// Identifies a local client's message across resends.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct MessageIdentity {
    /// Stored with each of the message's rows.
    pub provenance: Provenance,
    /// Whether the message may have been stored already.
    pub needs_lookup: bool,
}

impl MessageIdentity {
    /// Queues a row for an archive that every node may write to, unless that archive already has the message. Settles
    /// `ack_guard` once either row is committed.
    ///
    /// # Errors
    /// Returns `resource-constraint` if the write queue is full.
    pub fn queue_once(
        self,
        storage: &Storage,
        row: StoredMessage,
        ack_guard: Option<AckGuard>,
    ) -> Result<(), StanzaError> {
        let conditions = WriteConditions {
            provenance: self.provenance,
            writer: None,
            unless_duplicate: self.needs_lookup,
        };
        storage
            .log()
            .append_conditional(row, Vec::new(), conditions, settle_on_commit(ack_guard))
            .map_err(|error| queue_error(&error))
    }

    /// Derives the identity of one copy of a multicast message. The sender's archive holds all of the copies, so they
    /// must not match each other.
    pub(crate) fn for_copy(mut self, copy: &Stanza, receipt: LogId) -> Self {
        let mut hasher = SipHasher13::new();
        hasher.write(&self.provenance.fingerprint.to_le_bytes());
        hasher.write(copy.to.as_ref().map_or("", Jid::as_str).as_bytes());
        self.provenance.fingerprint = hasher.finish().max(1);
        self.provenance.receipt = receipt;
        self
    }
}

/// Starts identifying a session's messages, because its client has enabled stream management.
pub fn on_enabled(router: &Router, session: &Session) {
    let recovery = router.broken_streams.start_recovery(session.account.id.get());
    let mut state = session.resends.lock();
    state.stream = router.storage().log().next_id().raw();
    if recovery.is_some() {
        state.suspicion.get_or_insert_default().recovery = recovery;
    }
}

/// Records a resumption in which only `handled` of the `received` stanzas were counted.
pub fn on_resumed(router: &Router, session: &Session, received: u32, handled: u32) {
    let stream = router.storage().log().next_id();
    session.resends.lock().resume(stream, received, handled);
}

/// Records a failed resumption. This applies to the whole account, because the client may lose this connection too
/// and then log in elsewhere without `<resume/>`.
///
/// Must complete before the client is sent `<failed/>`. It waits while this node is fenced and cannot notify its peers,
/// so a client that gives up still has its stream ID and attempts to resume on the next node.
pub async fn on_resume_failed(router: &Router, account: &Account) {
    router.wait_until_active().await;
    router.broken_streams.report_broken(account.id.get());
}

/// Records the end of a session's connection. `is_logout` means that the client closed the stream.
pub fn on_disconnected(router: &Router, session: &Session, is_logout: bool) {
    let account = session.account.id.get();
    let acked = session.pending_acks.last_reported();
    let state = session.resends.lock();
    let has_unacked = state.last_message.is_some_and(|last| is_after(last, acked));
    let recovery = state.recovery().cloned();
    drop(state);

    if has_unacked && !is_logout {
        router.broken_streams.report_broken(account);
    } else if let Some(recovery) = recovery {
        router.broken_streams.report_settled(account, &recovery);
    }
}

/// Records that a session is about to read the input that arrived while this node was fenced.
pub fn on_unfenced(session: &Session) {
    let mut state = session.resends.lock();
    if state.stream != 0 {
        state.suspicion.get_or_insert_default().late_until = Some(Instant::now() + LATE_ORIGINAL_PERIOD);
    }
}

/// Classifies the stanza with this sequence number. Must be called in stream order, before any stage changes it.
pub(crate) fn identify(storage: &Storage, session: &Session, stanza: &Stanza, number: u32) -> Option<MessageIdentity> {
    let mut state = session.resends.lock();
    if state.stream == 0 {
        return None;
    }
    state.expire(number);
    let fingerprint = fingerprint(&session.account.jid, stanza)?;
    Some(state.classify(fingerprint, number, storage.log().next_id()))
}

/// Hashes the parts of a message that a resend preserves. Returns `None` if it has no ID or nothing to store.
///
/// Fingerprints are stored, so they must not depend on the process or the platform.
fn fingerprint(account: &Jid, stanza: &Stanza) -> Option<u64> {
    let Kind::Message(kind) = stanza.kind else {
        return None;
    };
    let id = stanza.id.as_deref()?;
    if kind == MessageType::Error || stanza.children.iter().all(is_ephemeral) {
        return None;
    }

    let mut hasher = SipHasher13::new();
    for part in [account.as_str(), stanza.to.as_ref().unwrap_or(account).as_str(), id] {
        hasher.write(part.as_bytes());
        hasher.write_u8(0);
    }
    // XEP-0198 §5: a client may add the original timestamp when it resends.
    for child in stanza.children.iter().filter(|child| !child.is("delay", ns::DELAY)) {
        hasher.write(child.bytes());
    }
    Some(hasher.finish().max(1))
}

/// Returns whether no archive stores a message for the sake of this element. This is narrower than the rules for
/// user archives, because the compliance archive ignores storage hints.
fn is_ephemeral(child: &Child) -> bool {
    child.is_in(ns::CHAT_STATES)
        || child.is_in(ns::STANZA_IDS)
        || child.is("thread", ns::CLIENT)
        || (child.is_in(ns::HINTS) && child.name() != "store")
}

/// What one session's client may resend.
#[derive(Debug, Default)]
pub(crate) struct ResendState {
    /// See [`Provenance::stream`]. Zero without stream management.
    stream: i64,
    /// Sequence number of the latest message with a fingerprint.
    last_message: Option<u32>,
    /// Boxed, because few sessions have any.
    suspicion: Option<Box<Suspicion>>,
}

#[derive(Debug, Default)]
struct Suspicion {
    retransmission: Option<Retransmission>,
    recovery: Option<Recovery>,
    /// Until this time, a message may be a late original.
    late_until: Option<Instant>,
}

#[derive(Debug)]
struct Retransmission {
    /// The highest sequence number received on any earlier connection.
    last: u32,
    seen: BTreeSet<u64>,
}

#[derive(Debug, Clone)]
struct Recovery {
    until: Instant,
    /// Survives resumption, after which a repeat is still deliberate.
    seen: BTreeSet<u64>,
}

impl ResendState {
    fn resume(&mut self, stream: LogId, received: u32, handled: u32) {
        // The previous ID may come from a node whose clock is ahead.
        self.stream = stream.raw().max(self.stream + 1);
        let suspicion = self.suspicion.get_or_insert_default();
        let last = match suspicion.retransmission.take() {
            Some(unfinished) if is_after(unfinished.last, received) => unfinished.last,
            _ => received,
        };
        suspicion.retransmission = Some(Retransmission::new(last));
        self.expire(handled.wrapping_add(1));
    }

    /// Drops any suspicion that no longer applies to the stanza with this sequence number.
    fn expire(&mut self, number: u32) {
        let Some(suspicion) = &mut self.suspicion else {
            return;
        };
        let now = Instant::now();
        suspicion.retransmission.take_if(|range| is_after(number, range.last));
        suspicion.recovery.take_if(|recovery| recovery.until <= now);
        suspicion.late_until.take_if(|until| *until <= now);
        if suspicion.retransmission.is_none() && suspicion.recovery.is_none() && suspicion.late_until.is_none() {
            self.suspicion = None;
        }
    }

    fn classify(&mut self, fingerprint: u64, number: u32, receipt: LogId) -> MessageIdentity {
        self.last_message = Some(number);
        let mut may_be_resend = false;
        let mut may_be_late = false;
        if let Some(suspicion) = &mut self.suspicion {
            let is_first = |seen: &mut BTreeSet<u64>| seen.len() < MAX_RESENDS && seen.insert(fingerprint);
            if let Some(retransmission) = &mut suspicion.retransmission {
                may_be_resend |= is_first(&mut retransmission.seen);
            }
            if let Some(recovery) = &mut suspicion.recovery {
                may_be_resend |= is_first(&mut recovery.seen);
            }
            may_be_late = suspicion.late_until.is_some();
        }

        MessageIdentity {
            provenance: Provenance {
                receipt,
                stream: self.stream,
                fingerprint,
                may_be_resend,
            },
            needs_lookup: may_be_resend || may_be_late,
        }
    }

    fn recovery(&self) -> Option<&Recovery> {
        self.suspicion.as_ref()?.recovery.as_ref()
    }
}

impl Retransmission {
    fn new(last: u32) -> Self {
        Self {
            last,
            seen: BTreeSet::new(),
        }
    }
}

/// The resend state of a stream that is moving to another node.
#[derive(Debug, Serialize, Deserialize)]
pub struct ResendSnapshot {
    stream: i64,
    last_retransmitted: Option<u32>,
    recovery: Option<(TimeLeft, Vec<u64>)>,
}

impl ResendSnapshot {
    /// Captures a session's state. Call this after [`on_resumed`].
    #[must_use]
    pub fn capture(session: &Session) -> Self {
        let state = session.resends.lock();
        let suspicion = state.suspicion.as_ref();
        let retransmission = suspicion.and_then(|suspicion| suspicion.retransmission.as_ref());
        Self {
            stream: state.stream,
            last_retransmitted: retransmission.map(|range| range.last),
            recovery: state
                .recovery()
                .map(|recovery| (TimeLeft::until(recovery.until), recovery.seen.iter().copied().collect())),
        }
    }

    /// Applies the state to the session on the new node.
    pub fn restore(self, session: &Session) {
        let mut state = session.resends.lock();
        state.stream = self.stream;
        state.last_message = self.last_retransmitted;
        if let Some(last) = self.last_retransmitted {
            state.suspicion.get_or_insert_default().retransmission = Some(Retransmission::new(last));
        }
        if let Some((time_left, seen)) = self.recovery {
            state.suspicion.get_or_insert_default().recovery = Some(Recovery {
                until: time_left.deadline(),
                seen: seen.into_iter().collect(),
            });
        }
    }
}

/// A deadline on the wire, in microseconds from now, which makes it independent of the nodes' clocks.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct TimeLeft(u32);

impl TimeLeft {
    fn until(deadline: Instant) -> Self {
        let left = deadline.saturating_duration_since(Instant::now());
        Self(u32::try_from(left.as_micros()).unwrap_or(u32::MAX))
    }

    fn deadline(self) -> Instant {
        Instant::now() + Duration::from_micros(self.0.into())
    }
}

/// Compares sequence numbers, which wrap around (XEP-0198 §4).
fn is_after(number: u32, other: u32) -> bool {
    number.wrapping_sub(other).cast_signed() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: LogId = LogId::from_raw(1);

    fn is_resend(state: &mut ResendState, fingerprint: u64, number: u32) -> bool {
        state.expire(number);
        state.classify(fingerprint, number, ID).provenance.may_be_resend
    }

    #[test]
    fn fingerprint_covers_only_what_a_resend_preserves() {
        let account: Jid = "a@x".parse().expect("valid JID");
        let hash = |xml: &str| fingerprint(&account, &Stanza::parse(xml.as_bytes()).expect("valid stanza"));
        let original = "<message from='a@x/one' to='b@x' id='1'><body>hi</body></message>";
        let changed = |old: &str, new: &str| hash(&original.replace(old, new));

        assert_eq!(changed("/one", "/two"), hash(original));
        assert_eq!(
            changed("<body>", "<delay xmlns='urn:xmpp:delay'/><body>"),
            hash(original)
        );
        for (old, new) in [("b@x", "c@x"), ("'1'", "'2'"), ("hi", "ho")] {
            assert_ne!(changed(old, new), hash(original), "{new}");
        }
        assert_eq!(changed(" id='1'", ""), None);
        let typing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
        assert_eq!(changed("<body>hi</body>", typing), None);
    }

    #[test]
    fn interrupted_retransmission_continues_after_next_resumption() {
        for start in [0, u32::MAX - 1] {
            let number = |offset: u32| start.wrapping_add(offset);
            let mut state = ResendState::default();
            state.resume(ID, number(3), number(0));
            assert!(is_resend(&mut state, 7, number(1)));

            state.resume(ID, number(1), number(1));
            assert!(is_resend(&mut state, 8, number(2)));
            assert!(!is_resend(&mut state, 8, number(3)));
            assert!(!is_resend(&mut state, 9, number(4)));
            assert!(state.suspicion.is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn recovery_period_survives_resumption_and_expires() {
        let mut state = ResendState::default();
        state.suspicion.get_or_insert_default().recovery = Some(Recovery {
            until: Instant::now() + RECOVERY_PERIOD,
            seen: BTreeSet::new(),
        });
        assert!(is_resend(&mut state, 7, 1));

        state.resume(ID, 1, 1);
        assert!(!is_resend(&mut state, 7, 2));
        assert!(is_resend(&mut state, 8, 3));

        tokio::time::advance(RECOVERY_PERIOD).await;
        assert!(!is_resend(&mut state, 9, 4));
        assert!(state.suspicion.is_none());
    }
}
