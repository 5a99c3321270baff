//! `hearth token add`

use clap::Args;
use jiff::{Timestamp, ToSpan};
use ops::access::{CreateToken, RoleName};

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Add>();
}

/// Create a token and print it. It is shown only this once.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Name of the token, such as backup.
    name: String,
    /// Administrator for whom the token acts. It never has more rights than they have.
    #[arg(long, value_name = "ACCOUNT")]
    owner: String,
    /// Role of the token. One with --scopes needs none.
    #[arg(long, required_unless_present = "scopes")]
    role: Option<RoleName>,
    /// The only things that it may do: send:ADDRESS, send:* or events:FEED.
    #[arg(long, value_delimiter = ',')]
    scopes: Vec<String>,
    /// Host of a token with the role `host`.
    #[arg(long, required_if_eq("role", "host"))]
    host: Option<String>,
    /// Days until the token expires. Default: never.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: Option<u16>,
}

impl Handmade for Add {
    const COMMAND: &str = "token.add";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        if let Some(why) = self.role.unwrap_or(RoleName::Owner).wrong_flags(self.host.as_deref()) {
            return Err(Failure::Usage(why.to_owned()));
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
