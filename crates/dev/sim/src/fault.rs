//! The faults that a schedule can inject, and the disruption that each may cause.

use fastrand::Rng;

/// A node number, starting at 1.
pub type Node = usize;

/// A failure that is injected into the deployment and persists until healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Fault {
    /// The process is killed. Healing restarts it.
    Crash(Node),
    /// The process shuts down gracefully. Healing restarts it.
    Shutdown(Node),
    /// The process is suspended, with its connections open.
    Pause(Node),
    /// The node cannot reach its peers, but still reaches its clients and the database.
    Partition(Node),
    /// The node reaches only its clients.
    Isolation(Node),
    /// Packets from the first node to the second are dropped.
    OneWayLoss(Node, Node),
    /// The nodes up to this one cannot reach the others. All still reach their clients and the database.
    Split(Node),
    /// Packets between the node and its peers take up to 200 ms.
    Delay(Node),
    /// Like `Delay`, and the node's send windows apply backpressure after only a few messages.
    FullLinks(Node),
    /// A node's wall clock is stepped. Healing steps it back.
    ClockJump {
        /// The affected node.
        node: Node,
        /// The offset from the correct time.
        seconds: i64,
    },
    /// The node cannot reach the database.
    DatabasePartition(Node),
    /// The primary stops. Healing restarts it.
    DatabaseOutage,
    /// The primary is suspended, with its connections open.
    DatabaseStall,
    /// The primary is killed. Healing promotes the standby.
    DatabaseFailover,
    /// The standby is asynchronous and receives nothing, so a failover loses every commit from now on.
    ReplicationLag,
    /// Each statement takes up to 200 ms.
    DatabaseSlow,
    /// The database's disk is full, so inserts fail.
    DatabaseFull,
    /// Some database connections break just before or just after a commit.
    UnknownCommits,
    /// An administrator disables clustering. Healing enables it again.
    ClusteringDisabled,
}

impl Fault {
    /// Returns the name of this fault's variant.
    #[must_use]
    pub fn kind(self) -> String {
        format!("{self:?}")
            .chars()
            .take_while(char::is_ascii_alphabetic)
            .collect()
    }

    /// Returns the names of all variants.
    pub fn kinds() -> impl Iterator<Item = String> {
        Self::deck(5, &mut Rng::with_seed(0)).into_iter().map(Self::kind)
    }

    /// Returns one fault of every kind that a cluster of this size can suffer, each targeting a random node.
    pub(crate) fn deck(nodes: usize, rng: &mut Rng) -> Vec<Self> {
        const CLOCK_OFFSETS: [i64; 6] = [-600, -5, 5, 600, 86_400, 400 * 86_400];
        let seconds = CLOCK_OFFSETS[rng.usize(..CLOCK_OFFSETS.len())];
        let distance = rng.usize(1..nodes.max(2));
        let mut node = || rng.usize(1..=nodes);

        let mut deck = vec![
            Self::Crash(node()),
            Self::Shutdown(node()),
            Self::Pause(node()),
            Self::ClockJump { node: node(), seconds },
            Self::DatabasePartition(node()),
            Self::DatabaseOutage,
            Self::DatabaseStall,
            Self::DatabaseFailover,
            Self::ReplicationLag,
            Self::DatabaseSlow,
            Self::DatabaseFull,
            Self::UnknownCommits,
            Self::ClusteringDisabled,
        ];
        if nodes >= 2 {
            let sender = node();
            deck.extend([
                Self::Partition(node()),
                Self::Isolation(node()),
                Self::OneWayLoss(sender, (sender - 1 + distance) % nodes + 1),
                Self::Delay(node()),
                Self::FullLinks(node()),
            ]);
        }
        if nodes >= 4 {
            deck.push(Self::Split(2));
        }
        deck
    }

    /// Returns the nodes that this fault is aimed at, which is none for a fault of the database servers.
    fn targets(self) -> Vec<Node> {
        match self {
            Self::Crash(node)
            | Self::Shutdown(node)
            | Self::Pause(node)
            | Self::Partition(node)
            | Self::Isolation(node)
            | Self::Delay(node)
            | Self::FullLinks(node)
            | Self::ClockJump { node, .. }
            | Self::DatabasePartition(node) => vec![node],
            Self::OneWayLoss(from, to) => vec![from, to],
            Self::Split(last) => (1..=last).collect(),
            Self::DatabaseOutage
            | Self::DatabaseStall
            | Self::DatabaseFailover
            | Self::ReplicationLag
            | Self::DatabaseSlow
            | Self::DatabaseFull
            | Self::UnknownCommits
            | Self::ClusteringDisabled => Vec::new(),
        }
    }

    /// Returns the nodes that this fault may take out of service.
    pub(crate) fn victims(self) -> Vec<Node> {
        match self {
            Self::Delay(_) | Self::ClockJump { .. } => Vec::new(),
            _ => self.targets(),
        }
    }

    /// Returns whether this fault can cut a running node off from the database.
    pub(crate) fn cuts_database(self) -> bool {
        self.stops_database() || matches!(self, Self::Isolation(_) | Self::DatabasePartition(_))
    }

    /// Returns whether this fault can keep a serving node from committing messages.
    pub(crate) fn blocks_writes(self) -> bool {
        self.stops_database() || matches!(self, Self::DatabasePartition(_) | Self::DatabaseFull)
    }

    /// Returns whether no node can reach the database during this fault.
    pub(crate) fn stops_database(self) -> bool {
        matches!(
            self,
            Self::DatabaseOutage | Self::DatabaseStall | Self::DatabaseFailover
        )
    }

    /// Returns whether this fault ends a node's process, which its peers can prove.
    pub(crate) fn stops_node(self) -> bool {
        matches!(self, Self::Crash(_) | Self::Shutdown(_))
    }

    /// Returns whether this fault makes a node unreachable for some peer without proving it dead.
    pub(crate) fn silences_node(self) -> bool {
        matches!(
            self,
            Self::Pause(_) | Self::Partition(_) | Self::Isolation(_) | Self::OneWayLoss(..) | Self::Split(_)
        )
    }

    /// Returns whether this fault adds latency between nodes.
    pub(crate) fn slows_links(self) -> bool {
        matches!(self, Self::Delay(_) | Self::FullLinks(_))
    }

    /// Returns whether this fault can delay or lose messages between nodes.
    pub(crate) fn disturbs_links(self) -> bool {
        self.stops_node()
            || self.silences_node()
            || self.slows_links()
            || matches!(self, Self::ClusteringDisabled | Self::DatabasePartition(_))
    }

    /// Returns whether two faults may occur in the same round. They must hit different processes, and toggling
    /// clustering requires a healthy cluster.
    pub(crate) fn can_overlap(self, other: Self) -> bool {
        let targets = self.targets();
        let both_hit_database = targets.is_empty() && other.targets().is_empty();
        let share_a_node = other.targets().iter().any(|node| targets.contains(node));
        !both_hit_database && !share_a_node && ![self, other].contains(&Self::ClusteringDisabled)
    }
}
