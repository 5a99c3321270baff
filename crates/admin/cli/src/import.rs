//! The `hearth import openfire` command. Openfire's data is read in the CLI process, which may have access to files
//! that the server does not.

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use clap::Args;
use i18n::Text;
use import::{
    openfire::{Count, Difference, Openfire, Options, Progress, Report},
    records::{Batch, BatchOutcome},
    server::ImportRecords,
};
use ops::{Printout, one_line};

use crate::{Client, Commands, Confirmation, Failure, tree::CustomCommand};

/// Maximum number of affected items listed per reason.
const MAX_LISTED_ITEMS: usize = 50;

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Import>();
}

/// Migrate from an Openfire database: accounts, rosters, groups, rooms, history and properties.
///
/// The command performs a dry run first and then asks for confirmation. It never modifies Openfire's data. It is safe
/// to interrupt and rerun: later runs import only new or changed data.
#[derive(Args)]
struct Import {
    #[command(flatten)]
    options: Options,
    /// Report what would be imported and skipped, without importing anything.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Import immediately, without a dry run.
    #[arg(long)]
    yes: bool,
}

impl CustomCommand for Import {
    const COMMAND: &str = "import.openfire";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let progress = Progress::default();
        let openfire = with_progress(&progress, Openfire::open(self.options, progress.clone())).await?;
        if !self.yes {
            let report = with_progress(&progress, openfire.transfer(client, true)).await?;
            client.output.print(&report, format_report(&report))?;
            if self.dry_run {
                return Ok(());
            }
            openfire.require_stopped().map_err(failure)?;
            Confirmation::default().require(&format!("Import this data into {}?", openfire.host()))?;
        }

        let report = with_progress(&progress, openfire.transfer(client, false)).await?;
        client.output.print(&report, format_report(&report))
    }
}

impl import::openfire::Target for Client {
    async fn store(&mut self, batch: &Batch) -> Result<BatchOutcome, Text> {
        let stored = self.call(&ImportRecords::from_batch(batch)).await;
        stored
            .map_err(|(Failure::Operation(reason) | Failure::Usage(reason))| Text::untranslated(reason))?
            .outcome()
    }
}

/// Runs `work` while reporting progress on standard error. Updates a single line on a terminal, and otherwise prints a
/// line every 10%.
async fn with_progress<T>(progress: &Progress, work: impl Future<Output = Result<T, Text>>) -> Result<T, Failure> {
    let is_terminal = io::stderr().is_terminal();
    let (start, end) = if is_terminal { ("\r\x1b[K", "") } else { ("", "\n") };
    let show = async {
        let mut last = None;
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let Some((step, percent)) = progress.get() else {
                continue;
            };
            let current = Some((step.0, if is_terminal { percent } else { percent / 10 }));
            if std::mem::replace(&mut last, current) != current {
                eprint!("{start}{}: {percent} %{end}", step.0);
            }
        }
    };

    let result = tokio::select! {
        result = work => result,
        never = show => never,
    };
    eprint!("{start}");
    result.map_err(failure)
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failure(reason: Text) -> Failure {
    Failure::Operation(reason.to_string())
}

fn format_report(report: &Report) -> String {
    let Report {
        is_dry_run,
        host,
        schema_version,
        ..
    } = report;
    let mut text = match is_dry_run {
        true => {
            format!(
                "Dry run: nothing was imported. Openfire (schema {schema_version}) has the following data for {host}.\n\n"
            )
        }
        false => format!("Imported Openfire (schema {schema_version}) into {host}.\n\n"),
    };

    let counts: Vec<_> = report
        .counts
        .iter()
        .filter(|(_, count)| **count != Count::default())
        .collect();
    let imported_heading = if *is_dry_run { "TO IMPORT" } else { "IMPORTED" };
    let table = Printout::table(
        &counts,
        [
            "",
            "IN OPENFIRE",
            imported_heading,
            "ALREADY IMPORTED",
            "SKIPPED",
            "DELETED IN OPENFIRE",
        ],
        |(category, count)| {
            [
                category.label().0.to_owned(),
                count.found.to_string(),
                count.new.to_string(),
                count.unchanged.to_string(),
                count.skipped.to_string(),
                count.removed.to_string(),
            ]
        },
    );
    text += &table.text;

    let mut section = |heading: &str, lines: Vec<String>| {
        if !lines.is_empty() {
            text += &format!("\n\n{heading}\n{}", lines.join("\n"));
        }
    };
    for (heading, is_skipped) in [("Skipped:", true), ("Differences in Hearth:", false)] {
        let groups = report
            .item_warnings
            .iter()
            .filter(|group| group.is_skipped == is_skipped)
            .map(|group| {
                let (items, more) = group.format_locations(MAX_LISTED_ITEMS);
                let more = if more > 0 {
                    format!(", and {more} more (--json lists them)")
                } else {
                    String::new()
                };
                let label = group.category.label().0;
                let reason = one_line(&group.reason.to_string());
                format!("- {label} ({}): {reason}\n    {}{more}", group.count, one_line(&items))
            });
        section(heading, groups.collect());
    }
    section(
        "Plugins:",
        report
            .plugins
            .iter()
            .map(|(name, status)| format!("- {}: {status}", one_line(name)))
            .collect(),
    );
    section(
        "Behavior that differs from Openfire, with Hearth's default settings. The commands restore Openfire's behavior;\n\
         many weaken security, so run only those that your apps need. After the migration, `hearth connection failures`\n\
         shows which clients cannot connect.",
        report.differences.iter().map(format_difference).collect(),
    );
    section(
        "Note:",
        report
            .server_warnings
            .iter()
            .map(|warning| format!("- {}", one_line(&warning.to_string())))
            .collect(),
    );
    text
}

fn format_difference(difference: &Difference) -> String {
    let commands = difference.commands.iter().map(|command| format!("\n    {command}"));
    format!("- {}{}", difference.description, commands.collect::<String>())
}
