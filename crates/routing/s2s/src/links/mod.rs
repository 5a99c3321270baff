//! Outgoing connections by their pair of domains, and the stanzas that wait for them.
//!
//! Each pair has a stream of its own, because a stream proves one domain. The stanzas of a sender stay in their order.
//! The number of links is limited: in total, and for the party that has started them (`shares`). A link that is within
//! these limits connects at once, so nobody waits for the silent servers of somebody else.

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
    Proof, Settings,
    failure::Failure,
    shares::{LINKS, LINKS_MAX, LinkPermit, Party, QUEUE_DIVISOR, Shares},
};
use outage::Outage;

/// Number of running links from which each new one closes the stream that was not used for the longest time. So streams
/// to thousands of invented domains do not keep others from being reached.
const RUNNING_LINKS_BEFORE_CLOSING: usize = 4_000;
/// Memory that a waiting stanza needs besides its content, in bytes.
const QUEUED_BYTES: usize = 512;

pub(crate) const QUEUE: Limit = Limit {
    name: "s2s_queue",
    subject: "Stanzas that wait for one connection to another server",
    unit: Unit::Count,
    bounds: &[
        ("connection", Bound::Property("s2s.max_queued")),
        ("remote domains", Bound::PartOf("s2s.max_queued", QUEUE_DIVISOR)),
    ],
    excess: "The stanza is refused.",
};

/// A domain of this server, and one of another.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Pair {
    pub(crate) local: String,
    pub(crate) remote: String,
}

impl Pair {
    /// The domains of a stanza's sender, who is here, and of its recipient.
    pub(crate) fn of(from: &Jid, to: &Jid) -> Self {
        Self {
            local: from.domain().to_owned(),
            remote: to.domain().to_owned(),
        }
    }
}

/// A stanza for another server. It counts for its party until it is dropped.
pub(crate) struct Waiting {
    pub(crate) stanza: Stanza,
    since: Instant,
    /// See [`router::Router::retry_time`].
    retry_time: Duration,
    /// Whether it was written to a stream that broke.
    is_repeated: bool,
    /// See [`router::Flow::initiator`].
    pub(crate) has_initiator: bool,
    memory: Option<Permit<String>>,
}

impl Waiting {
    pub(crate) fn new(stanza: Stanza, retry_time: Duration) -> Self {
        Self {
            stanza,
            since: Instant::now(),
            retry_time,
            is_repeated: false,
            has_initiator: false,
            memory: None,
        }
    }

    /// Whether the stanza is sent again if its stream breaks before it is acknowledged. That happens once, because the
    /// stanza itself may break streams. Clients know a repeated message of a room by its ID (XEP-0359).
    pub(crate) fn can_repeat(&self) -> bool {
        !self.retry_time.is_zero() && !self.is_repeated
    }

    pub(crate) fn repeated(mut self) -> Self {
        self.is_repeated = true;
        self
    }
}

impl From<Stanza> for Waiting {
    fn from(stanza: Stanza) -> Self {
        Self::new(stanza, Duration::ZERO)
    }
}

impl Borrow<Stanza> for Waiting {
    fn borrow(&self) -> &Stanza {
        &self.stanza
    }
}

/// Reason why a stanza is not queued.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) error: StanzaError,
    /// The limit, if the party of the stanza has reached one.
    pub(crate) limit: Option<&'static Limit>,
}

impl Refusal {
    fn full(limit: Option<&'static Limit>, text: &'static str) -> Self {
        let error = StanzaError::with_text(Condition::ResourceConstraint, text);
        Self { error, limit }
    }
}

/// The connection of one pair. It stays in memory without a stream, to remember the last failure.
pub(crate) struct Link {
    pub(crate) pair: Pair,
    pub(crate) queue: StanzaQueue<Waiting>,
    state: Mutex<State>,
    /// Held while a long answer is added to the queue.
    answering: Arc<tokio::sync::Mutex<()>>,
    pause_ended: Notify,
}

#[derive(Default)]
struct State {
    /// Whether a task serves the link.
    is_running: bool,
    /// Of the party whose stanza has started that task, until a local account besides it uses the open stream.
    permit: Option<LinkPermit>,
    stream: Option<OpenLink>,
    /// Time of the last stanza, or at which the stream was opened. `None` if it was told to close since.
    used_at: Option<Instant>,
    failure: Option<(Failure, Instant)>,
    outage: Option<Outage>,
    /// Ends the stream when an operator closes it, or when there are too many.
    closing: CancellationToken,
}

/// An open stream, for operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenLink {
    /// Address of the other server.
    pub(crate) address: SocketAddr,
    /// Proof of this server's domain.
    pub(crate) proof: Proof,
    pub(crate) is_encrypted: bool,
    /// When the stream was opened.
    pub(crate) since: Timestamp,
}

/// State of a link, for operators.
pub(crate) struct LinkReport {
    pub(crate) is_running: bool,
    pub(crate) stream: Option<OpenLink>,
    /// The last failure, unless a stream was opened since.
    pub(crate) failure: Option<String>,
}

/// All links of this node.
#[derive(Default)]
pub(crate) struct Links {
    links: Mutex<HashMap<Pair, Arc<Link>>>,
    shares: Shares,
}

impl Links {
    /// Adds a stanza to the queue of its pair. Returns the link if a task has to be started for it. Without a party, the
    /// stanza counts for nobody.
    pub(crate) fn push(
        &self,
        pair: Pair,
        stanza: impl Into<Waiting>,
        party: Option<Party<'_>>,
        settings: &Settings,
    ) -> Result<Option<Arc<Link>>, Refusal> {
        let waiting: Waiting = stanza.into();
        let is_urgent = waiting.retry_time.is_zero();
        let mut links = self.links.lock();
        let link = links.get(&pair).cloned();
        let is_new = link.is_none();
        let link = link.unwrap_or_else(|| Arc::new(Link::new(pair)));
        let mut state = link.state.lock();
        if let Some(error) = state.recent_failure(settings).filter(|_| is_urgent) {
            return Err(Refusal { error, limit: None });
        }
        let permit = self.take_link(party.filter(|_| !state.is_running), settings)?;
        if is_new {
            forget_unused(&mut links)?;
        }
        self.enqueue(&link, waiting, party, settings)?;
        if is_urgent {
            link.end_pause(&state);
        }
        state.used_at = Some(Instant::now());
        if mem::replace(&mut state.is_running, true) {
            let is_other = |permit: &LinkPermit| party.is_some_and(|it| !it.is_remote && it != permit.party());
            if state.stream.is_some() && state.permit.as_ref().is_some_and(is_other) {
                state.permit = None;
            }
            return Ok(None);
        }
        state.permit = permit;
        drop(state);
        if is_new {
            links.insert(link.pair.clone(), link.clone());
        }
        self.make_room(&links, &link, settings);
        Ok(Some(link))
    }

    fn take_link(&self, party: Option<Party<'_>>, settings: &Settings) -> Result<Option<LinkPermit>, Refusal> {
        let text = "you are writing to too many other servers at the same time; try again later";
        let permit = party.map(|party| self.shares.take_link(party, settings));
        permit.transpose().map_err(|limit| Refusal::full(limit, text))
    }

    fn enqueue(
        &self,
        link: &Link,
        mut waiting: Waiting,
        party: Option<Party<'_>>,
        settings: &Settings,
    ) -> Result<(), Refusal> {
        let text = "too many of your stanzas wait for other servers; try again later";
        let bytes = waiting.stanza.size() + QUEUED_BYTES;
        let memory = party.map(|party| self.shares.take_bytes(party, bytes, settings));
        waiting.memory = memory.transpose().map_err(|limit| Refusal::full(limit, text))?;
        let mut limits = settings.queue;
        if party.is_some_and(|party| party.is_remote) {
            limits.stanzas /= QUEUE_DIVISOR;
        }
        link.queue.push(waiting, limits).map_err(|_| {
            QUEUE.count_refusal();
            Refusal::full(None, "too many stanzas wait for the server of this domain")
        })
    }

    /// Records an open stream.
    pub(crate) fn set_open(&self, link: &Link, stream: OpenLink, settings: &Settings) {
        // When the link was started, all others may have been connecting still.
        self.make_room(&self.links.lock(), link, settings);
        let mut state = link.state.lock();
        state.stream = Some(stream);
        state.used_at = Some(Instant::now());
        state.failure = None;
        state.outage = None;
    }

    /// Closes one stream if a new link is near a limit. So a party is refused only while it starts links faster than they
    /// end.
    fn make_room(&self, links: &HashMap<Pair, Arc<Link>>, new: &Link, settings: &Settings) {
        let state = new.state.lock();
        let permit = state.permit.as_ref();
        let is_remote = permit.is_some_and(|permit| permit.party().is_remote);
        let near_limit = permit.filter(|permit| self.shares.is_party_near_limit(permit, settings));
        let origin = near_limit.map(|permit| permit.party().origin.to_owned());
        drop(state);
        if let Some(origin) = &origin {
            close_least_used(links, 0, |party| party == Some(Party { origin, is_remote }));
        } else if is_remote && self.shares.are_domains_near_limit() {
            close_least_used(links, 0, |party| party.is_some_and(|party| party.is_remote));
        } else if links.len() > RUNNING_LINKS_BEFORE_CLOSING {
            close_least_used(links, RUNNING_LINKS_BEFORE_CLOSING, |_| true);
        }
    }

    /// The link of a pair, if there was any.
    pub(crate) fn get(&self, pair: &Pair) -> Option<Arc<Link>> {
        self.links.lock().get(pair).cloned()
    }

    /// All links, in no order.
    pub(crate) fn all(&self) -> Vec<Arc<Link>> {
        self.links.lock().values().cloned().collect()
    }
}

/// Makes room for one more pair, if the table is full.
fn forget_unused(links: &mut HashMap<Pair, Arc<Link>>) -> Result<(), Refusal> {
    if links.len() >= LINKS_MAX {
        links.retain(|_, link| link.state.lock().is_running);
    }
    if links.len() < LINKS_MAX {
        return Ok(());
    }
    LINKS.count_refusal();
    let text = "this server has too many connections with other servers; try again later";
    Err(Refusal::full(None, text))
}

/// If more than `running_max` links are running, closes the open stream of the chosen parties that was not used for the
/// longest time. The next stanza for its domain opens a new one. A link in an outage counts as open.
fn close_least_used(
    links: &HashMap<Pair, Arc<Link>>,
    running_max: usize,
    is_chosen: impl Fn(Option<Party<'_>>) -> bool,
) {
    let mut running = 0;
    let open = links.values().filter_map(|link| {
        let state = link.state.lock();
        running += usize::from(state.is_running);
        let used_at = (state.used_at).filter(|_| state.stream.is_some() || state.outage.is_some())?;
        is_chosen(state.permit.as_ref().map(LinkPermit::party)).then_some((used_at, link))
    });
    if let Some((_, link)) = open.min_by_key(|(used_at, _)| *used_at)
        && running > running_max
    {
        if let Some(outage) = &mut link.state.lock().outage {
            outage.is_evicted = true;
        }
        link.close();
    }
}

impl State {
    /// Error of the last attempt to connect, while it is too early for the next one.
    fn recent_failure(&self, settings: &Settings) -> Option<StanzaError> {
        let (failure, at) = self.failure.as_ref()?;
        let is_resting = !self.is_running || self.is_paused();
        (is_resting && at.elapsed() < Duration::from_secs(settings.retry_secs)).then(|| failure.error())
    }

    fn is_paused(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| outage.is_paused)
    }
}

impl Link {
    fn new(pair: Pair) -> Self {
        Self {
            pair,
            queue: StanzaQueue::default(),
            state: Mutex::default(),
            answering: Arc::default(),
            pause_ended: Notify::new(),
        }
    }

    /// Waits until the share of the other server has room for a long answer. The next one waits until the permit is
    /// dropped.
    pub(crate) async fn reserve_answer(&self, limits: QueueLimits) -> OwnedMutexGuard<()> {
        let permit = Arc::clone(&self.answering).lock_owned().await;
        // Stanzas that wait for an acknowledgement take a part of the share, too.
        let part = QueueLimits {
            stanzas: limits.stanzas / QUEUE_DIVISOR / 2,
            bytes: limits.bytes / QUEUE_DIVISOR / 2,
        };
        self.queue.until_half_empty(part).await;
        permit
    }

    /// Records the end of a stream. Returns false if more stanzas wait; otherwise the task of the link ends.
    pub(crate) fn rest(&self) -> bool {
        let mut state = self.state.lock();
        state.stream = None;
        state.is_running = !self.queue.is_empty();
        if !state.is_running {
            state.permit = None;
        }
        !state.is_running
    }

    /// Waits until no stanza waits. Returns whether a stream has taken them.
    pub(crate) async fn wait_until_sent(&self) -> bool {
        self.queue.until_half_empty(QueueLimits { stanzas: 0, bytes: 0 }).await;
        self.state.lock().failure.is_none()
    }

    /// Cancelled by [`Link::close`].
    pub(crate) fn closing(&self) -> CancellationToken {
        self.state.lock().closing.clone()
    }

    /// Closes the stream, and allows a new attempt at once. Returns whether there was a stream.
    pub(crate) fn close(&self) -> bool {
        let mut state = self.state.lock();
        state.failure = None;
        state.used_at = None;
        mem::take(&mut state.closing).cancel();
        self.end_pause(&state);
        state.is_running
    }

    /// State for operators.
    pub(crate) fn report(&self) -> LinkReport {
        let state = self.state.lock();
        LinkReport {
            is_running: state.is_running && !state.is_paused(),
            stream: state.stream,
            failure: state.failure.as_ref().map(|(failure, _)| failure.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
