//! Keeps a share of the population online and chatting while nodes come and go.
//!
//! Unlike the `Driver`, a swarm never waits for an operation and survives errors. It reports what happened as a
//! [`Status`], and leaves the verdict to whoever sees the whole population.

use super::clients::Clients;
use super::driver::{POLL_INTERVAL, STRIDE};
use super::ledger::Event;
use super::population::{Population, ROOMS_PER_ACCOUNT};
use super::tally::Kind;
use crate::client::{Fleet, Goal, Target};
use crate::scram::client::KeyCache;
use crate::wire::EventLoop;
use std::collections::{HashMap, HashSet, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Delay before a client whose login failed tries again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Clients that log in again whenever they are disconnected. Each account must have one device.
pub(crate) struct Swarm<'a> {
    event_loop: EventLoop,
    fleet: Fleet<'a, Clients>,
    members: Vec<usize>,
    /// Maximum number of concurrent logins.
    concurrency: usize,
    /// Disconnected sessions, with the time from which each may connect.
    waiting: VecDeque<(Instant, usize)>,
    /// The nodes that new connections go to, in rotation.
    destinations: VecDeque<SocketAddr>,
    /// The node that each connected session is on.
    locations: HashMap<usize, SocketAddr>,
    /// Sessions that are logging out, or are still connected to a node that is about to stop.
    doomed: HashSet<usize>,
    chats: Metronome,
    posts: Metronome,
    logouts: Metronome,
    /// What has happened since the last report.
    status: Status,
}

/// A swarm's state, and what has happened since its previous report.
#[derive(Debug, Default)]
pub(crate) struct Status {
    /// Sessions that have not finished logging in, or are on a node that is about to stop.
    pub(crate) unsettled: usize,
    /// Presence and PEP items that connected sessions lack.
    pub(crate) missing_facts: usize,
    /// Messages that are waiting to be sent or acknowledged.
    pub(crate) unacknowledged: usize,
    /// Sessions that were disconnected because their node stopped, or that logged out.
    pub(crate) displaced: usize,
    /// Sessions that were disconnected although their node kept running.
    pub(crate) bystanders: usize,
    pub(crate) failed_logins: usize,
    /// Error stanzas, including bounced messages, and stanzas that have no place in the workload.
    pub(crate) errors: usize,
    /// Times that a client was removed from a room, and joined again.
    pub(crate) rejoins: usize,
    /// An example of each kind of problem.
    pub(crate) notes: Vec<String>,
    pub(crate) events: Vec<Event>,
}

impl<'a> Swarm<'a> {
    /// Creates a swarm whose `members` log in at the addresses of `target`, at most `concurrency` at a time.
    pub(crate) fn new(
        population: Population,
        members: Vec<usize>,
        concurrency: usize,
        target: &'a Target,
        keys: &'a mut KeyCache,
    ) -> anyhow::Result<Self> {
        let mut clients = Clients::new(population);
        clients.events = Some(Vec::new());
        let now = Instant::now();
        Ok(Self {
            event_loop: EventLoop::new()?,
            fleet: Fleet::new(target, keys, population.sessions(), u32::MAX, clients)?,
            concurrency,
            waiting: members.iter().map(|session| (now, *session)).collect(),
            members,
            destinations: target.addresses.iter().copied().collect(),
            locations: HashMap::new(),
            doomed: HashSet::new(),
            chats: Metronome::new(0.0),
            posts: Metronome::new(0.0),
            logouts: Metronome::new(0.0),
            status: Status::default(),
        })
    }

    /// Sets the number of one-to-one exchanges and of room messages per second.
    pub(crate) fn set_traffic(&mut self, chats: f64, posts: f64) {
        self.chats = Metronome::new(chats);
        self.posts = Metronome::new(posts);
    }

    /// Sets the number of clients per second that log out and in again.
    pub(crate) fn set_churn(&mut self, reconnects: f64) {
        self.logouts = Metronome::new(reconnects);
    }

    /// Announces that `node` is about to stop, and that its clients should reconnect to `destinations`.
    pub(crate) fn expect_outage(&mut self, node: SocketAddr, destinations: &[SocketAddr]) {
        self.destinations = destinations.iter().copied().collect();
        let affected = self.locations.iter().filter(|(_, location)| **location == node);
        self.doomed.extend(affected.map(|(session, _)| *session));
    }

    /// Starts what is due and handles the events that arrive first. Returns within a few milliseconds.
    pub(crate) fn step(&mut self) -> anyhow::Result<()> {
        self.connect_waiting()?;

        let mut wake_at = Instant::now() + POLL_INTERVAL;
        let members = &self.members;
        let member = |turn: usize| members[turn * STRIDE % members.len()];
        self.fleet.run_action(&mut self.event_loop, |clients, sessions, out| {
            // A client that is not online skips its turn.
            while let Some(turn) = self.chats.take_turn() {
                if clients.is_online(member(turn)) {
                    clients.chat(member(turn), sessions, out);
                }
            }
            while let Some(turn) = self.posts.take_turn() {
                if clients.is_online(member(turn)) {
                    clients.post(member(turn), turn % ROOMS_PER_ACCOUNT, sessions, out);
                }
            }
            while let Some(turn) = self.logouts.take_turn() {
                // The opposite order keeps logouts from running in lockstep with the senders.
                let session = members[members.len() - 1 - turn % members.len()];
                if clients.is_online(session) && self.doomed.insert(session) {
                    sessions.close(session, out);
                }
            }
            let deadlines = [clients.send_due(sessions, out), self.chats.due(), self.posts.due()];
            wake_at = deadlines.into_iter().flatten().fold(wake_at, Instant::min);
        });

        let timeout = wake_at.saturating_duration_since(Instant::now());
        self.event_loop.run_once(&mut self.fleet, Some(timeout))?;
        self.requeue_closed();
        Ok(())
    }

    pub(crate) fn report(&mut self) -> Status {
        let clients = &mut self.fleet.handler;
        let tally = std::mem::take(&mut clients.tally);
        let mut status = std::mem::take(&mut self.status);
        status.unsettled = self.waiting.len() + clients.logins_in_flight + self.doomed.len();
        status.missing_facts = clients.missing_facts;
        status.unacknowledged = clients.unacknowledged();
        status.errors = usize::try_from(tally.get(Kind::Error) + tally.get(Kind::Other)).unwrap_or(usize::MAX);
        status.rejoins = std::mem::take(&mut clients.rejoins);
        status.notes.extend(clients.first_unexpected.take());
        status.events = clients.events.replace(Vec::new()).unwrap_or_default();
        status
    }

    /// Describes one of the facts that [`Status::missing_facts`] counts.
    pub(crate) fn describe_missing_fact(&self) -> Option<String> {
        let (session, fact) = self.fleet.handler.first_missing_fact()?;
        Some(format!("session {session} lacks {fact:?}"))
    }

    fn connect_waiting(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        while self.fleet.handler.logins_in_flight < self.concurrency
            && let Some((_, session)) = self.waiting.pop_front_if(|(due, _)| *due <= now)
        {
            self.destinations.rotate_left(1);
            let node = self.destinations[0];
            self.fleet
                .connect_to(&mut self.event_loop, session, Goal::Managed, node)?;
            self.fleet.handler.on_connecting(session, true);
            self.locations.insert(session, node);
        }
        Ok(())
    }

    fn requeue_closed(&mut self) {
        let reason = std::mem::take(&mut self.fleet.failures).first.unwrap_or_default();
        for (session, was_ready) in std::mem::take(&mut self.fleet.handler.closed) {
            self.locations.remove(&session);
            if self.doomed.remove(&session) {
                self.status.displaced += 1;
                self.waiting.push_back((Instant::now(), session));
                continue;
            }

            let (count, what) = if was_ready {
                (&mut self.status.bystanders, "was disconnected")
            } else {
                (&mut self.status.failed_logins, "failed to log in")
            };
            if *count == 0 {
                self.status.notes.push(format!("session {session} {what}: {reason}"));
            }
            *count += 1;
            self.waiting.push_back((Instant::now() + RETRY_DELAY, session));
        }
    }
}

/// Hands out numbered turns at a fixed rate.
struct Metronome {
    started: Instant,
    per_second: f64,
    turns: usize,
}

impl Metronome {
    fn new(per_second: f64) -> Self {
        Self {
            started: Instant::now(),
            per_second,
            turns: 0,
        }
    }

    /// Returns when the next turn is due, or `None` if the rate is 0.
    fn due(&self) -> Option<Instant> {
        let offset = Duration::try_from_secs_f64(self.turns as f64 / self.per_second).ok()?;
        Some(self.started + offset)
    }

    fn take_turn(&mut self) -> Option<usize> {
        if self.due()? > Instant::now() {
            return None;
        }
        self.turns += 1;
        Some(self.turns)
    }
}
