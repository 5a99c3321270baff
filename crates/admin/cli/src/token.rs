//! The `hearth token add` command.

use clap::Args;
use jiff::{Timestamp, ToSpan};
use ops::access::{CreateToken, RoleName};

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Add>();
}

/// Create an API token and print it. The token is shown only once.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Token name, such as backup.
    name: String,
    /// Administrator that the token acts for. The token never has more permissions than its owner.
    #[arg(long, value_name = "ACCOUNT")]
    owner: String,
    /// The token's role. Not required with --scopes.
    #[arg(long, required_unless_present = "scopes")]
    role: Option<RoleName>,
    /// Restrict the token to these scopes: send:JID, send:* or events:FEED.
    #[arg(long, value_delimiter = ',')]
    scopes: Vec<String>,
    /// Host that the token is limited to, for the `host` role.
    #[arg(long, required_if_eq("role", "host"))]
    host: Option<String>,
    /// Days until the token expires. Default: never.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: Option<u16>,
}

impl CustomCommand for Add {
    const COMMAND: &str = "token.add";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        if let Some(message) = self.role.unwrap_or(RoleName::Owner).flag_error(self.host.as_deref()) {
            return Err(Failure::Usage(message.to_owned()));
        }
        let request = CreateToken {
            name: self.name,
            role: self.role,
            host: self.host,
            scopes: self.scopes,
            expires_at: self.days.map(|days| Timestamp::now() + (i64::from(days) * 24).hours()),
            owner: Some(self.owner),
        };
        client.print(&request, |created| created.token.clone()).await
    }
}
