//! Outgoing connections by their pair of domains, and the stanzas that wait for them.
//!
//! Each pair has a stream of its own, because a stream proves one domain. The stanzas of a sender stay in their order.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError};
use stream::{QueueFull, QueueLimits, StanzaQueue};
use tokio::{sync::OwnedMutexGuard, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    Proof, Settings,
    failure::Failure,
    stanza_memory::{Full, LinkMemory, StanzaMemory},
};

/// Maximum number of pairs in memory. Users could name any number of domains, and each open stream takes 16 KB.
const LINKS_MAX: usize = 5_000;
/// Number of running links from which each new one closes the stream that was not used for the longest time. So streams
/// to thousands of invented domains do not keep others from being reached.
const RUNNING_LINKS_BEFORE_CLOSING: usize = 4_000;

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

/// The connection of one pair. It stays in memory without a stream, to remember the last failure.
pub(crate) struct Link {
    pub(crate) pair: Pair,
    pub(crate) queue: StanzaQueue,
    /// Memory of the stanzas in the queue, and of those that were taken from it and are not released yet.
    memory: LinkMemory,
    state: Mutex<State>,
    /// Held while a long answer is added to the queue.
    answering: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct State {
    /// Whether a task serves the link.
    is_running: bool,
    stream: Option<OpenLink>,
    /// Time of the last stanza, or at which the stream was opened. `None` if it was told to close since.
    used_at: Option<Instant>,
    failure: Option<(Failure, Instant)>,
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
    /// Microseconds since 1970.
    pub(crate) since: i64,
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
    memory: StanzaMemory,
}

impl Links {
    /// Adds a stanza to the queue of its pair. Returns the link if a task has to be started for it. `account` is
    /// the bare JID of the account that the stanza counts for, if any.
    pub(crate) fn push(
        &self,
        pair: Pair,
        stanza: Stanza,
        account: Option<&Jid>,
        settings: &Settings,
    ) -> Result<Option<Arc<Link>>, StanzaError> {
        let mut links = self.links.lock();
        if links.len() >= LINKS_MAX && !links.contains_key(&pair) {
            links.retain(|_, link| link.state.lock().is_running);
            if links.len() >= LINKS_MAX {
                let text = "this server has too many connections with other servers; try again later";
                return Err(StanzaError::with_text(Condition::ResourceConstraint, text));
            }
        }
        let link = links
            .entry(pair)
            .or_insert_with_key(|pair| Arc::new(Link::new(pair.clone(), self.memory.add_link())));
        let started = link.push(stanza, account, settings)?.then(|| link.clone());
        if started.is_some() && links.len() > RUNNING_LINKS_BEFORE_CLOSING {
            close_least_used(&links);
        }
        Ok(started)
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

/// If too many links are running, closes the open stream that was not used for the longest time. The next stanza for its
/// domain opens a new one.
fn close_least_used(links: &HashMap<Pair, Arc<Link>>) {
    let mut running = 0;
    let open = links.values().filter_map(|link| {
        let state = link.state.lock();
        running += usize::from(state.is_running);
        state.stream.and(state.used_at).map(|used_at| (used_at, link))
    });
    if let Some((_, link)) = open.min_by_key(|(used_at, _)| *used_at)
        && running > RUNNING_LINKS_BEFORE_CLOSING
    {
        link.close();
    }
}

impl Link {
    fn new(pair: Pair, memory: LinkMemory) -> Self {
        Self {
            pair,
            queue: StanzaQueue::default(),
            memory,
            state: Mutex::default(),
            answering: Arc::default(),
        }
    }

    /// Waits until there is room for a long answer. The next one waits until the permit is dropped.
    pub(crate) async fn reserve_answer(&self, limits: QueueLimits) -> OwnedMutexGuard<()> {
        let permit = Arc::clone(&self.answering).lock_owned().await;
        self.queue.until_half_empty(limits).await;
        permit
    }

    /// Adds a stanza. Returns whether a task has to be started.
    fn push(&self, stanza: Stanza, account: Option<&Jid>, settings: &Settings) -> Result<bool, StanzaError> {
        let mut state = self.state.lock();
        let pause = Duration::from_secs(settings.retry_secs);
        if let Some((failure, at)) = &state.failure
            && !state.is_running
            && at.elapsed() < pause
        {
            return Err(failure.error());
        }
        self.enqueue(stanza, account, settings.queue).map_err(|full| {
            let text = match full {
                Full::Link => "too many stanzas wait for the server of this domain",
                Full::Account => "too many of your stanzas wait for other servers; try again later",
            };
            StanzaError::with_text(Condition::ResourceConstraint, text)
        })?;
        state.used_at = Some(Instant::now());
        Ok(!mem::replace(&mut state.is_running, true))
    }

    fn enqueue(&self, stanza: Stanza, account: Option<&Jid>, limits: QueueLimits) -> Result<(), Full> {
        self.memory.reserve(stanza.size(), account)?;
        self.queue.push(stanza, limits).map_err(|QueueFull| {
            self.memory.release_newest();
            Full::Link
        })
    }

    /// Releases the memory of the oldest stanza that was in the queue. It is sent, and acknowledged if the other server
    /// does that, or it has returned to its sender.
    pub(crate) fn release_oldest(&self) {
        self.memory.release_oldest();
    }

    /// Records an open stream.
    pub(crate) fn set_open(&self, stream: OpenLink) {
        let mut state = self.state.lock();
        state.stream = Some(stream);
        state.used_at = Some(Instant::now());
        state.failure = None;
    }

    /// Records the end of a stream. Returns false if more stanzas wait; otherwise the task of the link ends.
    pub(crate) fn rest(&self) -> bool {
        let mut state = self.state.lock();
        state.stream = None;
        state.is_running = !self.queue.is_empty();
        !state.is_running
    }

    /// Records that the server cannot be reached, and returns the stanzas that wait for it. The task of the link ends.
    pub(crate) fn fail(&self, failure: Failure) -> VecDeque<Stanza> {
        let mut state = self.state.lock();
        state.stream = None;
        state.is_running = false;
        state.failure = failure.is_remote().then(|| (failure, Instant::now()));
        self.queue.take_all()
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
        state.is_running
    }

    /// State for operators.
    pub(crate) fn report(&self) -> LinkReport {
        let state = self.state.lock();
        LinkReport {
            is_running: state.is_running,
            stream: state.stream,
            failure: state.failure.as_ref().map(|(failure, _)| failure.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use protocol::{Element, MessageType};
    use tokio::time::timeout;

    use super::*;

    fn pair(remote: &str) -> Pair {
        Pair {
            local: "localhost".to_owned(),
            remote: remote.to_owned(),
        }
    }

    fn message() -> Stanza {
        Stanza::message(MessageType::Chat)
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_has_one_task_and_rests_without_stanzas() {
        let (links, settings) = (Links::default(), Settings::default());
        let link = links
            .push(pair("a.example"), message(), None, &settings)
            .unwrap()
            .unwrap();
        assert!(
            links
                .push(pair("a.example"), message(), None, &settings)
                .unwrap()
                .is_none()
        );
        assert!(
            links
                .push(pair("b.example"), message(), None, &settings)
                .unwrap()
                .is_some()
        );
        assert!(!link.rest(), "two stanzas wait");
        assert_eq!(link.queue.take_all().len(), 2);
        assert!(link.rest());
        assert!(
            links
                .push(pair("a.example"), message(), None, &settings)
                .unwrap()
                .is_some()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_failure_stanzas_return_at_once_for_a_while() {
        let (links, settings) = (Links::default(), Settings::default());
        let push = || links.push(pair("a.example"), message(), None, &settings);
        let link = push().unwrap().unwrap();
        assert_eq!(link.fail(Failure::not_found("no records")).len(), 1);
        assert_eq!(push().err().unwrap().condition, Condition::RemoteServerNotFound);
        assert_eq!(link.report().failure.as_deref(), Some("no records"));
        tokio::time::advance(Duration::from_secs(settings.retry_secs)).await;
        assert!(push().unwrap().is_some());

        link.fail(Failure::unreachable("silent"));
        assert_eq!(push().err().unwrap().condition, Condition::RemoteServerTimeout);
        link.close();
        assert!(push().unwrap().is_some(), "an operator wants another attempt");
    }

    #[tokio::test(start_paused = true)]
    async fn long_answers_come_one_after_another() {
        let (links, settings) = (Links::default(), Settings::default());
        let link = links
            .push(pair("a.example"), message(), None, &settings)
            .unwrap()
            .unwrap();
        let wait = || timeout(Duration::from_secs(1), link.reserve_answer(settings.queue));
        let first = wait().await.unwrap();
        assert!(wait().await.is_err());
        drop(first);
        assert!(wait().await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_links_is_limited_and_unused_ones_make_room() {
        let (links, settings) = (Links::default(), Settings::default());
        let push = |number: usize| links.push(pair(&format!("n{number}.example")), message(), None, &settings);
        for number in 0..LINKS_MAX {
            assert!(push(number).unwrap().is_some());
        }
        assert_eq!(push(LINKS_MAX).err().unwrap().condition, Condition::ResourceConstraint);
        assert!(push(0).unwrap().is_none(), "a known pair needs no room");
        let first = links.all().into_iter().next().unwrap();
        first.fail(Failure::unreachable("silent"));
        assert!(push(LINKS_MAX).unwrap().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn with_very_many_streams_a_new_one_closes_the_one_that_was_not_used_for_longest() {
        let (links, settings) = (Links::default(), Settings::default());
        let push = |number: usize| links.push(pair(&format!("n{number}.example")), message(), None, &settings);
        let mut closing = Vec::new();
        for number in 0..RUNNING_LINKS_BEFORE_CLOSING {
            let link = push(number).unwrap().unwrap();
            link.set_open(OpenLink {
                address: "192.0.2.1:5269".parse().unwrap(),
                proof: Proof::Dialback,
                is_encrypted: true,
                since: 0,
            });
            closing.push(link.closing());
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let closed = || -> Vec<usize> { (0..closing.len()).filter(|at| closing[*at].is_cancelled()).collect() };
        push(0).unwrap();
        assert!(closed().is_empty());
        push(RUNNING_LINKS_BEFORE_CLOSING).unwrap();
        push(RUNNING_LINKS_BEFORE_CLOSING + 1).unwrap();
        assert_eq!(closed(), [1, 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn full_queues_of_many_domains_do_not_fill_the_memory() {
        let (links, settings) = (Links::default(), Settings::default());
        let body = Element::new("body", "jabber:client").text("x".repeat(200_000));
        let long = message().child(&body);
        let push = |number: usize| links.push(pair(&format!("n{number}.example")), long.clone(), None, &settings);
        let count = (0..20)
            .map(|number| (0..).take_while(|_| push(number).is_ok()).count())
            .sum::<usize>();
        assert!(count * long.size() <= 32 << 20, "{count} stanzas");
        assert!(push(20).is_ok(), "another domain can be reached");

        for link in links.all() {
            let returned = link.fail(Failure::not_allowed());
            returned.iter().for_each(|_| link.release_oldest());
        }
        assert!((0..15).all(|_| push(0).is_ok()), "the memory is free again");
    }
}
