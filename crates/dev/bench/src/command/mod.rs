//! The command line, with one module for each command.

mod relay;
mod run;
mod under;

use crate::archive::Archive;
use crate::cluster::{Cluster, Growth};
use crate::compare::Compare;
use clap::{Parser, Subcommand};

/// Benchmarks of XMPP servers.
#[derive(Debug, Parser)]
#[command(
    name = "bench",
    about = "Benchmarks of XMPP servers, compared with the minimum cost of the same work"
)]
pub struct Command {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Run the null relay: the minimum cost that servers are compared with.
    Relay(relay::Relay),
    /// Put one server under load and print the results.
    Run(run::Run),
    /// Compare the null relay, Hearth and other servers under the same load, in one table.
    Compare(Compare),
    /// Compare one server and a cluster under the same load, in one table.
    Cluster(Cluster),
    /// Measure the cost of logins, chat and rooms on 1, 3, 6 and 12 nodes, in one table.
    Growth(Growth),
    /// Measure the cost of pages from a large archive.
    Archive(Archive),
    #[command(hide = true)]
    Under(under::Under),
}

impl Command {
    /// Runs the command.
    pub fn execute(self) -> anyhow::Result<()> {
        match self.command {
            Subcommands::Relay(relay) => relay.execute(),
            Subcommands::Run(run) => run.execute(),
            Subcommands::Compare(compare) => compare.execute(),
            Subcommands::Cluster(cluster) => cluster.execute(),
            Subcommands::Growth(growth) => growth.execute(),
            Subcommands::Archive(archive) => archive.execute(),
            Subcommands::Under(under) => under.execute(),
        }
    }
}
