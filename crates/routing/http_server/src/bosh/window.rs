//! Requests of one session: their order, their repetitions, and their responses (XEP-0124 §8–§14). Knows neither
//! sockets nor the stream, and gets the time from its caller.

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
    agreement::Agreement,
    key_sequence::KeySequence,
    response::{BoshCondition, BoshResponse},
};

/// Number of polls in a row that may come too soon. Requests overtake each other, so that single ones seem to.
const EARLY_POLLS_MAX: u32 = 10;
/// Most repetitions of one request. Otherwise they would be a way around the limits on polls.
const REPETITIONS_MAX: u32 = 10;
/// Age of a response that the client has not received, after which it is told (§9.2). Younger ones are on their way.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// Time for the stream to answer the first request. A client that polls waits for it, too: it needs the features.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// Requests of one session. `R` is the way to the client that waits for a response.
pub(super) struct Window<R> {
    pub(super) agreement: Agreement,
    keys: KeySequence,
    /// Id of the first request.
    first: u64,
    /// Highest id up to which all requests were handled.
    handled: u64,
    /// Requests that came before an earlier one.
    early: BTreeMap<u64, Early<R>>,
    /// Handled requests without a response, oldest first.
    held: VecDeque<Held<R>>,
    /// The latest responses, oldest first.
    answered: VecDeque<Answered>,
    /// Responses to send now.
    due: Vec<(R, BoshResponse)>,
    /// Response that the client seems to have missed, with its age.
    missed: Option<(u64, Duration)>,
    last_contact: Instant,
    /// Longest silence that is allowed now.
    silence: Duration,
    last_request: Option<LastRequest>,
    /// Whether the latest response had payloads.
    has_sent_payloads: bool,
    early_polls: u32,
}

struct Early<R> {
    request: Request,
    reply: R,
}

struct Held<R> {
    rid: u64,
    content: u64,
    /// `None` if the client has closed the connection. It may repeat the request.
    reply: Option<R>,
    /// Time at which it gets a response in any case.
    until: Instant,
    repetitions: u32,
}

struct Answered {
    rid: u64,
    content: u64,
    at: Instant,
    response: BoshResponse,
}

/// The latest new request.
struct LastRequest {
    at: Instant,
    is_empty: bool,
}

impl<R> Window<R> {
    /// Creates the window of a session. `first` is the id of its first request, which must be passed to
    /// [`Window::receive`] like the others.
    pub(super) fn new(first: u64, agreement: Agreement, now: Instant) -> Self {
        Self {
            silence: agreement.inactivity,
            agreement,
            keys: KeySequence::default(),
            first,
            handled: first - 1,
            early: BTreeMap::new(),
            held: VecDeque::new(),
            answered: VecDeque::new(),
            due: Vec::new(),
            missed: None,
            last_contact: now,
            last_request: None,
            has_sent_payloads: false,
            early_polls: 0,
        }
    }

    /// Takes a request. It is handled in its turn; see [`Window::next_request`].
    ///
    /// # Errors
    /// The condition that ends the session. The request then waits for the last response, like the others.
    pub(super) fn receive(&mut self, request: Request, reply: R, now: Instant) -> Result<(), BoshCondition> {
        self.last_contact = now;
        if request.rid <= self.handled {
            return self.repeat(&request, reply, now);
        }
        if let Some(early) = self.early.get_mut(&request.rid) {
            let before = mem::replace(&mut early.reply, reply);
            self.due.push((before, BoshResponse::replaced(&self.agreement)));
            return Ok(());
        }
        let checked = self.check_new(&request, now);
        self.silence = self.agreement.inactivity;
        self.last_request = Some(LastRequest {
            at: now,
            is_empty: request.is_empty(),
        });
        self.early.insert(request.rid, Early { request, reply });
        checked
    }

    /// Checks the id of a new request, and whether the client sends too many (§11, §12, §14.2).
    fn check_new(&mut self, request: &Request, now: Instant) -> Result<(), BoshCondition> {
        // One more request may pause or end the session.
        let is_extra = matches!(request.action, Action::Pause(_) | Action::Terminate);
        let most = self.agreement.requests + usize::from(is_extra);
        if request.rid - self.handled > most as u64 {
            return Err(BoshCondition::ItemNotFound);
        }
        let unanswered = self.held.len() + self.early.len();
        if unanswered >= most {
            return Err(BoshCondition::PolicyViolation);
        }
        if !self.is_early_poll(request, unanswered + 1, now) {
            self.early_polls = 0;
            return Ok(());
        }
        self.early_polls += 1;
        if self.early_polls > EARLY_POLLS_MAX {
            return Err(BoshCondition::PolicyViolation);
        }
        Ok(())
    }

    /// Whether the client asks for payloads sooner than agreed, without need.
    fn is_early_poll(&self, request: &Request, unanswered: usize, now: Instant) -> bool {
        let Some(last) = &self.last_request else { return false };
        if !request.is_empty() || now - last.at >= self.agreement.polling {
            return false;
        }
        if self.agreement.is_polling() {
            last.is_empty && !self.has_sent_payloads
        } else {
            unanswered >= self.agreement.requests
        }
    }

    /// Handles a request that came before (§14.3): sends its response again, or moves the wait for it to the newest
    /// connection.
    fn repeat(&mut self, request: &Request, reply: R, now: Instant) -> Result<(), BoshCondition> {
        let (rid, content) = (request.rid, content_hash(request));
        // Another content is an error of the client, or comes from somebody else. The session goes on.
        let not_found = || BoshResponse::terminated(BoshCondition::ItemNotFound);
        if let Some(held) = self.held.iter_mut().find(|held| held.rid == rid) {
            if held.content != content {
                self.due.push((reply, not_found()));
                return Ok(());
            }
            held.repetitions += 1;
            held.until = held.until.max(now);
            let (before, repetitions) = (held.reply.replace(reply), held.repetitions);
            self.due
                .extend(before.map(|before| (before, BoshResponse::replaced(&self.agreement))));
            return if repetitions > REPETITIONS_MAX {
                Err(BoshCondition::PolicyViolation)
            } else {
                Ok(())
            };
        }
        match self.answered.iter().find(|answered| answered.rid == rid) {
            Some(answered) if answered.content == content => self.due.push((reply, answered.response.clone())),
            Some(_) => self.due.push((reply, not_found())),
            None => {
                self.due.push((reply, not_found()));
                return Err(BoshCondition::ItemNotFound);
            }
        }
        Ok(())
    }

    /// Returns the next request in order, if it has come. From now on it waits for its response.
    ///
    /// # Errors
    /// `item-not-found` if its key is wrong. That ends the session.
    pub(super) fn next_request(&mut self, now: Instant) -> Result<Option<Request>, BoshCondition> {
        let Some(Early { request, reply }) = self.early.remove(&(self.handled + 1)) else {
            return Ok(None);
        };
        self.handled = request.rid;
        let is_valid = self.keys.accept(&request);
        let mut wait = self.agreement.wait;
        if request.rid == self.first {
            wait = wait.max(FIRST_WAIT);
        }
        if self.find_missed(&request, now) {
            wait = Duration::ZERO;
        }
        self.held.push_back(Held {
            rid: request.rid,
            content: content_hash(&request),
            reply: Some(reply),
            until: now + wait,
            repetitions: 0,
        });
        if !is_valid {
            return Err(BoshCondition::ItemNotFound);
        }
        if let Action::Pause(secs) = request.action {
            self.pause(Duration::from_secs(secs), now);
        }
        Ok(Some(request))
    }

    /// Looks for a response that the client has not received, by its acknowledgement (§9.2).
    fn find_missed(&mut self, request: &Request, now: Instant) -> bool {
        let Some(ack) = request
            .ack
            .filter(|_| self.agreement.has_acks && request.rid != self.first)
        else {
            return false;
        };
        let missed = self.answered.iter().find(|answered| answered.rid - 1 == ack);
        let missed = missed.map(|answered| (answered.rid, now - answered.at));
        self.missed = missed.filter(|(_, age)| *age >= REPORT_DELAY);
        self.missed.is_some()
    }

    /// Answers all requests at once, and allows a longer silence (§10).
    fn pause(&mut self, silence: Duration, now: Instant) {
        while !self.held.is_empty() {
            self.answer(&[], now);
        }
        self.silence = silence.min(self.agreement.max_pause);
    }

    /// Forgets connections that clients have closed.
    pub(super) fn forget_closed(&mut self, now: Instant, mut is_closed: impl FnMut(&mut R) -> bool) {
        for held in &mut self.held {
            if held.reply.as_mut().is_some_and(&mut is_closed) {
                held.reply = None;
                self.last_contact = now;
            }
        }
    }

    /// Whether a client waits for a response, so that payloads can be sent.
    pub(super) fn can_answer(&self) -> bool {
        self.held.front().is_some_and(|held| held.reply.is_some())
    }

    /// Answers the oldest request.
    pub(super) fn answer(&mut self, payloads: &[Bytes], now: Instant) {
        self.answer_with(&[], payloads, now);
    }

    /// Like [`Window::answer`], with more attributes.
    pub(super) fn answer_with(&mut self, more: &[(&str, &str)], payloads: &[Bytes], now: Instant) {
        let Some(held) = self.held.pop_front() else { return };
        let numbers = self.numbers(held.rid);
        let mut attributes: Vec<_> = numbers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        attributes.extend(more);
        let response = BoshResponse::new(&self.agreement, &attributes, payloads);
        if self.answered.len() > self.agreement.requests {
            self.answered.pop_front();
        }
        self.answered.push_back(Answered {
            rid: held.rid,
            content: held.content,
            at: now,
            response: response.clone(),
        });
        self.has_sent_payloads = !payloads.is_empty();
        if let Some(reply) = held.reply {
            self.due.push((reply, response));
            self.last_contact = now;
        }
    }

    /// Attributes of the response to a request that tell numbers of requests (§9).
    fn numbers(&mut self, rid: u64) -> Vec<(&'static str, String)> {
        let mut numbers = Vec::new();
        if self.agreement.has_acks && (rid == self.first || self.handled != rid) {
            numbers.push(("ack", self.handled.to_string()));
        }
        if let Some((rid, age)) = self.missed.take() {
            numbers.push(("report", rid.to_string()));
            numbers.push(("time", age.as_millis().to_string()));
        }
        numbers
    }

    /// Whether the next response is the one to the first request, which has more attributes.
    pub(super) fn is_first_due(&self) -> bool {
        self.held.front().is_some_and(|held| held.rid == self.first)
    }

    /// Whether a request must be answered now, with payloads or without: it has waited long enough, or too many wait.
    pub(super) fn is_answer_due(&self, now: Instant) -> bool {
        let is_over = self.held.front().is_some_and(|held| held.until <= now);
        is_over || self.held.len() > self.agreement.hold.max(1)
    }

    /// Ends the session: the oldest request gets the last response, the others get empty ones (§13).
    pub(super) fn terminate(&mut self, condition: Option<BoshCondition>, payloads: &[Bytes]) {
        let held = mem::take(&mut self.held).into_iter().filter_map(|held| held.reply);
        let early = mem::take(&mut self.early).into_values().map(|early| early.reply);
        let mut response = BoshResponse::last(&self.agreement, condition, payloads);
        for reply in held.chain(early) {
            let next = BoshResponse::new(&self.agreement, &[], &[]);
            self.due.push((reply, mem::replace(&mut response, next)));
        }
    }

    /// Whether any client waits for a response, also to a request that came too early.
    pub(super) fn has_waiting_client(&self) -> bool {
        self.has_connection() || !self.early.is_empty()
    }

    /// Whether there are responses to send now.
    pub(super) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns the responses to send now.
    pub(super) fn take_due(&mut self) -> Vec<(R, BoshResponse)> {
        mem::take(&mut self.due)
    }

    /// Time at which [`Window::is_answer_due`] or [`Window::is_inactive`] becomes true, if nothing happens before.
    pub(super) fn deadline(&self) -> Instant {
        let silence = self.inactive_at();
        match self.held.front() {
            Some(held) if self.has_connection() => held.until,
            Some(held) => held.until.min(silence),
            None => silence,
        }
    }

    /// Whether the client was silent for too long.
    pub(super) fn is_inactive(&self, now: Instant) -> bool {
        !self.has_connection() && now >= self.inactive_at()
    }

    /// Time by which the next request must come, if none waits.
    pub(super) fn inactive_at(&self) -> Instant {
        self.last_contact + self.silence
    }

    fn has_connection(&self) -> bool {
        self.held.iter().any(|held| held.reply.is_some())
    }
}

/// Hash of what a request does. A repetition must do the same.
fn content_hash(request: &Request) -> u64 {
    let mut hasher = DefaultHasher::new();
    request.payloads.hash(&mut hasher);
    request.action.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
#[path = "window_tests.rs"]
mod tests;
