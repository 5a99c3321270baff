//! The `hearth compliance search` and `hearth compliance export` commands.

use clap::Args;
use ops::{
    compliance::{ComplianceFilter, ExportCompliance, SearchCompliance},
    format_timestamp, or_dash,
};
use tokio::io::AsyncWriteExt as _;

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Search>();
    commands.add_custom::<Export>();
}

/// Search messages across all accounts and rooms on a host, newest first. Each search is recorded in the audit log.
#[derive(Debug, Args)]
struct Search {
    /// The host's domain.
    host: String,
    #[command(flatten)]
    filter: ComplianceFilter,
    /// Maximum number of messages.
    #[arg(long, default_value_t = 50)]
    limit: usize,
}

impl CustomCommand for Search {
    const COMMAND: &str = "compliance.search";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let Self { host, filter, limit } = self;
        let request = SearchCompliance {
            host,
            filter,
            before: None,
        };
        let found = client.call_paginated(&request, limit).await?;
        client
            .output
            .table(&found.messages, ["TIME", "FROM", "TO", "TEXT"], |message| {
                [
                    format_timestamp(message.at),
                    message.from.clone(),
                    message.to.clone(),
                    or_dash(message.body.as_ref()),
                ]
            })
    }
}

/// Export messages as CSV, oldest first: time, sender, recipient, body and full stanza.
///
/// Each export is recorded in the audit log.
#[derive(Debug, Args)]
struct Export {
    /// The host's domain.
    host: String,
    #[command(flatten)]
    filter: ComplianceFilter,
}

impl CustomCommand for Export {
    const COMMAND: &str = "compliance.export";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let Self { host, filter } = self;
        let mut out = tokio::io::stdout();
        let mut chunks = client.download(&ExportCompliance { host, filter }).await?;
        while let Some(chunk) = futures_util::StreamExt::next(&mut chunks).await {
            let incomplete = |error| Failure::Operation(format!("the export is incomplete: {error}"));
            out.write_all(&chunk.map_err(incomplete)?).await?;
        }
        Ok(out.flush().await?)
    }
}
