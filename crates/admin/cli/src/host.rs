//! The `hearth host delete` and `hearth s2s block` commands.

use clap::Args;
use ops::{
    abuse::{Block, BlockResult},
    hosts::DeleteHost,
};

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Delete>();
    commands.add_custom::<BlockServer>();
}

/// Delete a virtual host, including its groups, accounts and all their data. This cannot be undone.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Domain, such as example.org.
    domain: String,
    /// Repeat the domain to confirm the deletion.
    #[arg(long, value_name = "DOMAIN")]
    confirm: String,
}

impl CustomCommand for Delete {
    const COMMAND: &str = "host.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let Self { domain, confirm } = self;
        if domain != confirm {
            return Err(Failure::Usage(format!(
                "nothing was deleted: --confirm {confirm} does not match {domain}"
            )));
        }
        let request = DeleteHost {
            host: domain.clone(),
            confirm: Some(confirm),
        };
        client
            .print(&request, |deleted| {
                format!("{domain} deleted, with {}", deleted.counts())
            })
            .await
    }
}

/// Block a domain and its subdomains. Equivalent to `hearth blocklist add`.
#[derive(Debug, Args)]
pub(crate) struct BlockServer {
    /// Domain, such as example.org.
    domain: String,
}

impl CustomCommand for BlockServer {
    const COMMAND: &str = "s2s.block";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client
            .print(
                &Block {
                    address: self.domain,
                    reason: None,
                },
                BlockResult::summary,
            )
            .await
    }
}
