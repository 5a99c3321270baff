//! Command-line parsing and subcommand dispatch.

mod launcher;
mod relay;
mod run;

use crate::archive::ArchiveArgs;
use crate::cluster::{ClusterArgs, GrowthArgs};
use crate::compare::CompareArgs;
use crate::endurance::EnduranceArgs;
use crate::instructions::InstructionsArgs;
use crate::peers::PeersArgs;
use crate::reference::ReferenceArgs;
use crate::scale::{GeneratorArgs, ScaleArgs};
use clap::{Parser, Subcommand};

/// XMPP server benchmarks.
#[derive(Debug, Parser)]
#[command(name = "bench", about = "Benchmark XMPP servers against a minimal-cost baseline")]
pub struct Command {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Measure what a modern client's reconnects and messages cost, on SQLite and on a PostgreSQL cluster.
    Reference(ReferenceArgs),
    /// Run the reference workload on Hearth, ejabberd and Prosody, and check that they deliver the same stanzas.
    Peers(PeersArgs),
    /// Hold 100,000 sessions on a cluster, kill its leader and restart its nodes, and check that nothing is lost.
    Scale(ScaleArgs),
    /// Churn through logins, rooms, hibernation and uploads for an hour, and check that resource usage levels off.
    Endurance(EnduranceArgs),
    /// Count the instructions per reconnect, message and room message with callgrind.
    Instructions(InstructionsArgs),
    /// Run the null relay, a minimal server that only forwards stanzas and serves as the baseline.
    Relay(relay::RelayArgs),
    /// Run a load scenario against one server and print the results.
    Run(run::RunArgs),
    /// Compare the null relay, Hearth and third-party servers under the same load.
    Compare(CompareArgs),
    /// Compare a standalone node and a cluster under the same load.
    Cluster(ClusterArgs),
    /// Measure the cost of logins, chat and rooms on 1, 3, 6 and 12 nodes.
    Growth(GrowthArgs),
    /// Measure the cost of querying a large archive.
    Archive(ArchiveArgs),
    #[command(hide = true)]
    Generator(GeneratorArgs),
    #[command(hide = true)]
    Under(launcher::UnderArgs),
}

impl Command {
    /// Runs the selected subcommand.
    pub fn execute(self) -> anyhow::Result<()> {
        match self.command {
            Subcommands::Reference(reference) => reference.execute(),
            Subcommands::Peers(peers) => peers.execute(),
            Subcommands::Scale(scale) => scale.execute(),
            Subcommands::Endurance(endurance) => endurance.execute(),
            Subcommands::Instructions(instructions) => instructions.execute(),
            Subcommands::Relay(relay) => relay.execute(),
            Subcommands::Run(run) => run.execute(),
            Subcommands::Compare(compare) => compare.execute(),
            Subcommands::Cluster(cluster) => cluster.execute(),
            Subcommands::Growth(growth) => growth.execute(),
            Subcommands::Archive(archive) => archive.execute(),
            Subcommands::Generator(generator) => generator.execute(),
            Subcommands::Under(under) => under.execute(),
        }
    }
}
