//! `bench cluster`: one standalone server and a cluster under the same load, to measure the cost of clustering. Both
//! use the same PostgreSQL server.

mod contacts;
mod directory;
mod group;
mod growth;
mod herd;
mod killed;
mod parts;
mod servers;
mod watch;

pub use growth::Growth;

use crate::compare::results::Results;
use crate::compare::table::{self, Line};
use crate::postgres::Postgres;
use crate::scram::client::KeyCache;
use crate::{descriptors, hearth, machine};
use anyhow::ensure;
use parts::Part;
use servers::Servers;
use std::path::PathBuf;

/// Explanations printed below the table.
const NOTES: &str = "\
'one alone' has clustering off. The nodes use another database on the same PostgreSQL, whose CPU time is not counted.
chat: the clients of a pair use different nodes, or the same node where the name says 'within nodes'. CPU time is the
  sum of all nodes; 'without idle CPU' subtracts what idle nodes use.
rooms: the people in each room use all nodes, and write in turn. A message counts once for everybody who gets it, and
  one at a time is on its way. 'last recipient' is the time until everybody has a message; 'one join' and 'one leave'
  are the times until the room confirms it.
login: binding adds a session to the log, and its end removes it; 'bind' is the time from the request to its result.
log: nodes in this process, without clients, each adding and removing entries of 150 bytes. Latency is the time from the
  proposal of a change until it is applied. 'one alone' is a cluster of one node.
directory: memory growth of the last node while the second half of the sessions logs in at the first node.
logins with contacts: accounts log in as fast as possible. 'last one' is the time until all clients have the presence of
  each contact who is online, 'lost' the number of presences that never came.
kill -9: 'directories' is the time until no survivor lists a session of the killed node, polled every 10 ms over the
  control socket; 'last one' is the time until every client on a survivor has got the unavailable presence of its
  account's lost session; p50 is of those clients.
come back: the senior is killed, and its clients connect to the others at once. 'all back' is the time until the last one is
    online. The other figures are of 100 people who chat meanwhile.
";

/// Number of servers without clustering.
const ALONE: usize = 1;

/// Options of `bench cluster`.
#[derive(Clone, Debug, clap::Args)]
pub struct Cluster {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of servers in the cluster.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Repetitions of each part; the table shows the median.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Duration of each measurement in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Number of chatting sessions, in pairs.
    #[arg(long, default_value_t = 1_000)]
    sessions: usize,
    /// Messages per second, for the parts with a fixed rate.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
    /// Sessions for the memory measurement on a node that has none of its own.
    #[arg(long, default_value_t = 10_000)]
    entries: usize,
    /// Number of sessions on the server that is killed.
    #[arg(long, default_value_t = 1_000)]
    ghosts: usize,
    /// Number of clients of a killed server that come back at once.
    #[arg(long, default_value_t = 5_000)]
    herd: usize,
    /// Number of accounts with many contacts that log in.
    #[arg(long, default_value_t = 500)]
    logins: usize,
    /// Number of contacts of each of them.
    #[arg(long, default_value_t = 1_000)]
    contacts: usize,
    /// Run only parts whose name contains this text.
    #[arg(long)]
    only: Vec<String>,
}

impl Cluster {
    /// Runs every part, first on the standalone server and then on the cluster, and prints the table.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(self.nodes >= 2, "a cluster has two servers at least");
        let most = self
            .sessions
            .max(self.entries)
            .max(2 * self.ghosts)
            .max(self.logins)
            .max(self.herd + 200);
        descriptors::require_room(most)?;
        let parts = self.parts();
        let postgres = Postgres::start()?;
        let mut alone = self.servers(ALONE, &postgres.create("alone")?)?;
        let mut together = self.servers(self.nodes, &postgres.create("together")?)?;
        let mut keys = KeyCache::default();
        let mut results = Results::default();
        for round in 0..self.rounds {
            for (number, part) in parts.iter().enumerate() {
                for (place, servers) in [&mut alone, &mut together].into_iter().enumerate() {
                    let name = servers.name();
                    eprintln!("round {} of {}: {}: {name}", round + 1, self.rounds, part.name);
                    results.add(number, place, round, part.measure(servers, &mut keys));
                }
            }
        }
        let lines: Vec<Line<'_>> = parts.iter().map(Part::line).collect();
        let (alone, together) = (alone.name(), together.name());
        print!("{}", table::render(&lines, &[&alone, &together], &together, &results));
        print!("{NOTES}");
        println!("{}", machine::description());
        Ok(())
    }

    fn parts(&self) -> Vec<Part> {
        let mut parts = parts::all(self);
        let is_wanted = |part: &Part| self.only.is_empty() || self.only.iter().any(|only| part.name.contains(only));
        parts.retain(is_wanted);
        parts
    }

    fn servers(&self, count: usize, database: &str) -> anyhow::Result<Servers> {
        let program = hearth::program(self.server_bin.as_deref())?;
        let accounts = self
            .sessions
            .max(self.entries)
            .max(self.ghosts)
            .max(self.herd)
            .max(parts::LOGIN_ACCOUNTS);
        Servers::build(&program, count, database, accounts)
    }
}
