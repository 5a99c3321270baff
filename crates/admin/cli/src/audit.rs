//! The `hearth audit` command.

use clap::Args;
use ops::{Printout, audit::ListAuditLog, format_timestamp, or_dash, properties::truncate_value};

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Audit>();
}

/// List administrator actions, newest first. Text filters match substrings and are case-sensitive.
///
/// Long values are abbreviated; --json prints them in full.
#[derive(Debug, Args)]
pub(crate) struct Audit {
    #[command(flatten)]
    filter: ListAuditLog,
    /// Maximum number of entries.
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
}

impl CustomCommand for Audit {
    const COMMAND: &str = "audit";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let limit = self.limit as usize;
        let mut entries = client.call_paginated(&self.filter, limit + 1).await?.entries;
        let note = (entries.len() > limit).then_some("there are older entries: raise --limit, or add a filter");
        entries.truncate(limit);
        let table = Printout::table(
            &entries,
            ["TIME", "ACTOR", "ACTION", "TARGET", "CHANGE", "OUTCOME"],
            |entry| {
                let change = match (
                    entry.before.as_deref().map(truncate_value),
                    entry.after.as_deref().map(truncate_value),
                ) {
                    (Some(before), after) => Some(format!("{before} -> {}", or_dash(after))),
                    (None, after) => after,
                };
                [
                    format_timestamp(entry.at),
                    entry.actor.clone(),
                    entry.operation.clone(),
                    entry.target.clone(),
                    or_dash(change),
                    or_dash(entry.outcome.as_ref()),
                ]
            },
        );
        client.output.print(&(), table.with_note(note))
    }
}
