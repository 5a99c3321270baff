//! Outgoing connections by their pair of domains, and the stanzas that wait for them.
//!
//! Each pair has a stream of its own, because a stream proves one domain. The stanzas of a sender stay in their order.
//! The number of links is limited: in total, and for the account that has started them.

use std::{
    collections::{HashMap, VecDeque},
    mem,
    net::SocketAddr,
    sync::{Arc, Weak},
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
/// When less than a sixth of an account's limit is free, each new link closes its least used stream.
const ACCOUNT_FREE_DIVISOR: usize = 6;
/// Memory that a waiting stanza needs besides its content, in bytes.
const QUEUED_BYTES: usize = 512;
/// Shortest time between two log lines about accounts that have reached a limit.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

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
    /// Bare JID of the account whose stanza has started that task, until another account uses the open stream.
    starter: Option<Jid>,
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
    /// Links by the account that has started them. Some may have ended since.
    started: Mutex<HashMap<Jid, Vec<Weak<Link>>>>,
    memory: StanzaMemory,
    /// Time of the last log line about an account that has reached a limit.
    logged_at: Mutex<Option<Instant>>,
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
        let known = links.get(&pair);
        if let Some(error) = known.and_then(|link| link.recent_failure(settings)) {
            return Err(error);
        }
        if let Some(account) = account
            && !known.is_some_and(|link| link.state.lock().is_running)
        {
            self.make_room_for(account, settings.account_links)?;
        }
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
        match link.push(stanza, account, settings) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(full) => return Err(self.refusal(full, account)),
        }
        let link = link.clone();
        if let Some(account) = account {
            self.record_start(account, &link);
        }
        if links.len() > RUNNING_LINKS_BEFORE_CLOSING {
            close_least_used(links.values(), RUNNING_LINKS_BEFORE_CLOSING);
        }
        Ok(Some(link))
    }

    /// Checks that an account may start another link. Near its limit, one of its streams is closed. So it is refused only
    /// while it starts links faster than they end.
    fn make_room_for(&self, account: &Jid, links_max: usize) -> Result<(), StanzaError> {
        let mut started = self.started.lock();
        let Some(own) = started.get_mut(account) else {
            return Ok(());
        };
        own.retain(|link| is_started_by(link, account));
        let own: Vec<Arc<Link>> = own.iter().filter_map(Weak::upgrade).collect();
        close_least_used(&own, links_max - links_max / ACCOUNT_FREE_DIVISOR - 1);
        if own.len() < links_max {
            return Ok(());
        }
        self.log_limit(account, "s2s.user_max_connections");
        let text = "you are writing to too many other servers at the same time; try again later";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    fn record_start(&self, account: &Jid, link: &Arc<Link>) {
        let mut started = self.started.lock();
        // Accounts without links are removed before the table grows.
        if started.len() == started.capacity() {
            started.retain(|account, own| own.iter().any(|link| is_started_by(link, account)));
        }
        started.entry(account.clone()).or_default().push(Arc::downgrade(link));
    }

    /// Error for a stanza that finds no room.
    fn refusal(&self, full: Full, account: Option<&Jid>) -> StanzaError {
        let text = match (full, account) {
            (Full::Account, Some(account)) => {
                self.log_limit(account, "s2s.user_max_waiting_bytes");
                "too many of your stanzas wait for other servers; try again later"
            }
            _ => "too many stanzas wait for the server of this domain",
        };
        StanzaError::with_text(Condition::ResourceConstraint, text)
    }

    /// Tells the operator about a limit, because senders of presence and notifications get no error.
    fn log_limit(&self, account: &Jid, property: &str) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                target: "s2s", %account, property,
                "did not send a stanza to another domain: the sender has reached a limit; raise the property to allow more"
            );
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

/// Whether the link is running, and the account has started it.
fn is_started_by(link: &Weak<Link>, account: &Jid) -> bool {
    link.upgrade().is_some_and(|link| {
        let state = link.state.lock();
        state.is_running && state.starter.as_ref() == Some(account)
    })
}

/// If more than `running_max` of the links are running, closes the open stream that was not used for the longest time. The
/// next stanza for its domain opens a new one.
fn close_least_used<'a>(links: impl IntoIterator<Item = &'a Arc<Link>>, running_max: usize) {
    let mut running = 0;
    let open = links.into_iter().filter_map(|link| {
        let state = link.state.lock();
        running += usize::from(state.is_running);
        state.stream.and(state.used_at).map(|used_at| (used_at, link))
    });
    if let Some((_, link)) = open.min_by_key(|(used_at, _)| *used_at)
        && running > running_max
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

    /// Error of the last attempt to connect, while it is too early for the next one.
    fn recent_failure(&self, settings: &Settings) -> Option<StanzaError> {
        let state = self.state.lock();
        let (failure, at) = state.failure.as_ref()?;
        (!state.is_running && at.elapsed() < Duration::from_secs(settings.retry_secs)).then(|| failure.error())
    }

    /// Adds a stanza. Returns whether a task has to be started.
    fn push(&self, stanza: Stanza, account: Option<&Jid>, settings: &Settings) -> Result<bool, Full> {
        let mut state = self.state.lock();
        self.memory
            .reserve(stanza.size() + QUEUED_BYTES, account, settings.account_bytes)?;
        self.queue.push(stanza, settings.queue).map_err(|QueueFull| {
            self.memory.release_newest();
            Full::Link
        })?;
        state.used_at = Some(Instant::now());
        let is_start = !mem::replace(&mut state.is_running, true);
        if is_start {
            state.starter = account.cloned();
        } else if state.stream.is_some() && account.is_some() && state.starter.as_ref() != account {
            state.starter = None;
        }
        Ok(is_start)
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

    fn open() -> OpenLink {
        OpenLink {
            address: "192.0.2.1:5269".parse().unwrap(),
            proof: Proof::Dialback,
            is_encrypted: true,
            since: 0,
        }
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
            link.set_open(open());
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
    async fn one_account_starts_few_links_and_its_unused_ones_make_room() {
        let [mallory, romeo] = ["mallory@localhost", "romeo@localhost"].map(|jid| jid.parse::<Jid>().unwrap());
        let settings = Settings {
            account_links: 6,
            ..Settings::default()
        };
        let links = Links::default();
        let push =
            |number: usize, account| links.push(pair(&format!("n{number}.example")), message(), account, &settings);
        let own: Vec<Arc<Link>> = (0..6)
            .map(|number| push(number, Some(&mallory)).unwrap().unwrap())
            .collect();
        let refused = push(6, Some(&mallory)).err().unwrap();
        assert_eq!(refused.condition, Condition::ResourceConstraint);
        assert_eq!(links.all().len(), 6);
        let of_romeo = push(6, Some(&romeo)).unwrap().unwrap();
        assert!(push(7, None).unwrap().is_some());
        for running in [0, 6, 7] {
            assert!(push(running, Some(&mallory)).unwrap().is_none());
        }

        for link in [&of_romeo, &own[2], &own[1]] {
            link.set_open(open());
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let closing = [&of_romeo, &own[2], &own[1]].map(|link| link.closing());
        let closed = || closing.each_ref().map(CancellationToken::is_cancelled);
        assert!(push(8, Some(&mallory)).is_err());
        assert_eq!(closed(), [false, true, false]);
        own[2].queue.take_all();
        assert!(own[2].rest());
        assert!(push(2, Some(&romeo)).unwrap().is_some(), "now it counts for Romeo");
        assert!(push(8, Some(&mallory)).unwrap().is_some());
        assert_eq!(closed(), [false, true, true], "closing begins below the limit");

        assert!(push(9, Some(&mallory)).is_err());
        push(1, Some(&romeo)).unwrap();
        assert!(push(9, Some(&mallory)).is_ok(), "a shared stream counts for nobody");
    }

    #[tokio::test(start_paused = true)]
    async fn accounts_without_links_are_forgotten() {
        let (links, settings) = (Links::default(), Settings::default());
        for number in 0..1000 {
            let account: Jid = format!("u{number}@localhost").parse().unwrap();
            let link = links.push(pair("a.example"), message(), Some(&account), &settings);
            link.unwrap().unwrap().fail(Failure::not_allowed());
        }
        assert!(links.started.lock().len() < 10);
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
