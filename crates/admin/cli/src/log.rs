//! The `hearth log` command.

use std::time::Duration;

use clap::Args;
use i18n::Translatable;
use ops::{
    Printout, format_timestamp,
    server::{ListLogLines, MAX_LOG_PAGE, MissingLog, NodeLogLine},
};

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Log>();
}

/// How often `--follow` polls for new lines.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Print recent log lines from all nodes in chronological order.
#[derive(Debug, Args)]
pub(crate) struct Log {
    /// Number of recent lines to print.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_LOG_PAGE)))]
    lines: u32,
    /// Minimum severity: error, warn, info, debug or trace.
    #[arg(long)]
    level: Option<String>,
    /// Only lines from this module, such as c2s.
    #[arg(long = "module", value_name = "MODULE", default_value = "")]
    module: String,
    /// Only lines that contain this text.
    #[arg(long, default_value = "")]
    text: String,
    /// Only lines from the node with this name.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Keep printing new lines as they arrive.
    #[arg(long)]
    follow: bool,
}

impl CustomCommand for Log {
    const COMMAND: &str = "log";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let mut request = ListLogLines {
            node: self.node.unwrap_or_default(),
            after: String::new(),
            level: self.level,
            module: self.module,
            text: self.text,
            limit: Some(self.lines),
        };

        let mut reported = Vec::new();
        loop {
            let page = client.call(&request).await?;
            if page.last.is_empty() && !self.follow {
                return Err(Failure::Operation(describe_missing(&page.missing)));
            }

            let is_first = request.after.is_empty();
            // When following, report an unresponsive node once rather than on every poll.
            let note = (page.missing != reported && !page.missing.is_empty()).then(|| describe_missing(&page.missing));
            if is_first || note.is_some() || !page.lines.is_empty() {
                let lines: Printout = page.lines.iter().map(format_line).collect();
                client.output.print(&page.lines, lines.with_note(note))?;
            }
            if !self.follow {
                return Ok(());
            }
            (request.after, request.limit, reported) = (page.last, Some(MAX_LOG_PAGE), page.missing);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn format_line(NodeLogLine { server, line }: &NodeLogLine) -> String {
    let at = format_timestamp(line.at);
    let level = line.level.name().to_uppercase();
    format!("{at} {server} {level:5} {}: {}", line.target, line.text)
}

fn describe_missing(missing: &[MissingLog]) -> String {
    let reasons: Vec<_> = missing.iter().map(|missing| missing.text().to_string()).collect();
    reasons.join("; ")
}
