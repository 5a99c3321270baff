//! `hearth log`

use std::time::Duration;

use clap::Args;
use ops::{
    Printout,
    server::{LOG_PAGE_MAX, ListLogLines, LogLine},
    time_text,
};

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Log>();
}

/// Interval between two requests for new lines.
const INTERVAL: Duration = Duration::from_secs(1);

/// Print the latest log lines of the server.
#[derive(Debug, Args)]
pub(crate) struct Log {
    /// Number of lines, the latest ones.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=i64::from(LOG_PAGE_MAX)))]
    lines: u32,
    /// Only lines of this level or more severe ones: error, warn, info, debug or trace.
    #[arg(long)]
    level: Option<String>,
    /// Only lines of this part of the server, such as c2s.
    #[arg(long, default_value = "")]
    part: String,
    /// Only lines with this text.
    #[arg(long, default_value = "")]
    text: String,
    /// Number of another server of the cluster, as in `cluster nodes`.
    #[arg(long)]
    node: Option<u64>,
    /// Wait for new lines, and print them.
    #[arg(long)]
    follow: bool,
}

impl Handmade for Log {
    const COMMAND: &str = "log";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let mut request = ListLogLines {
            node: self.node,
            after: 0,
            level: self.level,
            part: self.part,
            text: self.text,
            limit: Some(self.lines),
        };
        let mut page = client.call(&request).await?;
        print(&page.lines, client)?;
        if !self.follow {
            return Ok(());
        }
        loop {
            tokio::time::sleep(INTERVAL).await;
            (request.after, request.limit) = (page.last, Some(LOG_PAGE_MAX));
            page = client.call(&request).await?;
            if !page.lines.is_empty() {
                print(&page.lines, client)?;
            }
        }
    }
}

fn print(lines: &[LogLine], client: &Client) -> Result<(), Failure> {
    let line = |line: &LogLine| {
        let (at, level) = (time_text(line.at), line.level.name().to_uppercase());
        format!("{at} {level:5} {}: {}", line.target, line.text)
    };
    client
        .output
        .print(&lines, lines.iter().map(line).collect::<Printout>())
}
