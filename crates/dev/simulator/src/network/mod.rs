//! Carries packets between the machines' TCP stacks, which `turmoil-net` implements.
//!
//! Packet loss is modeled by its effect on TCP: a packet that cannot pass is retried with exponential backoff, and
//! holds up the rest of its flow. `turmoil-net` cannot do the retransmitting, because it never repeats a lost ACK.

mod socket;

use std::{
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use sim::Fault;
use turmoil_net::{EnterGuard, HostId, KernelConfig, Net, Packet, TcpFlags, TcpSegment, Transport};

use crate::environment::{Environment, Machine, OUTSIDE, State};
pub(crate) use socket::Sockets;

/// Linux's minimum retransmission timeout.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);

pub(crate) fn ip_address(machine: Machine) -> IpAddr {
    [10, 0, u8::try_from(machine).expect("clusters are small"), 1].into()
}

fn machine_at(address: IpAddr) -> Machine {
    match address {
        IpAddr::V4(address) => address.octets()[2].into(),
        IpAddr::V6(_) => unreachable!("the machines have no IPv6 addresses"),
    }
}

pub(crate) struct Network {
    pub(crate) sockets: Arc<Sockets>,
    environment: Environment,
    stacks: EnterGuard,
    hosts: Vec<HostId>,
    /// Packets in transit, by source and destination.
    flows: BTreeMap<(SocketAddr, SocketAddr), VecDeque<InTransit>>,
}

struct InTransit {
    segment: TcpSegment,
    arrives_at: Duration,
    backoff: Duration,
}

impl Network {
    pub(crate) fn new(environment: &Environment, nodes: usize) -> Self {
        let config = KernelConfig::default()
            // The length of a TLS signature is not reproducible, so it must not affect the number of packets.
            .mtu(65_535)
            .retx_threshold(u32::MAX)
            // COMPAT(turmoil-net, 0.1.0): small reads never reopen a closed receive window.
            .recv_buf_cap(1 << 30);
        let mut net = Net::with_config(config);
        Self {
            sockets: Arc::new(Sockets::new(environment)),
            environment: environment.clone(),
            hosts: (0..=nodes).map(|machine| net.add_host(ip_address(machine))).collect(),
            stacks: net.enter(),
            flows: BTreeMap::new(),
        }
    }

    /// Directs subsequent socket calls to `machine`'s TCP stack.
    pub(crate) fn enter(&self, machine: Machine) {
        self.stacks.set_current(self.hosts[machine]);
    }

    /// Collects the packets sent since the last call, and delivers those that are due.
    pub(crate) fn step(&mut self) {
        let mut sent = Vec::new();
        self.stacks.egress_all(&mut sent);
        for packet in sent {
            if let Transport::Tcp(segment) = packet.payload {
                let from = SocketAddr::new(packet.src, segment.src_port);
                let to = SocketAddr::new(packet.dst, segment.dst_port);
                self.send(from, to, segment);
            }
        }

        for (from, to, segment) in self.take_arrivals() {
            if segment.flags.syn && !segment.flags.ack && self.sockets.refuses(from.ip(), to) {
                self.send(to, from, reset(segment));
                continue;
            }
            self.stacks.deliver(Packet {
                src: from.ip(),
                dst: to.ip(),
                ttl: 64,
                payload: Transport::Tcp(segment),
            });
        }
    }

    fn send(&mut self, from: SocketAddr, to: SocketAddr, segment: TcpSegment) {
        let mut state = self.environment.lock();
        let arrives_at = state.now + latency(&mut state, machine_at(from.ip()), machine_at(to.ip()));
        self.flows.entry((from, to)).or_default().push_back(InTransit {
            segment,
            arrives_at,
            backoff: INITIAL_BACKOFF,
        });
    }

    fn take_arrivals(&mut self) -> Vec<(SocketAddr, SocketAddr, TcpSegment)> {
        let mut state = self.environment.lock();
        let mut arrivals = Vec::new();
        self.flows.retain(|&(from, to), flow| {
            while let Some(mut next) = flow.pop_front_if(|next| next.arrives_at <= state.now) {
                if is_cut(&state.faults, machine_at(from.ip()), machine_at(to.ip())) {
                    next.arrives_at = state.now + next.backoff;
                    next.backoff *= 2;
                    flow.push_front(next);
                } else {
                    state.trace((from, to));
                    arrivals.push((from, to, next.segment));
                }
            }
            !flow.is_empty()
        });
        arrivals
    }
}

/// Draws a packet's latency, which is in addition to the tick that every packet takes.
fn latency(state: &mut State, from: Machine, to: Machine) -> Duration {
    let is_slow =
        |fault: &Fault| matches!(fault, Fault::Delay(node) | Fault::FullLinks(node) if [from, to].contains(node));
    let millis = if from == OUTSIDE || to == OUTSIDE {
        0..15
    } else if state.faults.iter().any(is_slow) {
        20..200
    } else if state.rng.u8(..50) == 0 {
        0..20
    } else {
        0..2
    };
    Duration::from_millis(state.rng.u64(millis))
}

fn is_cut(faults: &[Fault], from: Machine, to: Machine) -> bool {
    let cuts = |fault: &Fault| match *fault {
        Fault::Partition(node) | Fault::Isolation(node) => node == from || node == to,
        Fault::Split(size) => (from <= size) != (to <= size),
        fault => fault == Fault::OneWayLoss(from, to),
    };
    from != OUTSIDE && to != OUTSIDE && faults.iter().any(cuts)
}

/// Returns the reply to a connection attempt on a closed port.
fn reset(syn: TcpSegment) -> TcpSegment {
    TcpSegment {
        src_port: syn.dst_port,
        dst_port: syn.src_port,
        flags: TcpFlags {
            rst: true,
            ..TcpFlags::default()
        },
        ..syn
    }
}
