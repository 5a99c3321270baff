//! `hearth host delete` and `hearth s2s block`

use clap::Args;
use ops::{
    abuse::{Block, BlockResult},
    hosts::DeleteHost,
};

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Delete>();
    commands.add_handmade::<BlockServer>();
}

/// Delete a domain with its groups, its accounts and all their data. This cannot be undone.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Domain, such as example.org.
    domain: String,
    /// The domain again, to confirm the deletion.
    #[arg(long, value_name = "DOMAIN")]
    confirm: String,
}

impl Handmade for Delete {
    const COMMAND: &str = "host.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let Self { domain, confirm } = self;
        if domain != confirm {
            return Err(Failure::Usage(format!(
                "nothing was deleted: --confirm {confirm} is not {domain}"
            )));
        }
        let request = DeleteHost {
            host: domain.clone(),
            confirm: Some(confirm),
        };
        client
            .print(&request, |deleted| {
                format!("{domain} is deleted, with {}", deleted.counts())
            })
            .await
    }
}

/// Block a domain and its subdomains, as `hearth blocklist add` does.
#[derive(Debug, Args)]
pub(crate) struct BlockServer {
    /// Domain, such as example.org.
    domain: String,
}

impl Handmade for BlockServer {
    const COMMAND: &str = "s2s.block";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client
            .print(
                &Block {
                    address: self.domain,
                    reason: None,
                },
                BlockResult::line,
            )
            .await
    }
}
