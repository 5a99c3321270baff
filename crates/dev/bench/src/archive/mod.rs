//! `bench archive`: measures the cost of MAM queries (XEP-0313) against a large archive.

mod messages;
mod queries;
mod reader;

use crate::compare::results::Results;
use crate::compare::table::{self, Section};
use crate::hearth::{ServerSetup, binary_path};
use crate::machine;
use crate::postgres::Postgres;
use anyhow::ensure;
use messages::{MAX_ARCHIVES, Messages};
use queries::Query;
use std::path::PathBuf;

/// Explanations printed below the tables.
const NOTES: &str = "\
A single client fetches pages of up to 50 messages sequentially. 'max latency' is the slowest page.
CPU time excludes PostgreSQL.
";

/// Properties that lift the retention limits and enable full-text search.
const PROPERTIES: [(&str, &str); 3] = [
    ("archive.max_messages", "0"),
    ("archive.retention_days", "0"),
    ("archive.full_text", "true"),
];

/// Arguments for `bench archive`.
#[derive(Debug, clap::Args)]
pub struct ArchiveArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of messages in the archive.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    rows: u32,
    /// Number of archives of that size. Their rows are interleaved, as on a busy server, and the first one is queried.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_ARCHIVES)))]
    archives: u16,
    /// Number of pages to read for each query.
    #[arg(long, default_value_t = 200)]
    pages: usize,
    /// Measure only SQLite.
    #[arg(long)]
    without_postgres: bool,
    /// Run only queries whose name contains this string. Setup is much faster if no full-text search is selected.
    #[arg(long)]
    only: Vec<String>,
}

impl ArchiveArgs {
    /// Populates an archive on each database backend, runs the queries and prints the results.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(self.pages > 0, "--pages must be at least 1");
        let messages = Messages::new(self.rows, self.archives);
        let mut queries = queries::all(&messages);
        queries.retain(|query| self.only.is_empty() || self.only.iter().any(|only| query.name.contains(only)));
        self.measure("SQLite", None, &messages, &queries)?;
        if !self.without_postgres {
            let postgres = Postgres::start()?;
            self.measure("PostgreSQL", Some(&postgres), &messages, &queries)?;
        }
        print!("{NOTES}");
        println!("{}", machine::description());
        Ok(())
    }

    fn measure(
        &self,
        name: &str,
        postgres: Option<&Postgres>,
        messages: &Messages,
        queries: &[Query],
    ) -> anyhow::Result<()> {
        let url = postgres.map(Postgres::url);
        let setup = ServerSetup::build(&binary_path(self.server_bin.as_deref())?, "hearth", url.as_deref())?;
        setup.init_database(self.archives.into())?;
        for (property, value) in PROPERTIES {
            setup.run_command(&["property", "set", property, value])?;
        }
        eprintln!("{name}: writing {} messages per archive", self.rows);
        let needs_full_text_index = queries.iter().any(|query| query.is_full_text);
        let url = url.unwrap_or_else(|| setup.sqlite_url());
        let write_rate = messages.write(&url, needs_full_text_index)?;
        if let Some(postgres) = postgres {
            postgres.analyze()?;
        }
        let mut results = Results::default();
        reader::read_pages(&setup, queries, self.pages, |query_index, report| {
            results.add(query_index, 0, 0, report.map(Some));
        })?;
        let sections: Vec<Section<'_>> = queries.iter().map(Query::section).collect();
        print!("{}", table::render(&sections, &[name], name, &results));
        let delete_rate = messages::prune_archive(&url)?;
        println!(
            "retention: {delete_rate:.0} rows/s deleted; log writer in isolation: {write_rate:.0} rows/s written\n"
        );
        Ok(())
    }
}
