//! Outgoing links. A link is the queue and connection state for one pair of local and remote domains.
//!
//! Each pair needs its own stream, because a stream authenticates a single domain. At most one task serves a link,
//! which keeps each sender's stanzas in order.
//!
//! The number of links is limited both in total and per *party*, which is the local account or remote domain that
//! caused a stanza to be sent (see `quotas`). Within those limits, a link connects immediately, so a user who sends to
//! unresponsive servers never delays other users.

mod outage;

use std::{borrow::Borrow, collections::HashMap, mem, net::SocketAddr, sync::Arc, time::Duration};

use base::limits::{Bound, Limit, Permit, Unit};
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError};
use stream::{QueueLimits, StanzaQueue};
use tokio::{
    sync::{Notify, OwnedMutexGuard},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use crate::{
    AuthMethod, Settings,
    failure::Failure,
    quotas::{LINKS, LinkPermit, MAX_LINKS, Party, QUEUE_DIVISOR, Quotas},
};
use outage::Outage;

/// Number of running links above which each new link evicts the least recently used stream. This stops streams to
/// thousands of bogus domains from crowding out legitimate ones.
const EVICTION_THRESHOLD: usize = 4_000;
/// Memory overhead per queued stanza, in addition to its content.
const STANZA_OVERHEAD_BYTES: usize = 512;

pub(crate) const QUEUE_LIMIT: Limit = Limit {
    name: "s2s_queue",
    subject: "Stanzas queued per outgoing s2s connection",
    unit: Unit::Count,
    bounds: &[
        ("connection", Bound::Property("s2s.max_queued")),
        ("remote domains", Bound::FractionOf("s2s.max_queued", QUEUE_DIVISOR)),
    ],
    when_exceeded: "The stanza is rejected.",
};

/// The local and remote domains that identify a link.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct DomainPair {
    pub(crate) local: String,
    pub(crate) remote: String,
}

impl DomainPair {
    /// Returns the pair for a stanza from a local sender to a remote recipient.
    pub(crate) fn from_jids(from: &Jid, to: &Jid) -> Self {
        Self {
            local: from.domain().to_owned(),
            remote: to.domain().to_owned(),
        }
    }
}

/// A stanza bound for a remote server. It counts toward its party's memory quota until dropped.
pub(crate) struct QueuedStanza {
    pub(crate) stanza: Stanza,
    queued_at: Instant,
    /// How long the stanza may stay queued while the remote server is unreachable. This is zero except for stanzas that
    /// a room sends to its occupants; see [`router::Router::retry_time`].
    retry_time: Duration,
    /// Like `retry_time`, but for a user's message, which only waits during the first moments of an outage and is never
    /// resent.
    pub(crate) hold_time: Duration,
    /// Whether the stanza was already written once to a stream that then failed.
    is_resend: bool,
    /// Whether the stanza results from a sender's action, as opposed to being requested by its recipient; see
    /// [`router::RoutingState::initiator`].
    pub(crate) has_initiator: bool,
    memory_permit: Option<Permit<String>>,
}

impl QueuedStanza {
    pub(crate) fn new(stanza: Stanza, retry_time: Duration) -> Self {
        Self {
            stanza,
            queued_at: Instant::now(),
            retry_time,
            hold_time: Duration::ZERO,
            is_resend: false,
            has_initiator: false,
            memory_permit: None,
        }
    }

    /// Returns whether to resend the stanza if its stream fails before it is acked.
    ///
    /// Only stanzas from rooms are resent, since clients deduplicate room messages by stanza ID (XEP-0359). Each is
    /// resent at most once, because the stanza itself may have caused the failure.
    pub(crate) fn can_resend(&self) -> bool {
        !self.retry_time.is_zero() && !self.is_resend
    }

    pub(crate) fn into_resend(mut self) -> Self {
        self.is_resend = true;
        self
    }
}

impl From<Stanza> for QueuedStanza {
    fn from(stanza: Stanza) -> Self {
        Self::new(stanza, Duration::ZERO)
    }
}

impl Borrow<Stanza> for QueuedStanza {
    fn borrow(&self) -> &Stanza {
        &self.stanza
    }
}

/// The reason a stanza could not be queued.
#[derive(Debug)]
pub(crate) struct Rejection {
    pub(crate) error: StanzaError,
    /// The limit that was hit, if the stanza's party exceeded its own quota.
    pub(crate) limit: Option<&'static Limit>,
}

impl Rejection {
    fn full(limit: Option<&'static Limit>, text: &'static str) -> Self {
        let error = StanzaError::with_text(Condition::ResourceConstraint, text);
        Self { error, limit }
    }
}

/// The queue and connection state for one domain pair. It outlives its stream in order to cache the last failure.
pub(crate) struct Link {
    pub(crate) pair: DomainPair,
    pub(crate) queue: StanzaQueue<QueuedStanza>,
    state: Mutex<State>,
    /// Held while a large response is being enqueued.
    response_lock: Arc<tokio::sync::Mutex<()>>,
    /// Notified to cut the reconnection backoff short.
    backoff_ended: Notify,
}

#[derive(Default)]
struct State {
    /// Whether a task is serving the link.
    is_running: bool,
    /// Charges the link to the party that started its task. Released once a different local account uses the open
    /// stream.
    permit: Option<LinkPermit>,
    stream: Option<OpenLink>,
    /// When the link last queued a stanza or opened its stream. `None` if it has since been asked to close.
    used_at: Option<Instant>,
    failure: Option<(Failure, Instant)>,
    /// When the current series of failed connection attempts began.
    failing_since: Option<Instant>,
    outage: Option<Outage>,
    /// Canceled to close the stream, either by an administrator or by eviction.
    closing: CancellationToken,
}

/// Diagnostic details about a link's open stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenLink {
    /// The remote server's socket address.
    pub(crate) address: SocketAddr,
    /// The method by which we authenticated.
    pub(crate) auth_method: AuthMethod,
    pub(crate) is_encrypted: bool,
    /// When the stream was opened.
    pub(crate) since: Timestamp,
}

/// A diagnostic snapshot of a link.
pub(crate) struct LinkReport {
    pub(crate) is_running: bool,
    pub(crate) stream: Option<OpenLink>,
    /// The most recent failure, unless a stream has been opened since.
    pub(crate) failure: Option<String>,
}

/// All outgoing links on this node.
#[derive(Default)]
pub(crate) struct Links {
    links: Mutex<HashMap<DomainPair, Arc<Link>>>,
    quotas: Quotas,
}

impl Links {
    /// Queues a stanza and charges it to `party`, if any. Returns the link if the caller must spawn a task to serve it.
    pub(crate) fn push(
        &self,
        pair: DomainPair,
        stanza: impl Into<QueuedStanza>,
        party: Option<Party<'_>>,
        settings: &Settings,
    ) -> Result<Option<Arc<Link>>, Rejection> {
        let queued: QueuedStanza = stanza.into();
        let mut links = self.links.lock();
        let link = links.get(&pair).cloned();
        let is_new = link.is_none();
        let link = link.unwrap_or_else(|| Arc::new(Link::new(pair)));
        let mut state = link.state.lock();

        state.expire_failures(settings);
        // A stanza that cannot wait out an outage is either rejected or triggers an immediate connection attempt.
        let is_urgent = queued.retry_time.is_zero() && !state.may_hold(&queued);
        if is_urgent && let Some(error) = state.recent_failure(settings) {
            return Err(Rejection { error, limit: None });
        }
        let permit = if state.is_running {
            None
        } else {
            self.acquire_link_permit(party, settings)?
        };
        if is_new {
            prune_idle(&mut links)?;
        }
        self.enqueue(&link, queued, party, settings)?;
        if is_urgent {
            link.end_backoff(&state);
        }

        state.used_at = Some(Instant::now());
        if mem::replace(&mut state.is_running, true) {
            let is_other_account =
                |permit: &LinkPermit| party.is_some_and(|sender| !sender.is_remote && sender != permit.party());
            if state.stream.is_some() && state.permit.as_ref().is_some_and(is_other_account) {
                state.permit = None;
            }
            return Ok(None);
        }

        state.permit = permit;
        drop(state);
        if is_new {
            links.insert(link.pair.clone(), link.clone());
        }
        self.evict_if_near_limit(&links, &link, settings);
        Ok(Some(link))
    }

    fn acquire_link_permit(
        &self,
        party: Option<Party<'_>>,
        settings: &Settings,
    ) -> Result<Option<LinkPermit>, Rejection> {
        let text = "you are sending to too many remote servers; try again later";
        let permit = party.map(|party| self.quotas.acquire_link(party, settings));
        permit.transpose().map_err(|limit| Rejection::full(limit, text))
    }

    fn enqueue(
        &self,
        link: &Link,
        mut queued: QueuedStanza,
        party: Option<Party<'_>>,
        settings: &Settings,
    ) -> Result<(), Rejection> {
        let text = "too many of your stanzas are queued for remote servers; try again later";
        let bytes = queued.stanza.size() + STANZA_OVERHEAD_BYTES;
        let memory = party.map(|party| self.quotas.acquire_bytes(party, bytes, settings));
        queued.memory_permit = memory.transpose().map_err(|limit| Rejection::full(limit, text))?;
        let mut limits = settings.queue;
        if party.is_some_and(|party| party.is_remote) {
            limits.stanzas /= QUEUE_DIVISOR;
        }
        link.queue.push(queued, limits).map_err(|_| {
            QUEUE_LIMIT.count_rejection();
            Rejection::full(None, "too many stanzas are queued for this domain")
        })
    }

    /// Records that a link's stream is open, clearing any failure or outage.
    pub(crate) fn set_open(&self, link: &Link, stream: OpenLink, settings: &Settings) {
        // Try eviction again: when this link started, all candidates may still have been connecting.
        self.evict_if_near_limit(&self.links.lock(), link, settings);
        let mut state = link.state.lock();
        state.stream = Some(stream);
        state.used_at = Some(Instant::now());
        state.failure = None;
        state.failing_since = None;
        state.outage = None;
    }

    /// Evicts one stream if the new link brings a quota close to its limit. Evicting early keeps slots free, so a
    /// party's stanzas are rejected only if it opens links faster than the evicted ones can close.
    fn evict_if_near_limit(&self, links: &HashMap<DomainPair, Arc<Link>>, new: &Link, settings: &Settings) {
        let state = new.state.lock();
        let permit = state.permit.as_ref();
        let is_remote = permit.is_some_and(|permit| permit.party().is_remote);
        let near_limit = permit.filter(|permit| self.quotas.is_party_near_limit(permit, settings));
        let origin = near_limit.map(|permit| permit.party().origin.to_owned());
        drop(state);
        if let Some(origin) = &origin {
            evict_lru(links, 0, |party| party == Some(Party { origin, is_remote }));
        } else if is_remote && self.quotas.are_domains_near_limit() {
            evict_lru(links, 0, |party| party.is_some_and(|party| party.is_remote));
        } else if links.len() > EVICTION_THRESHOLD {
            evict_lru(links, EVICTION_THRESHOLD, |_| true);
        }
    }

    pub(crate) fn get(&self, pair: &DomainPair) -> Option<Arc<Link>> {
        self.links.lock().get(pair).cloned()
    }

    /// Returns all links in arbitrary order.
    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        self.links.lock().values().cloned().collect()
    }
}

/// Removes idle links if the table is full. Fails if that frees no space.
fn prune_idle(links: &mut HashMap<DomainPair, Arc<Link>>) -> Result<(), Rejection> {
    if links.len() >= MAX_LINKS {
        links.retain(|_, link| link.state.lock().is_running);
    }
    if links.len() < MAX_LINKS {
        return Ok(());
    }
    LINKS.count_rejection();
    let text = "this server has too many connections to remote servers; try again later";
    Err(Rejection::full(None, text))
}

/// Closes the least recently used stream whose party satisfies `is_eligible`, provided that more than `threshold`
/// links are running.
///
/// Links in an outage are also eligible. The next stanza for an evicted link opens a new stream.
fn evict_lru(
    links: &HashMap<DomainPair, Arc<Link>>,
    threshold: usize,
    is_eligible: impl Fn(Option<Party<'_>>) -> bool,
) {
    let mut running = 0;
    let candidates = links.values().filter_map(|link| {
        let state = link.state.lock();
        running += usize::from(state.is_running);
        if state.stream.is_none() && state.outage.is_none() {
            return None;
        }
        let used_at = state.used_at?;
        is_eligible(state.permit.as_ref().map(LinkPermit::party)).then_some((used_at, link))
    });
    if let Some((_, link)) = candidates.min_by_key(|(used_at, _)| *used_at)
        && running > threshold
    {
        if let Some(outage) = &mut link.state.lock().outage {
            outage.is_evicted = true;
        }
        link.close();
    }
}

impl State {
    /// Returns the error from the last connection attempt if it is still too early to retry.
    fn recent_failure(&self, settings: &Settings) -> Option<StanzaError> {
        let (failure, at) = self.failure.as_ref()?;
        let is_idle = !self.is_running || self.is_backing_off();
        (is_idle && at.elapsed() < Duration::from_secs(settings.retry_secs)).then(|| failure.to_stanza_error())
    }

    /// Ends a series of failures that is too old to say anything about the remote server.
    fn expire_failures(&mut self, settings: &Settings) {
        let max_age = Duration::from_secs(settings.retry_secs + settings.hold_secs);
        if !self.is_running && self.failure.as_ref().is_none_or(|(_, at)| at.elapsed() > max_age) {
            self.failing_since = None;
        }
    }

    /// Returns whether a user's message may wait for another connection attempt, because the outage has only just begun.
    fn may_hold(&self, queued: &QueuedStanza) -> bool {
        let (Some((failure, _)), Some(failing_since)) = (&self.failure, self.failing_since) else {
            return false;
        };
        failure.is_transient() && failing_since.min(queued.queued_at).elapsed() < queued.hold_time
    }

    fn is_backing_off(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| outage.is_backing_off)
    }
}

impl Link {
    fn new(pair: DomainPair) -> Self {
        Self {
            pair,
            queue: StanzaQueue::default(),
            state: Mutex::default(),
            response_lock: Arc::default(),
            backoff_ended: Notify::new(),
        }
    }

    /// Waits until the remote server's queue quota has room for a large response. Other callers block until the
    /// returned guard is dropped.
    pub(crate) async fn reserve_response(&self, limits: QueueLimits) -> OwnedMutexGuard<()> {
        let permit = Arc::clone(&self.response_lock).lock_owned().await;
        // Leave headroom, because unacked stanzas also count toward the quota.
        let threshold = QueueLimits {
            stanzas: limits.stanzas / QUEUE_DIVISOR / 2,
            bytes: limits.bytes / QUEUE_DIVISOR / 2,
        };
        self.queue.until_half_empty(threshold).await;
        permit
    }

    /// Records that the stream has closed. Returns `true` if the queue is empty, in which case the link's task must
    /// exit.
    pub(crate) fn try_stop(&self) -> bool {
        let mut state = self.state.lock();
        state.stream = None;
        state.is_running = !self.queue.is_empty();
        if !state.is_running {
            state.permit = None;
        }
        !state.is_running
    }

    /// Waits until the queue is empty. Returns whether the stanzas were written to a stream rather than bounced.
    pub(crate) async fn wait_until_sent(&self) -> bool {
        self.queue.until_half_empty(QueueLimits { stanzas: 0, bytes: 0 }).await;
        self.state.lock().failure.is_none()
    }

    /// Returns the token that [`Link::close`] cancels.
    pub(crate) fn closing(&self) -> CancellationToken {
        self.state.lock().closing.clone()
    }

    /// Closes the stream and allows an immediate reconnection. Returns whether the link was running.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.state.lock();
        state.failure = None;
        state.used_at = None;
        mem::take(&mut state.closing).cancel();
        self.end_backoff(&state);
        state.is_running
    }

    pub(crate) fn report(&self) -> LinkReport {
        let state = self.state.lock();
        LinkReport {
            is_running: state.is_running && !state.is_backing_off(),
            stream: state.stream,
            failure: state.failure.as_ref().map(|(failure, _)| failure.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
