//! Runs the lock protocol under random interleavings of requests, releases, joins and crashes.

use std::collections::VecDeque;

use fastrand::Rng;

use super::*;

enum Packet {
    Hello,
    Welcome,
    Lock(LockMessage),
    /// A message that the sender sequenced, with its position in the account's order.
    Message(u64),
    /// Failure detection reports the sender.
    Died,
}

struct Node {
    locks: Locks,
    is_wanted: bool,
    last_message: u64,
}

struct World {
    account: Jid,
    nodes: BTreeMap<u64, Node>,
    links: BTreeMap<(u64, u64), VecDeque<Packet>>,
    counter: u64,
    rng: Rng,
}

impl World {
    fn join(&mut self) {
        self.counter += 1;
        let me = self.counter;
        let peers: Vec<_> = self.nodes.keys().copied().collect();
        let node = Node {
            locks: Locks::new(me, &peers),
            is_wanted: false,
            last_message: 0,
        };
        self.nodes.insert(me, node);
        for peer in peers {
            self.send(me, peer, Packet::Hello);
        }
    }

    fn crash(&mut self, node: u64) {
        self.nodes.remove(&node);
        for peer in self.nodes.keys() {
            let link = self.links.entry((node, *peer)).or_default();
            link.truncate(self.rng.usize(..=link.len()));
            link.push_back(Packet::Died);
        }
    }

    fn send(&mut self, from: u64, to: u64, packet: Packet) {
        self.links.entry((from, to)).or_default().push_back(packet);
    }

    /// Sends a message to the nodes that have requested the lock, as the sequencer does to those with sessions.
    fn sequence(&mut self, me: u64) {
        let locks = &self.nodes[&me].locks;
        if !locks.is_held(&self.account) {
            return;
        }
        self.counter += 1;
        let nodes: Vec<_> = locks.queues[&self.account]
            .iter()
            .map(|request| request.term.node)
            .collect();
        for node in nodes.into_iter().filter(|node| *node != me) {
            self.send(me, node, Packet::Message(self.counter));
        }
    }

    fn deliver(&mut self) -> Option<()> {
        self.links
            .retain(|(_, to), link| !link.is_empty() && self.nodes.contains_key(to));
        let (&(from, to), link) = self.rng.choice(self.links.iter_mut())?;
        let node = self.nodes.get_mut(&to)?;
        match link.pop_front()? {
            Packet::Hello => {
                node.locks.add_peer(from);
                self.update(to);
                self.send(to, from, Packet::Welcome);
            }
            Packet::Welcome => node.locks.set_synced(from),
            Packet::Lock(message) => node.locks.on_message(from, &self.account, message),
            Packet::Message(position) => {
                assert!(position > node.last_message, "a message was overtaken");
                node.last_message = position;
            }
            Packet::Died => _ = node.locks.remove_peer(from),
        }
        self.update(to);
        Some(())
    }

    fn update(&mut self, me: u64) {
        let node = self.nodes.get_mut(&me).expect("the node is alive");
        node.locks.update(&self.account, node.is_wanted, false);
        for (_, effect) in node.locks.take_effects() {
            let (to, message) = match effect {
                Effect::Send(node, message) => (node, message),
                Effect::Grant { node, round } => (
                    node,
                    LockMessage::Grant {
                        round,
                        has_backlog: false,
                    },
                ),
                Effect::Release { node } => (node, LockMessage::Release { accepted: 0 }),
                Effect::Acquired { .. } => continue,
            };
            self.send(me, to, Packet::Lock(message));
        }

        let is_free = self.nodes.values().any(|node| node.locks.is_free(&self.account));
        assert!(self.holders() + usize::from(is_free) <= 1, "two nodes may write");
    }

    fn holders(&self) -> usize {
        self.nodes
            .values()
            .filter(|node| node.locks.is_held(&self.account))
            .count()
    }
}

#[test]
fn lock_is_exclusive_ordered_and_live() {
    for seed in 0..300 {
        println!("seed {seed}");
        let mut world = World {
            account: "juliet@localhost".parse().expect("the JID is valid"),
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            counter: 0,
            rng: Rng::with_seed(seed),
        };
        (0..3).for_each(|_| world.join());

        for _ in 0..500 {
            let (&id, node) = world.rng.choice(world.nodes.iter_mut()).expect("a node is left");
            match world.rng.u8(..100) {
                0..8 => {
                    node.is_wanted = !node.is_wanted;
                    world.update(id);
                }
                8 if world.nodes.len() > 2 => world.crash(id),
                9 if world.nodes.len() < 5 => world.join(),
                10..30 => world.sequence(id),
                _ => _ = world.deliver(),
            }
        }

        while world.deliver().is_some() {}
        let is_wanted = world.nodes.values().any(|node| node.is_wanted);
        assert_eq!(world.holders(), usize::from(is_wanted));
        assert!(is_wanted || world.nodes.values().all(|node| node.locks.is_free(&world.account)));
    }
}
