//! The request window of a BOSH session (XEP-0124 §8–§14).
//!
//! Each request is handled once, in request ID (`rid`) order, even if it arrives out of order or is retransmitted. This
//! state machine performs no I/O, and the caller supplies the current time.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    mem,
    time::Duration,
};

use bytes::Bytes;
use protocol::xep::bosh::{Action, Request};
use tokio::time::Instant;

use super::{
    key_sequence::KeySequence,
    parameters::SessionParams,
    response::{BoshCondition, BoshResponse},
};

/// Number of consecutive premature polls to tolerate, since reordering can make an occasional poll look premature.
const MAX_EARLY_POLLS: u32 = 10;
/// Maximum retransmissions of a held request, which could otherwise be used to bypass the polling limit.
const MAX_RETRANSMISSIONS: u32 = 10;
/// Age at which an unacknowledged response is reported as missing (§9.2). More recent responses may still be in flight.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Time allowed for the stream to respond to the creation request. This applies even to polling clients, which need the
/// stream features.
const CREATION_REQUEST_WAIT: Duration = Duration::from_secs(5);

/// Tracks a session's requests and responses. `R` is the handle used to reply to a request.
pub(super) struct Window<R> {
    pub(super) params: SessionParams,
    keys: KeySequence,
    /// ID of the session creation request.
    first_rid: u64,
    /// Highest ID up to which all requests have been handled.
    last_handled_rid: u64,
    /// Requests that have been received but not yet handled, for example because they arrived out of order.
    pending: BTreeMap<u64, PendingRequest<R>>,
    /// Handled requests awaiting a response, oldest first.
    held: VecDeque<HeldRequest<R>>,
    /// Recent responses, cached for retransmission, oldest first.
    responses: VecDeque<CachedResponse>,
    /// Responses that are ready to send.
    ready_responses: Vec<(R, BoshResponse)>,
    /// Request ID and age of a response that the client appears to have missed.
    missed_response: Option<(u64, Duration)>,
    last_contact: Instant,
    /// The negotiated inactivity timeout, or the length of the current pause.
    inactivity_timeout: Duration,
    last_request: Option<LastRequest>,
    /// Whether the latest response had payloads.
    has_sent_payloads: bool,
    /// Number of consecutive polls that arrived before the polling interval had elapsed.
    early_polls: u32,
}

struct PendingRequest<R> {
    request: Request,
    reply: R,
}

struct HeldRequest<R> {
    rid: u64,
    content_hash: u64,
    /// `None` if the client has disconnected, in which case it may retransmit the request.
    reply: Option<R>,
    /// Time at which to respond even if there are no payloads.
    deadline: Instant,
    retransmissions: u32,
}

struct CachedResponse {
    rid: u64,
    content_hash: u64,
    sent_at: Instant,
    response: BoshResponse,
}

/// The most recent request that was not a retransmission.
struct LastRequest {
    received_at: Instant,
    is_empty: bool,
}

impl<R> Window<R> {
    /// Creates a window starting at `first_rid`, the ID of the session creation request. That request must still be passed
    /// to [`Window::receive`].
    pub(super) fn new(first_rid: u64, params: SessionParams, now: Instant) -> Self {
        Self {
            inactivity_timeout: params.inactivity,
            params,
            keys: KeySequence::default(),
            first_rid,
            last_handled_rid: first_rid - 1,
            pending: BTreeMap::new(),
            held: VecDeque::new(),
            responses: VecDeque::new(),
            ready_responses: Vec::new(),
            missed_response: None,
            last_contact: now,
            last_request: None,
            has_sent_payloads: false,
            early_polls: 0,
        }
    }

    /// Accepts a request, to be returned in order by [`Window::next_request`].
    ///
    /// # Errors
    ///
    /// Returns the condition with which the caller must terminate the session. The request still receives a response,
    /// like any other pending request.
    pub(super) fn receive(&mut self, request: Request, reply: R, now: Instant) -> Result<(), BoshCondition> {
        self.last_contact = now;
        if request.rid <= self.last_handled_rid {
            return self.handle_retransmission(&request, reply, now);
        }
        if let Some(pending) = self.pending.get_mut(&request.rid) {
            let previous = mem::replace(&mut pending.reply, reply);
            self.ready_responses
                .push((previous, BoshResponse::superseded(&self.params)));
            return Ok(());
        }
        let result = self.check_new(&request, now);
        self.inactivity_timeout = self.params.inactivity;
        self.last_request = Some(LastRequest {
            received_at: now,
            is_empty: request.is_empty(),
        });
        self.pending.insert(request.rid, PendingRequest { request, reply });
        result
    }

    /// Validates a new request's ID and checks for overactivity (§11, §12, §14.2).
    fn check_new(&mut self, request: &Request, now: Instant) -> Result<(), BoshCondition> {
        // One extra request is allowed if it pauses or terminates the session.
        let is_extra = matches!(request.action, Action::Pause(_) | Action::Terminate);
        let limit = self.params.requests + usize::from(is_extra);
        if request.rid - self.last_handled_rid > limit as u64 {
            return Err(BoshCondition::ItemNotFound);
        }
        let outstanding = self.held.len() + self.pending.len();
        if outstanding >= limit {
            return Err(BoshCondition::PolicyViolation);
        }
        if !self.is_early_poll(request, outstanding + 1, now) {
            self.early_polls = 0;
            return Ok(());
        }
        self.early_polls += 1;
        if self.early_polls > MAX_EARLY_POLLS {
            return Err(BoshCondition::PolicyViolation);
        }
        Ok(())
    }

    /// Returns whether `request` is an unnecessary poll sent before the polling interval has elapsed.
    fn is_early_poll(&self, request: &Request, outstanding: usize, now: Instant) -> bool {
        let Some(last) = &self.last_request else { return false };
        if !request.is_empty() || now - last.received_at >= self.params.polling {
            return false;
        }
        if self.params.is_polling() {
            last.is_empty && !self.has_sent_payloads
        } else {
            outstanding >= self.params.requests
        }
    }

    /// Handles a retransmitted request (§14.3) by resending the cached response or, if the request is still held,
    /// moving it to the new connection.
    fn handle_retransmission(&mut self, request: &Request, reply: R, now: Instant) -> Result<(), BoshCondition> {
        let rid = request.rid;
        let content = content_hash(request);
        // Mismatched content indicates a client bug or a forged request. Reject it without ending the session.
        let not_found = || BoshResponse::terminated(BoshCondition::ItemNotFound);
        if let Some(held) = self.held.iter_mut().find(|held| held.rid == rid) {
            if held.content_hash != content {
                self.ready_responses.push((reply, not_found()));
                return Ok(());
            }
            held.retransmissions += 1;
            held.deadline = held.deadline.max(now);
            let previous = held.reply.replace(reply);
            let retransmissions = held.retransmissions;
            self.ready_responses
                .extend(previous.map(|reply| (reply, BoshResponse::superseded(&self.params))));
            return if retransmissions > MAX_RETRANSMISSIONS {
                Err(BoshCondition::PolicyViolation)
            } else {
                Ok(())
            };
        }
        match self.responses.iter().find(|cached| cached.rid == rid) {
            Some(cached) if cached.content_hash == content => {
                self.ready_responses.push((reply, cached.response.clone()));
            }
            Some(_) => self.ready_responses.push((reply, not_found())),
            None => {
                self.ready_responses.push((reply, not_found()));
                return Err(BoshCondition::ItemNotFound);
            }
        }
        Ok(())
    }

    /// Returns the next request in sequence, if it has arrived, and holds it open for a response.
    ///
    /// # Errors
    ///
    /// Returns `item-not-found` if the request's key is invalid, which ends the session.
    pub(super) fn next_request(&mut self, now: Instant) -> Result<Option<Request>, BoshCondition> {
        let Some(PendingRequest { request, reply }) = self.pending.remove(&(self.last_handled_rid + 1)) else {
            return Ok(None);
        };
        self.last_handled_rid = request.rid;
        let is_valid = self.keys.accept(&request);
        let mut wait = self.params.wait;
        if request.rid == self.first_rid {
            wait = wait.max(CREATION_REQUEST_WAIT);
        }
        if self.detect_missed_response(&request, now) {
            wait = Duration::ZERO;
        }
        self.held.push_back(HeldRequest {
            rid: request.rid,
            content_hash: content_hash(&request),
            reply: Some(reply),
            deadline: now + wait,
            retransmissions: 0,
        });
        if !is_valid {
            return Err(BoshCondition::ItemNotFound);
        }
        if let Action::Pause(secs) = request.action {
            self.pause(Duration::from_secs(secs), now);
        }
        Ok(Some(request))
    }

    /// Returns whether the request's `ack` reveals a lost response, and records it for reporting (§9.2).
    fn detect_missed_response(&mut self, request: &Request, now: Instant) -> bool {
        if !self.params.has_acks || request.rid == self.first_rid {
            return false;
        }
        let Some(ack) = request.ack else { return false };

        let missed = self.responses.iter().find(|cached| cached.rid - 1 == ack);
        let missed = missed.map(|cached| (cached.rid, now - cached.sent_at));
        self.missed_response = missed.filter(|(_, age)| *age >= REPORT_DELAY);
        self.missed_response.is_some()
    }

    /// Responds to all held requests immediately and extends the inactivity timeout (§10).
    fn pause(&mut self, duration: Duration, now: Instant) {
        while !self.held.is_empty() {
            self.respond(&[], now);
        }
        self.inactivity_timeout = duration.min(self.params.max_pause);
    }

    /// Drops the reply handles of held requests whose connections have closed.
    pub(super) fn prune_closed(&mut self, now: Instant, mut is_closed: impl FnMut(&mut R) -> bool) {
        for held in &mut self.held {
            if held.reply.as_mut().is_some_and(&mut is_closed) {
                held.reply = None;
                self.last_contact = now;
            }
        }
    }

    /// Restarts the inactivity timeout if the next request in sequence is connected and waiting to be handled.
    pub(super) fn keep_alive_if_waiting(&mut self, now: Instant, is_closed: impl FnOnce(&R) -> bool) {
        let next = self.pending.get(&(self.last_handled_rid + 1));
        if next.is_some_and(|next| !is_closed(&next.reply)) {
            self.last_contact = now;
        }
    }

    /// Returns whether the oldest held request is still connected and can carry payloads.
    pub(super) fn can_respond(&self) -> bool {
        self.held.front().is_some_and(|held| held.reply.is_some())
    }

    /// Responds to the oldest held request.
    pub(super) fn respond(&mut self, payloads: &[Bytes], now: Instant) {
        self.respond_with(&[], payloads, now);
    }

    /// Like [`Window::respond`], but adds extra attributes to the `<body/>`.
    pub(super) fn respond_with(&mut self, extra: &[(&str, &str)], payloads: &[Bytes], now: Instant) {
        let Some(held) = self.held.pop_front() else { return };
        let acks = self.ack_attributes(held.rid);
        let mut attributes: Vec<_> = acks.iter().map(|(name, value)| (*name, value.as_str())).collect();
        attributes.extend(extra);
        let response = BoshResponse::new(&self.params, &attributes, payloads);
        if self.responses.len() > self.params.requests {
            self.responses.pop_front();
        }
        self.responses.push_back(CachedResponse {
            rid: held.rid,
            content_hash: held.content_hash,
            sent_at: now,
            response: response.clone(),
        });
        self.has_sent_payloads = !payloads.is_empty();
        if let Some(reply) = held.reply {
            self.ready_responses.push((reply, response));
            self.last_contact = now;
        }
    }

    /// Returns the acknowledgment attributes for the response to request `rid` (§9).
    fn ack_attributes(&mut self, rid: u64) -> Vec<(&'static str, String)> {
        let mut attributes = Vec::new();
        if self.params.has_acks && (rid == self.first_rid || self.last_handled_rid != rid) {
            attributes.push(("ack", self.last_handled_rid.to_string()));
        }
        if let Some((rid, age)) = self.missed_response.take() {
            attributes.push(("report", rid.to_string()));
            attributes.push(("time", age.as_millis().to_string()));
        }
        attributes
    }

    /// Returns whether the next response is the session creation response, which has extra attributes.
    pub(super) fn is_creation_response_next(&self) -> bool {
        self.held.front().is_some_and(|held| held.rid == self.first_rid)
    }

    /// Returns whether a response must be sent even without payloads, because a request has timed out or too many are
    /// held.
    pub(super) fn is_response_due(&self, now: Instant) -> bool {
        let is_expired = self.held.front().is_some_and(|held| held.deadline <= now);
        is_expired || self.held.len() > self.params.hold.max(1)
    }

    /// Ends the session, sending the terminal response to the oldest request and empty responses to the rest (§13).
    pub(super) fn terminate(&mut self, condition: Option<BoshCondition>, payloads: &[Bytes]) {
        let held = mem::take(&mut self.held).into_iter().filter_map(|held| held.reply);
        let pending = mem::take(&mut self.pending).into_values().map(|pending| pending.reply);
        let mut response = BoshResponse::terminal(&self.params, condition, payloads);
        for reply in held.chain(pending) {
            let next = BoshResponse::new(&self.params, &[], &[]);
            self.ready_responses.push((reply, mem::replace(&mut response, next)));
        }
    }

    /// Returns whether any request, including an out-of-order one, is waiting for a response.
    pub(super) fn has_waiting_client(&self) -> bool {
        self.has_connection() || !self.pending.is_empty()
    }

    /// Returns whether any responses are ready to send.
    pub(super) fn has_ready_responses(&self) -> bool {
        !self.ready_responses.is_empty()
    }

    /// Takes the responses that are ready to send.
    pub(super) fn take_ready_responses(&mut self) -> Vec<(R, BoshResponse)> {
        mem::take(&mut self.ready_responses)
    }

    /// Returns the time at which [`Window::is_response_due`] or [`Window::is_inactive`] will become true if nothing else
    /// happens.
    pub(super) fn deadline(&self) -> Instant {
        let inactive_at = self.inactive_at();
        match self.held.front() {
            Some(held) if self.has_connection() => held.deadline,
            Some(held) => held.deadline.min(inactive_at),
            None => inactive_at,
        }
    }

    /// Returns whether the inactivity timeout has expired.
    pub(super) fn is_inactive(&self, now: Instant) -> bool {
        !self.has_connection() && now >= self.inactive_at()
    }

    /// Returns the time by which the next request must arrive if none is being held.
    pub(super) fn inactive_at(&self) -> Instant {
        self.last_contact + self.inactivity_timeout
    }

    fn has_connection(&self) -> bool {
        self.held.iter().any(|held| held.reply.is_some())
    }
}

/// Hashes a request's payloads and action, which a retransmission must match.
fn content_hash(request: &Request) -> u64 {
    let mut hasher = DefaultHasher::new();
    request.payloads.hash(&mut hasher);
    request.action.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
