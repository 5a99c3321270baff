//! Injects and heals node and network faults.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::{TIMEOUT, fleet::Fleet, net::Peer::Server};

/// The Raft role of the node that a fault targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
}

/// A fault to inject. `Role` selects the target node, and `Duration` is how long the fault lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Kills the node with SIGKILL.
    Kill(Role),
    /// Cuts power to the node's machine and restores it later.
    PowerLoss(Role),
    /// Drops all packets from the node to one peer.
    OneWay(Role),
    /// Partitions two followers from each other while the leader still reaches both.
    Triangle,
    /// Toggles the link between the leader and a follower every second.
    Flap(Duration),
}

/// Time a flapping link spends in each state.
const FLAP_INTERVAL: Duration = Duration::from_secs(1);

/// Node numbers by role, captured before a fault is injected.
#[derive(Clone, Copy)]
pub(crate) struct Members {
    leader: usize,
    pub(crate) follower: usize,
    /// A third member, if there is one.
    third: Option<usize>,
}

impl Members {
    pub(crate) fn from_fleet(fleet: &Fleet) -> Result<Self> {
        let leader = fleet.leader()?;
        let follower = fleet.follower()?;
        Ok(Self {
            leader,
            follower,
            third: fleet.active().find(|it| ![leader, follower].contains(it)),
        })
    }

    /// Returns the node with `role`, followed by a node with the opposite role.
    fn victim_and_other(self, role: Role) -> (usize, usize) {
        match role {
            Role::Leader => (self.leader, self.follower),
            Role::Follower => (self.follower, self.leader),
        }
    }

    /// Returns the follower and the third member.
    fn two_followers(self) -> Result<[usize; 2]> {
        Ok([
            self.follower,
            self.third.context("this fault needs at least three nodes")?,
        ])
    }
}

impl Fault {
    /// Injects the fault and returns the nodes that drop out of the cluster.
    pub(crate) async fn inject(self, fleet: &mut Fleet, members: Members) -> Result<Vec<usize>> {
        let lost = match self {
            Self::Kill(role) => {
                let (victim, _) = members.victim_and_other(role);
                fleet.kill(victim);
                return Ok(vec![victim]);
            }
            Self::PowerLoss(role) => {
                let (victim, _) = members.victim_and_other(role);
                fleet.power_off(victim)?;
                return Ok(vec![victim]);
            }
            Self::OneWay(role) => {
                let (from, to) = members.victim_and_other(role);
                fleet.net()?.drop_packets(Server(from), Server(to))?;
                vec![fleet.wait_for_non_member(&[from, to], TIMEOUT).await?]
            }
            Self::Triangle => {
                let [one, other] = members.two_followers()?;
                fleet.net()?.cut(Server(one), Server(other))?;
                vec![fleet.wait_for_non_member(&[one, other], TIMEOUT).await?]
            }
            Self::Flap(_) => return Ok(Vec::new()),
        };
        lost.iter().for_each(|victim| fleet.exclude(*victim));
        Ok(lost)
    }

    /// Sustains the fault until the given instant.
    pub(crate) async fn run_until(self, fleet: &Fleet, members: Members, until: Instant) -> Result<()> {
        if let Self::Flap(_) = self {
            let one = Server(members.leader);
            let other = Server(members.follower);
            while Instant::now() < until {
                fleet.net()?.cut(one, other)?;
                tokio::time::sleep(FLAP_INTERVAL).await;
                fleet.net()?.heal(one, other)?;
                tokio::time::sleep(FLAP_INTERVAL).await;
            }
        }
        tokio::time::sleep_until(until.into()).await;
        Ok(())
    }

    /// Heals the fault, after which `victims` are expected to rejoin.
    pub(crate) fn heal(self, fleet: &mut Fleet, victims: &[usize], members: Members) -> Result<()> {
        match self {
            Self::Kill(_) => return victims.iter().try_for_each(|victim| fleet.restart(*victim)),
            Self::PowerLoss(_) => return victims.iter().try_for_each(|victim| fleet.power_on(*victim)),
            Self::OneWay(role) => {
                let (from, to) = members.victim_and_other(role);
                fleet.net()?.restore_packets(Server(from), Server(to))?;
            }
            Self::Triangle => {
                let [one, other] = members.two_followers()?;
                fleet.net()?.heal(Server(one), Server(other))?;
            }
            Self::Flap(_) => {}
        }
        victims.iter().for_each(|victim| fleet.include(*victim));
        Ok(())
    }
}
