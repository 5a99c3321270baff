//! `bench reference`: the cost of the reference workload (see `workload`) on SQLite and on a PostgreSQL cluster.

pub(crate) mod measure;
pub(crate) mod server;
pub(crate) mod table;

use crate::postgres::Postgres;
use crate::{hearth, machine};
use anyhow::{Context as _, ensure};
use measure::{Run, WorkloadArgs};
use server::{HearthOptions, Server};
use std::path::PathBuf;

/// Arguments for `bench reference`.
#[derive(Debug, clap::Args)]
pub struct ReferenceArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable. Repeat it to compare several builds.
    #[arg(long)]
    server_bin: Vec<PathBuf>,
    /// Databases to run on.
    #[arg(long, value_delimiter = ',', default_value = "sqlite,postgres")]
    database: Vec<Database>,
    /// Number of nodes on PostgreSQL.
    #[arg(long, default_value_t = 3)]
    nodes: usize,
    /// Number of SQL statements to list per operation, starting with the most frequent.
    #[arg(long, default_value_t = 10)]
    statements: usize,
    #[command(flatten)]
    hearth: HearthOptions,
    #[command(flatten)]
    workload: WorkloadArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Database {
    Sqlite,
    Postgres,
}

impl ReferenceArgs {
    /// Runs the workload on each build and database in turn, and prints the results.
    ///
    /// # Errors
    ///
    /// Fails if a run does, or if the runs did not all deliver the same stanzas.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(self.nodes > 0, "--nodes must be at least 1");
        let population = self.workload.population()?;
        let mut binaries = self.server_bin.clone();
        if binaries.is_empty() {
            binaries.push(hearth::binary_path(None)?);
        }

        let mut runs: Vec<Run> = Vec::new();
        for database in &self.database {
            for (index, binary) in binaries.iter().enumerate() {
                let mut server = match database {
                    Database::Sqlite => Server::hearth_on_sqlite(binary, &self.hearth, population)?,
                    Database::Postgres => {
                        let postgres = Postgres::start_with_statistics()?;
                        Server::hearth_on_postgres(binary, &self.hearth, population, postgres, self.nodes)?
                    }
                };
                if binaries.len() > 1 {
                    server.identity.product = format!("Hearth #{}", index + 1);
                    server.identity.version += &format!(" ({})", binary.display());
                }
                let run = self.workload.run(&server);
                runs.push(run.with_context(|| format!("{} failed", server.identity))?);
            }
        }

        println!("{}", self.workload.description()?);
        println!("{}", table::costs(&runs));
        println!("{}", table::stanzas(&runs));
        print!("{}", table::statements(&runs, self.statements));
        print!("{}", table::versions(&runs));
        println!("{}", machine::description());
        table::ensure_same_stanzas(&runs)
    }
}
