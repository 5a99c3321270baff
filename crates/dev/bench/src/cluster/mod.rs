//! `bench cluster`: measures clustering overhead by running the same load against a standalone node and a cluster. Both
//! use the same PostgreSQL server.

mod cases;
mod contacts;
mod directory;
mod failover;
mod growth;
mod herd;
pub(crate) mod nodes;
mod raft_log;
mod watch;

pub use growth::GrowthArgs;

use crate::compare::results::Results;
use crate::compare::table::{self, Section};
use crate::postgres::Postgres;
use crate::scram::client::KeyCache;
use crate::{descriptors, hearth, machine};
use anyhow::ensure;
use cases::Case;
use nodes::Deployment;
use std::path::PathBuf;

/// Explanations printed below the table.
const NOTES: &str = "\
'standalone' has clustering disabled. The cluster uses a separate database on the same PostgreSQL server. CPU time
  excludes PostgreSQL.
chat: the two clients in a pair connect to different nodes, except in 'within nodes'. CPU time is summed over all nodes;
  'minus idle' subtracts their idle CPU usage.
rooms: occupants are spread over all nodes and take turns sending, with one message in flight. Each delivery counts as
  one operation. 'last recipient' is the time until every occupant has the message; 'join' and 'leave' are the times
  until the room confirms the request.
login: binding adds a session to the Raft log and disconnecting removes it. 'bind' is the request's round-trip time.
log: in-process nodes without clients add and remove 150-byte entries. Latency runs from proposing a change to applying
  it. Here, 'standalone' is a single-node cluster.
directory: memory growth on the last node while the second half of the sessions log in to the first node.
logins with contacts: accounts log in as fast as possible. 'max latency' is the time until every client has presence
  from all of its online contacts; 'lost' counts presence stanzas that never arrived.
kill -9: 'session cleanup' is the time until no surviving node lists a session from the killed node, polled every 10 ms
  over the control socket. Latency is the time until a client on a surviving node receives unavailable presence for its
  account's lost session.
reconnect: the leader is killed and all of its clients immediately reconnect to the other nodes. 'all reconnected' is
  the time until the last one is online. The other rows describe 100 users who keep chatting throughout.
";

/// Node count of a standalone deployment.
const STANDALONE: usize = 1;

/// Arguments for `bench cluster`.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of nodes in the cluster.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Number of times to run each case. The table shows the median.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of chat sessions, which are grouped into pairs.
    #[arg(long, default_value_t = 1_000)]
    sessions: usize,
    /// Messages per second in the fixed-rate cases.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
    /// Number of sessions used to measure session directory memory on a peer.
    #[arg(long, default_value_t = 10_000)]
    entries: usize,
    /// Number of sessions on the node that is killed.
    #[arg(long, default_value_t = 1_000)]
    ghosts: usize,
    /// Number of clients that reconnect simultaneously after their node is killed.
    #[arg(long, default_value_t = 5_000)]
    herd: usize,
    /// Number of accounts that log in with a large roster.
    #[arg(long, default_value_t = 500)]
    logins: usize,
    /// Number of contacts in each large roster.
    #[arg(long, default_value_t = 1_000)]
    contacts: usize,
    /// Run only cases whose name contains this string.
    #[arg(long)]
    only: Vec<String>,
}

impl ClusterArgs {
    /// Runs each case on the standalone node and then on the cluster, and prints the results.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(self.nodes >= 2, "--nodes must be at least 2");
        let max_sessions = self
            .sessions
            .max(self.entries)
            .max(2 * self.ghosts)
            .max(self.logins)
            .max(self.herd + 200);
        descriptors::ensure_limit(max_sessions)?;
        let cases = self.selected_cases();
        let postgres = Postgres::start()?;
        let mut standalone = self.set_up_nodes(STANDALONE, &postgres.create_database("alone")?)?;
        let mut clustered = self.set_up_nodes(self.nodes, &postgres.create_database("together")?)?;
        let mut keys = KeyCache::default();
        let mut results = Results::default();
        for round in 0..self.rounds {
            for (index, case) in cases.iter().enumerate() {
                for (column, deployment) in [&mut standalone, &mut clustered].into_iter().enumerate() {
                    let name = deployment.name();
                    eprintln!("round {} of {}: {}: {name}", round + 1, self.rounds, case.name);
                    results.add(index, column, round, case.measure(deployment, &mut keys));
                }
            }
        }
        let sections: Vec<Section<'_>> = cases.iter().map(Case::section).collect();
        let standalone = standalone.name();
        let clustered = clustered.name();
        print!(
            "{}",
            table::render(&sections, &[&standalone, &clustered], &clustered, &results)
        );
        print!("{NOTES}");
        println!("{}", machine::description());
        Ok(())
    }

    fn selected_cases(&self) -> Vec<Case> {
        let mut cases = cases::all(self);
        let is_wanted = |case: &Case| self.only.is_empty() || self.only.iter().any(|only| case.name.contains(only));
        cases.retain(is_wanted);
        cases
    }

    fn set_up_nodes(&self, count: usize, database: &str) -> anyhow::Result<Deployment> {
        let program = hearth::binary_path(self.server_bin.as_deref())?;
        let accounts = self
            .sessions
            .max(self.entries)
            .max(self.ghosts)
            .max(self.herd)
            .max(cases::LOGIN_ACCOUNTS);
        Deployment::build(&program, count, database, accounts)
    }
}
