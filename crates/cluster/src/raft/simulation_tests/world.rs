//! A simulated Raft cluster with fault injection. Each node runs client workloads and a *driver* task, which admits and
//! removes members while that node is the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::history::{CONTESTED_CACHE, History, UNCONTESTED_CACHE};
use super::network::Network;
use super::random::Random;
use crate::clock::simulated;
use crate::lease::ServerId;
use crate::raft::Consensus;
use crate::state::{Batch, CacheId, Command, Entry, Expect, Member, Outcome, Put, Remove};
use crate::{Group, NodeId};

/// Number of fault injection steps, each of which starts or heals a fault.
const FAULTS: u64 = 12;
/// Interval at which a driver checks for work.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay between killing a node and declaring it dead.
const DEATH_DELAY: Duration = Duration::from_secs(2);
/// Time after which a client treats a command's outcome as unknown.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// Time allowed for the nodes to converge after the network has healed.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
const CONTESTED_KEYS: u64 = 3;

struct World {
    network: Arc<Network>,
    history: Arc<History>,
    group: Group,
    /// Nodes that should be admitted. In production, the `lease` module decides which nodes to admit or declare dead.
    nodes_to_admit: Mutex<BTreeSet<NodeId>>,
    declared_dead: Mutex<BTreeSet<NodeId>>,
}

/// Runs one world and returns the number of acknowledged writes.
pub(super) fn run(seed: u64) -> usize {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        simulated::begin();
        let world = Arc::new(World {
            network: Network::new(seed),
            history: History::new(seed),
            group: Group {
                epoch: 1,
                id: seed.into(),
            },
            nodes_to_admit: Mutex::default(),
            declared_dead: Mutex::default(),
        });
        world.run_faults(&mut Random::new(seed ^ 1)).await
    })
}

impl World {
    async fn run_faults(self: &Arc<Self>, random: &mut Random) -> usize {
        let count = random.pick(&[2, 3, 5]);
        let mut tasks = JoinSet::new();
        for number in 1..=count {
            self.add_node(NodeId(number), &mut tasks).await;
        }
        let mut newest = count;
        for _ in 0..FAULTS {
            sleep(Duration::from_millis(random.between(200, 3_000))).await;
            match random.below(8) {
                0 => self.network.partition(false),
                1 => self.network.partition(true),
                2 => self.network.degrade(),
                3 => self.kill(random).await,
                4 => {
                    newest += 1;
                    self.add_node(NodeId(newest), &mut tasks).await;
                }
                _ => self.network.heal(),
            }
            check_tasks(&mut tasks);
        }
        self.network.heal();
        self.converge(&mut tasks).await
    }

    async fn add_node(self: &Arc<Self>, me: NodeId, tasks: &mut JoinSet<()>) {
        let endpoint = self.network.endpoint(me);
        let watcher = Arc::new(|_: &_, _: &[_]| {});
        let node = match me.0 {
            1 => Consensus::bootstrap(endpoint, self.group, watcher).await.unwrap(),
            _ => Consensus::join(endpoint, self.group, watcher).await.unwrap(),
        };
        self.network.add(Arc::clone(&node));
        self.nodes_to_admit.lock().insert(me);
        tasks.spawn(Arc::clone(&self.history).watch(Arc::clone(&node)));
        tasks.spawn(Arc::clone(self).drive(node));
        tasks.spawn(Arc::clone(self).write_own_keys(me));
        tasks.spawn(Arc::clone(self).compete(me));
    }

    /// Kills a random node, unless the cluster would lose its quorum. Recovering from quorum loss requires the
    /// database, which is not simulated here.
    async fn kill(&self, random: &mut Random) {
        let nodes = self.network.nodes();
        let victim = random.pick(&nodes.iter().map(|node| node.me()).collect::<Vec<_>>());
        let is_leader = |node: &&Arc<Consensus>| node.leader() == Some(node.me());
        let Some(leader) = nodes.iter().filter(is_leader).max_by_key(|node| node.view().term) else {
            return;
        };
        // Exclude concurrent configuration changes.
        if leader.is_reconfiguring.swap(true, Ordering::AcqRel) {
            return;
        }
        let voters = leader.voters();
        let survivors = voters
            .iter()
            .filter(|node| **node != victim && self.is_alive(**node))
            .count();
        let keeps_quorum = survivors * 2 > voters.len();
        if keeps_quorum && let Some(node) = self.network.remove(victim) {
            self.history.record_death(victim);
            node.shutdown().await;
        }
        leader.is_reconfiguring.store(false, Ordering::Release);
        if keeps_quorum {
            sleep(DEATH_DELAY).await;
            self.declared_dead.lock().insert(victim);
        }
    }

    fn is_alive(&self, node: NodeId) -> bool {
        self.network.node(node).is_some()
    }

    /// Stands in for the engine's driver by managing membership while this node is the leader.
    async fn drive(self: Arc<Self>, node: Arc<Consensus>) {
        while self.is_alive(node.me()) {
            sleep(POLL_INTERVAL).await;
            if node.leader() != Some(node.me()) {
                continue;
            }
            node.reconcile();
            for command in self.membership_commands(&node) {
                let batch = Batch {
                    commands: vec![command],
                };
                let _ = timeout(POLL_INTERVAL, node.propose(batch)).await;
            }
        }
    }

    fn membership_commands(&self, node: &Consensus) -> Vec<Command> {
        let machine = node.machine();
        let nodes_to_admit = self.nodes_to_admit.lock();
        let declared_dead = self.declared_dead.lock();
        let dead = declared_dead.iter().filter(|node| machine.members().contains_key(node));
        let new = nodes_to_admit.iter().filter(|node| {
            !machine.members().contains_key(node)
                && !machine.departed().contains(**node)
                && !declared_dead.contains(node)
        });
        let up = new.map(|node| {
            Command::AddMember(Member {
                node: *node,
                server: ServerId(node.0),
                joined_at_micros: 0,
            })
        });
        up.chain(dead.map(|node| Command::RemoveMember(*node))).collect()
    }

    /// Proposes a command and waits until it is applied on node `me`. Returns `None` if the outcome is unknown.
    async fn submit(&self, me: NodeId, command: Command) -> Option<Outcome> {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        while Instant::now() < deadline {
            let node = self.network.node(me)?;
            let batch = Batch {
                commands: vec![command.clone()],
            };
            let Some(leader) = node.leader() else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let propose = |leader: Arc<Consensus>| async move { leader.propose(batch).await };
            if let Ok(Ok((index, mut outcomes))) = self.network.run_at(me, leader, COMMAND_TIMEOUT / 2, propose).await {
                let mut applied = node.watch_applied_index();
                let is_applied = applied.wait_for(|applied| *applied >= index);
                timeout(COMMAND_TIMEOUT, is_applied).await.ok()?.ok()?;
                return outcomes.pop();
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Continually writes new, uncontested keys.
    async fn write_own_keys(self: Arc<Self>, me: NodeId) {
        for number in 0_u64.. {
            sleep(Duration::from_millis(50 + 10 * me.0)).await;
            if !self.is_alive(me) {
                return;
            }
            let key = Bytes::from(format!("{me}/{number}"));
            if self.submit(me, insert(UNCONTESTED_CACHE, &key, me, number)).await == Some(Outcome::Done) {
                self.history.record_acknowledged(me, key);
            }
        }
    }

    /// Continually tries to acquire a contested key, holds it briefly and releases it.
    async fn compete(self: Arc<Self>, me: NodeId) {
        for stamp in 0_u64.. {
            sleep(Duration::from_millis(20 + 7 * me.0)).await;
            if !self.is_alive(me) {
                return;
            }
            let key = Bytes::from(format!("wanted {}", stamp % CONTESTED_KEYS));
            let outcome = self.submit(me, insert(CONTESTED_CACHE, &key, me, stamp)).await;
            if outcome == Some(Outcome::Done) && self.is_alive(me) {
                self.history.record_owner(me, &key);
                sleep(POLL_INTERVAL).await;
                if self.is_alive(me) {
                    self.history.record_release(&key);
                }
            }
            // A write with an unknown outcome may have succeeded, so it needs cleaning up as well.
            if matches!(outcome, Some(Outcome::Done) | None) {
                self.submit(me, remove(&key, me, stamp)).await;
            }
        }
    }

    /// Waits until all live nodes have the same state, then checks that state.
    async fn converge(&self, tasks: &mut JoinSet<()>) -> usize {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        let final_state = loop {
            check_tasks(tasks);
            sleep(POLL_INTERVAL).await;
            let copies: Vec<_> = self.network.nodes().iter().map(|node| node.snapshot()).collect();
            let (_, first) = &copies[0];
            let is_done = self
                .declared_dead
                .lock()
                .iter()
                .all(|dead| !first.members().contains_key(dead))
                && copies.iter().all(|(_, copy)| copy == first)
                && first.members().len() == copies.len();
            if is_done {
                break first.clone();
            }
            assert!(Instant::now() < deadline, "{}", self.divergence_report());
        };
        self.history.check_final_state(&final_state)
    }

    fn divergence_report(&self) -> String {
        let all = self.network.nodes().into_iter().map(|node| {
            let members: Vec<_> = node.machine().members().keys().copied().collect();
            let index = *node.watch_applied_index().borrow();
            let voters = node.voters();
            format!(
                "\n{} at {index}, led by {:?}, members {members:?}, voters {voters:?}",
                node.me(),
                node.leader()
            )
        });
        format!(
            "world {}: nodes did not converge:{}",
            self.group.id,
            all.collect::<String>()
        )
    }
}

/// Propagates panics from finished tasks.
fn check_tasks(tasks: &mut JoinSet<()>) {
    while let Some(result) = tasks.try_join_next() {
        result.unwrap();
    }
}

fn insert(cache: CacheId, key: &Bytes, owner: NodeId, stamp: u64) -> Command {
    Command::Put(Put {
        cache,
        key: key.clone(),
        entry: Entry {
            owner: Some(owner),
            stamp,
            seq: 0,
            expires_at_micros: None,
            value: Bytes::new(),
        },
        expect: Expect::Vacant,
    })
}

fn remove(key: &Bytes, owner: NodeId, stamp: u64) -> Command {
    Command::Remove(Remove {
        cache: CONTESTED_CACHE,
        key: key.clone(),
        owner: Some(owner),
        stamp,
    })
}
