//! The in-memory network and shared cluster state behind a [`super::ClusterHarness`].
//!
//! Nodes *publish* their sessions to a shared directory and *withdraw* them when they end. Messages between nodes
//! (*frames*) are queued per link until the harness delivers them.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::{Arc, Weak},
    time::Duration,
};

use base::rpc::RpcError;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Jid;
use router::{BoxFuture, Peers, PublishError, Router, SessionEntry};
use tokio::sync::{Notify, watch};

use super::{directory_lag::DirectoryEvent, paused_sender::SendPause};

/// Polling interval for delayed requests, session moves and withdrawals.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(crate) struct FakeNetwork {
    pub(super) state: Mutex<State>,
    pub(super) frame_sent: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) routers: BTreeMap<u64, Weak<Router>>,
    /// All published sessions. Changes are immediately visible to every node that is not lagging.
    pub(super) sessions: HashMap<Jid, SessionEntry>,
    /// Queued frames for each `(from, to)` link.
    pub(super) frames: BTreeMap<(u64, u64), VecDeque<Bytes>>,
    /// The `(from, to)` links that are currently cut.
    pub(super) cut_links: HashSet<(u64, u64)>,
    pub(super) members: watch::Sender<HashSet<u64>>,
    /// Whether each node is active, i.e. not fenced.
    pub(super) active: HashMap<u64, watch::Sender<bool>>,
    /// Frames that were still undelivered when their sender was expelled, keyed by sender and grouped by recipient.
    /// They are handed back when the sender rejoins.
    pub(super) unsent: HashMap<u64, Vec<(u64, Vec<Bytes>)>>,
    /// Per node, how many upcoming attempts to publish a session fail with an unknown outcome
    /// (`PublishError::Undecided`).
    pub(super) undecided_publishes: HashMap<u64, u32>,
    /// Number of upcoming requests to time out, per target node.
    pub(super) pending_timeouts: HashMap<u64, u32>,
    /// Number of upcoming requests that never complete, per requesting node.
    pub(super) pending_stalls: HashMap<u64, u32>,
    /// The nodes whose outgoing requests currently block.
    pub(super) delayed_requesters: HashSet<u64>,
    /// The nodes whose requests are handled, but whose responses currently block.
    pub(super) delayed_responses: HashSet<u64>,
    /// Requests that timed out before reaching their target, as `(from, to, request)`.
    pub(super) late_requests: Vec<(u64, u64, Bytes)>,
    /// Total number of frames sent.
    pub(super) frames_sent: u64,
    /// Maximum number of queued frames per link, or `None` for no limit.
    pub(super) window: Option<u32>,
    /// While set, moving a session to another node blocks.
    pub(super) decisions_delayed: bool,
    /// While set, ended sessions stay in the directory.
    pub(super) withdrawals_delayed: bool,
    /// The directory changes that each lagging node has yet to apply, oldest first.
    pub(super) directory_backlogs: HashMap<u64, VecDeque<DirectoryEvent>>,
    /// Blocks the next thread that sends a matching frame.
    pub(super) send_pause: Option<SendPause>,
}

/// A node's handle to the network.
pub(super) struct Endpoint {
    pub(super) me: u64,
    pub(super) network: Arc<FakeNetwork>,
    pub(super) active: watch::Receiver<bool>,
}

impl State {
    pub(super) fn is_member(&self, node: u64) -> bool {
        self.members.borrow().contains(&node)
    }

    /// Returns whether the node's next session publication should stay undecided, consuming one injected fault if so.
    pub(super) fn take_undecided(&mut self, node: u64) -> bool {
        decrement(&mut self.undecided_publishes, node)
    }

    /// Returns whether a request from `me` to `node` times out.
    ///
    /// It does if the link is cut or a timeout has been injected. It also does if `node` is `me`, since a node has no
    /// link to itself, or if `me` is no longer a member and therefore cannot know whether `node` still is.
    fn take_timeout(&mut self, me: u64, node: u64) -> bool {
        me == node
            || !self.is_member(me)
            || self.is_member(node)
                && (self.cut_links.contains(&(me, node)) || decrement(&mut self.pending_timeouts, node))
    }

    fn withdraw(&mut self, me: u64, full: &Jid, generation: u64) {
        let is_ours = |entry: &SessionEntry| (entry.node, entry.generation) == (me, generation);
        if self.sessions.get(full).is_some_and(is_ours) {
            self.sessions.remove(full);
            let event = DirectoryEvent::Withdrawn {
                jid: full.clone(),
                node: me,
                generation,
            };
            for router in self.announce(me, &event) {
                event.apply(&router);
            }
        }
    }

    /// Queues a directory change for the lagging nodes, and returns the routers that must apply it now. Those exclude
    /// `me`, as in [`Self::others`].
    fn announce(&mut self, me: u64, event: &DirectoryEvent) -> Vec<Arc<Router>> {
        for backlog in self.directory_backlogs.values_mut() {
            backlog.push_back(event.clone());
        }
        self.others(me)
            .into_iter()
            .filter(|(node, _)| !self.directory_backlogs.contains_key(node))
            .map(|(_, router)| router)
            .collect()
    }

    /// Returns the routers of all members except `me`. Pass 0 to include every member.
    pub(super) fn others(&self, me: u64) -> Vec<(u64, Arc<Router>)> {
        self.members
            .borrow()
            .iter()
            .filter(|node| **node != me)
            .filter_map(|node| Some((*node, self.routers.get(node)?.upgrade()?)))
            .collect()
    }
}

/// Decrements a node's counter and returns whether it was positive.
fn decrement(remaining: &mut HashMap<u64, u32>, node: u64) -> bool {
    let remaining = remaining.entry(node).or_default();
    let was_positive = *remaining > 0;
    *remaining = remaining.saturating_sub(1);
    was_positive
}

impl FakeNetwork {
    /// Delivers the queued frames without waiting for the work they trigger.
    pub(crate) async fn deliver_frames(&self) {
        self.deliver_frames_on(|_, _| true).await;
    }

    /// Like [`Self::deliver_frames`], for the links `(from, to)` that match `is_selected`.
    pub(super) async fn deliver_frames_on(&self, is_selected: impl Fn(u64, u64) -> bool) {
        while let Some((from, to, router, frame)) = self.pop_frame(&is_selected) {
            self.while_member(to, Box::pin(router.on_message(from, frame))).await;
        }
    }

    /// Pops a frame from a selected link that is not cut, returning `(from, to, target router, frame)`.
    fn pop_frame(&self, is_selected: impl Fn(u64, u64) -> bool) -> Option<(u64, u64, Arc<Router>, Bytes)> {
        let mut state = self.state.lock();
        let State {
            frames,
            cut_links,
            routers,
            ..
        } = &mut *state;
        let ((from, to), queue) = frames
            .iter_mut()
            .find(|(pair, queue)| !queue.is_empty() && !cut_links.contains(pair) && is_selected(pair.0, pair.1))?;
        let router = routers.get(to)?.upgrade()?;
        Some((*from, *to, router, queue.pop_front()?))
    }

    /// Runs `work`, canceling it if the node leaves the cluster, because a dead node's work may never finish.
    pub(super) async fn while_member<T>(&self, node: u64, work: impl Future<Output = T>) -> Option<T> {
        let mut members = self.state.lock().members.subscribe();
        tokio::select! {
            output = work => Some(output),
            _ = members.wait_for(|members| !members.contains(&node)) => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        let mut open_links = state.frames.iter().filter(|(pair, _)| !state.cut_links.contains(pair));
        open_links.all(|(_, queue)| queue.is_empty())
    }
}

impl Peers for Endpoint {
    fn writer_node(&self, _domain: &str) -> BoxFuture<Option<u64>> {
        let first = self.nodes().into_iter().min();
        Box::pin(std::future::ready(first.filter(|first| *first < self.me())))
    }

    fn me(&self) -> u64 {
        self.me
    }

    fn is_active(&self) -> bool {
        *self.active.borrow()
    }

    fn wait_until_active(&self) -> BoxFuture<()> {
        let mut active = self.active.clone();
        Box::pin(async move {
            // The cluster has been dropped, so the node will never become active again.
            if active.wait_for(|active| *active).await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn nodes(&self) -> Vec<u64> {
        let state = self.network.state.lock();
        state
            .members
            .borrow()
            .iter()
            .copied()
            .filter(|node| *node != self.me)
            .collect()
    }

    fn publish(&self, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        let network = self.network.clone();
        Box::pin(async move {
            // Give other tasks a chance to publish first.
            tokio::task::yield_now().await;
            let mut state = network.state.lock();
            if !state.is_member(entry.node) || state.take_undecided(entry.node) {
                return Err(PublishError::Undecided);
            }
            if let Some(other) = state.sessions.get(&entry.jid) {
                return Err(PublishError::Taken(Box::new(other.clone())));
            }
            state.sessions.insert(entry.jid.clone(), entry.clone());
            let node = entry.node;
            let event = DirectoryEvent::Published(entry);
            for router in state.announce(node, &event) {
                event.apply(&router);
            }
            Ok(())
        })
    }

    fn replace(&self, previous: &SessionEntry, entry: SessionEntry) -> BoxFuture<Result<(), PublishError>> {
        let network = self.network.clone();
        let previous = previous.clone();
        Box::pin(async move {
            tokio::task::yield_now().await;
            while network.state.lock().decisions_delayed {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let event = DirectoryEvent::Published(entry.clone());
            let routers = {
                let mut state = network.state.lock();
                if !state.is_member(entry.node) {
                    return Err(PublishError::Undecided);
                }
                match state.sessions.get(&entry.jid) {
                    Some(existing) if existing.is_same(&previous) => {}
                    Some(existing) => return Err(PublishError::Taken(Box::new(existing.clone()))),
                    None => return Err(PublishError::Ended),
                }
                state.sessions.insert(entry.jid.clone(), entry.clone());
                state.announce(0, &event)
            };
            for router in routers {
                event.apply(&router);
            }
            Ok(())
        })
    }

    fn update(&self, entry: SessionEntry) {
        let jid = entry.jid.as_str().as_bytes();
        let pause = self.network.state.lock().send_pause.take_if(|it| it.matches(jid));
        if let Some(pause) = pause {
            pause.block();
        }

        let mut state = self.network.state.lock();
        match state.sessions.get_mut(&entry.jid) {
            Some(existing) if existing.is_same(&entry) => *existing = entry.clone(),
            _ => return,
        }
        let event = DirectoryEvent::Published(entry);
        for router in state.announce(self.me, &event) {
            event.apply(&router);
        }
    }

    fn withdraw(&self, full: Jid, generation: u64) -> BoxFuture<()> {
        let me = self.me;
        let network = self.network.clone();
        if network.state.lock().withdrawals_delayed {
            tokio::spawn(async move {
                while network.state.lock().withdrawals_delayed {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                network.state.lock().withdraw(me, &full, generation);
            });
        } else {
            network.state.lock().withdraw(me, &full, generation);
        }
        Box::pin(std::future::ready(()))
    }

    fn send(&self, node: u64, frame: Bytes) -> Result<Duration, Bytes> {
        let pause = self.network.state.lock().send_pause.take_if(|it| it.matches(&frame));
        if let Some(pause) = pause {
            pause.block();
        }

        let mut state = self.network.state.lock();
        if !state.is_member(node) || !state.is_member(self.me) {
            return Err(frame);
        }
        let window = state.window.unwrap_or(u32::MAX);
        let frames = state.frames.entry((self.me, node)).or_default();
        let Some(used) = u32::try_from(frames.len() + 1).ok().filter(|used| *used <= window) else {
            return Err(frame);
        };
        frames.push_back(frame);
        state.frames_sent += 1;
        self.network.frame_sent.notify_one();
        // As on real links, the backpressure delay grows from zero at half the window to one second when it is full.
        Ok(Duration::from_secs(1) * used.saturating_sub(window / 2) / window.div_ceil(2))
    }

    fn call_raw(
        &self,
        nodes: Vec<u64>,
        request: Bytes,
        _deadline: Duration,
    ) -> BoxFuture<Vec<(u64, Result<Bytes, RpcError>)>> {
        let me = self.me;
        let network = self.network.clone();
        if decrement(&mut network.state.lock().pending_stalls, me) {
            return Box::pin(std::future::pending());
        }
        Box::pin(async move {
            while network.state.lock().delayed_requesters.contains(&me) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }

            let mut responses = Vec::new();
            for node in nodes {
                let router = {
                    let mut state = network.state.lock();
                    match (state.take_timeout(me, node), state.is_member(node)) {
                        (true, _) => {
                            state.late_requests.push((me, node, request.clone()));
                            Err(RpcError::Timeout)
                        }
                        (false, false) => Err(RpcError::Gone),
                        (false, true) => state.routers.get(&node).and_then(Weak::upgrade).ok_or(RpcError::Gone),
                    }
                };
                let response = match router {
                    Ok(router) => {
                        let handling = router.services().rpc().handle(me, request.clone());
                        network.while_member(node, handling).await.ok_or(RpcError::Gone)
                    }
                    Err(error) => Err(error),
                };
                responses.push((node, response));
            }

            while network.state.lock().delayed_responses.contains(&me) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            responses
        })
    }
}
