//! `hearth invite` and `hearth account password-link`

use std::{fs, path::PathBuf};

use clap::Args;
use jiff::Timestamp;
use ops::{
    JsonOperation, Printout,
    invitations::{
        CreateInvitation, CreatePasswordLink, CreatedInvitation, Invitation, InvitationFor, ListInvitations,
        MailPasswordLink,
    },
    or_dash, time_text,
};
use serde::Serialize;

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Invite>();
    commands.add_handmade::<List>();
    commands.add_handmade::<PasswordLinks>();
}

/// Note for links that others cannot open.
const LOCAL_LINKS: &str = "only browsers on the server's own machine can open this: for others, set http.tls_listen to an \
                           address that they can reach, or http.public_url to that of a proxy";

/// Print a link with which somebody creates an account. Also lists and revokes such invitations.
#[derive(Debug, Args)]
pub(crate) struct Invite {
    /// Host of the new accounts. Default: the first host.
    #[arg(long)]
    host: Option<String>,
    /// Name of the new account. Default: the invited person chooses it.
    #[arg(long, default_value = "")]
    name: String,
    /// Real name of the invited person.
    #[arg(long, default_value = "")]
    full_name: String,
    /// Email address of the invited person.
    #[arg(long, default_value = "")]
    email: String,
    /// Account that becomes a contact of the invited people, such as alice@localhost.
    #[arg(long, default_value = "", value_name = "ACCOUNT")]
    contact: String,
    /// Group that the new accounts join; may be given several times.
    #[arg(long)]
    group: Vec<String>,
    /// Number of people who can use the invitation, 1 to 1000.
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Days until it expires, 1 to 365.
    #[arg(long, default_value_t = 7)]
    days: u32,
}

impl Handmade for Invite {
    const COMMAND: &str = "invite";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let request = CreateInvitation {
            host: client.host_or_first(self.host).await?,
            name: self.name,
            full_name: self.full_name,
            email: self.email,
            contact: self.contact,
            groups: self.group,
            uses: Some(self.uses),
            days: Some(self.days),
        };
        client.print(&request, links).await
    }
}

/// The links of a new invitation, one on each line. They cannot be shown again.
fn links(created: &CreatedInvitation) -> Printout {
    let printout: Printout = [created.page.clone()].into_iter().chain(created.uri.clone()).collect();
    printout.with_note(created.is_local.then_some(LOCAL_LINKS))
}

/// List the valid invitations, latest first.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only those of this host.
    #[arg(long)]
    host: Option<String>,
}

impl Handmade for List {
    const COMMAND: &str = "invite.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut invitations = Vec::new();
        for host in client.host_or_all(self.host).await? {
            let request = ListInvitations {
                host: Some(host),
                ..ListInvitations::default()
            };
            invitations.extend(client.call_for_all(&request).await?.invitations);
        }
        let headings = ["ID", "HOST", "FOR", "NAME", "ACCOUNT", "USES", "EXPIRES", "MADE BY"];
        client.output.table(&invitations, headings, row)
    }
}

fn row(invitation: &Invitation) -> [String; 8] {
    let purpose = match invitation.purpose {
        InvitationFor::Account => "a new account",
        InvitationFor::Contact => "a new contact",
        InvitationFor::Password => "a new password",
    };
    [
        invitation.id.clone(),
        invitation.host.clone(),
        purpose.to_owned(),
        or_dash(invitation.name.as_ref()),
        or_dash(invitation.account.as_ref()),
        invitation.uses.to_string(),
        time_text(invitation.expires_at),
        invitation.made_by.clone(),
    ]
}

/// Print links with which users set a new password.
#[derive(Debug, Args)]
pub(crate) struct PasswordLinks {
    /// Addresses, such as alice@localhost.
    #[arg(value_name = "ACCOUNT", required_unless_present = "file")]
    addresses: Vec<String>,
    /// File with more addresses, one on each line.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Days until the links expire, 1 to 30.
    #[arg(long, default_value_t = 2)]
    days: u32,
    /// Email the links to the accounts' confirmed recovery addresses instead of printing them.
    #[arg(long)]
    mail: bool,
}

impl Handmade for PasswordLinks {
    const COMMAND: &str = "account.password-link";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let days = Some(self.days);
        if self.mail {
            let (sent, failure) = self.for_each(client, |jid| MailPasswordLink { jid, days }).await?;
            let sent: Vec<_> = sent.into_iter().map(|(_, sent)| sent).collect();
            let table = Printout::table(&sent, ["ACCOUNT", "SENT TO"], |link| {
                [link.jid.clone(), link.address.clone()]
            });
            return client.output.print(&(), table.with_failure(failure));
        }
        if let ([jid], None) = (self.addresses.as_slice(), &self.file) {
            return client
                .print(&CreatePasswordLink { jid: jid.clone(), days }, links)
                .await;
        }
        let (created, failure) = self.for_each(client, |jid| CreatePasswordLink { jid, days }).await?;
        let note = created.iter().any(|(_, link)| link.is_local).then_some(LOCAL_LINKS);
        let links = created.into_iter().map(|(jid, link)| PasswordLink {
            jid,
            page: link.page,
            expires_at: link.expires_at,
        });
        let table = Printout::table(&links.collect::<Vec<_>>(), ["ACCOUNT", "LINK"], |link| {
            [link.jid.clone(), link.page.clone()]
        });
        client.output.print(&(), table.with_note(note).with_failure(failure))
    }
}

/// The link for one of several accounts.
#[derive(Serialize)]
struct PasswordLink {
    jid: String,
    page: String,
    expires_at: Timestamp,
}

impl PasswordLinks {
    /// Runs an operation for each address. Returns the results with their addresses, and the reasons for the others.
    async fn for_each<O: JsonOperation>(
        &self,
        client: &mut Client,
        request: impl Fn(String) -> O,
    ) -> Result<(Vec<(String, O::Output)>, Option<String>), Failure> {
        let (mut results, mut problems) = (Vec::new(), Vec::new());
        for jid in self.addresses()? {
            match client.try_call(&request(jid.clone())).await? {
                Ok(result) => results.push((jid, result)),
                Err(problem) => problems.push(format!("{jid}: {}", problem.detail)),
            }
        }
        Ok((results, (!problems.is_empty()).then(|| problems.join("\n"))))
    }

    /// The addresses of the command line, and those in the file.
    fn addresses(&self) -> Result<Vec<String>, Failure> {
        let mut addresses = self.addresses.clone();
        if let Some(path) = &self.file {
            let text = fs::read_to_string(path)
                .map_err(|error| Failure::Usage(format!("{} cannot be read: {error}", path.display())))?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            addresses.extend(lines.map(str::to_owned));
        }
        Ok(addresses)
    }
}
