//! The `hearth invite` and `hearth account password-link` commands.

use std::{fs, path::PathBuf};

use clap::Args;
use jiff::Timestamp;
use ops::{
    JsonOperation, Printout, format_timestamp,
    invitations::{
        CreateInvitation, CreatePasswordLink, CreatedInvitation, Invitation, InvitationFor, ListInvitations,
        MailPasswordLink,
    },
    or_dash,
};
use serde::Serialize;

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Invite>();
    commands.add_custom::<List>();
    commands.add_custom::<PasswordLinks>();
}

/// Note printed when a link is not reachable from other machines.
const LOCAL_LINK_NOTE: &str = "this link works only on the server's own machine: to share it, set http.tls_listen to a reachable socket \
     address, or http.public_url to your proxy's URL";

/// Create an invitation link for a new account. The subcommands list and revoke invitations.
#[derive(Debug, Args)]
pub(crate) struct Invite {
    /// Host to create the accounts on. Default: the first host.
    #[arg(long)]
    host: Option<String>,
    /// Username for the new account. Default: chosen by the invitee.
    #[arg(long, default_value = "")]
    name: String,
    /// The invitee's full name.
    #[arg(long, default_value = "")]
    full_name: String,
    /// The invitee's email address.
    #[arg(long, default_value = "")]
    email: String,
    /// Account to add as a contact for each invitee, such as alice@localhost.
    #[arg(long, default_value = "", value_name = "ACCOUNT")]
    contact: String,
    /// Group to add the new accounts to. May be repeated.
    #[arg(long)]
    group: Vec<String>,
    /// Number of times the invitation can be used, 1 to 1000.
    #[arg(long, default_value_t = 1)]
    uses: u32,
    /// Days until the invitation expires, 1 to 365.
    #[arg(long, default_value_t = 7)]
    days: u32,
}

impl CustomCommand for Invite {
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
        client.print(&request, format_links).await
    }
}

/// Formats a new invitation's links, one per line. They cannot be retrieved later.
fn format_links(created: &CreatedInvitation) -> Printout {
    let printout: Printout = [created.page.clone()].into_iter().chain(created.uri.clone()).collect();
    printout.with_note(created.is_local.then_some(LOCAL_LINK_NOTE))
}

/// List valid invitations, newest first.
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only invitations for this host.
    #[arg(long)]
    host: Option<String>,
}

impl CustomCommand for List {
    const COMMAND: &str = "invite.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut invitations = Vec::new();
        for host in client.host_or_all(self.host).await? {
            let request = ListInvitations {
                host: Some(host),
                ..ListInvitations::default()
            };
            invitations.extend(client.call_all_pages(&request).await?.invitations);
        }
        let headings = ["ID", "HOST", "FOR", "NAME", "ACCOUNT", "USES", "EXPIRES", "CREATED BY"];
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
        format_timestamp(invitation.expires_at),
        invitation.created_by.clone(),
    ]
}

/// Create password reset links for users.
#[derive(Debug, Args)]
pub(crate) struct PasswordLinks {
    /// Account JIDs, such as alice@localhost.
    #[arg(value_name = "ACCOUNT", required_unless_present = "file")]
    jids: Vec<String>,
    /// File containing additional JIDs, one per line.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Days until the links expire, 1 to 30.
    #[arg(long, default_value_t = 2)]
    days: u32,
    /// Email the links to the accounts' confirmed recovery email addresses instead of printing them.
    #[arg(long)]
    mail: bool,
}

impl CustomCommand for PasswordLinks {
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

        if let ([jid], None) = (self.jids.as_slice(), &self.file) {
            return client
                .print(&CreatePasswordLink { jid: jid.clone(), days }, format_links)
                .await;
        }

        let (created, failure) = self.for_each(client, |jid| CreatePasswordLink { jid, days }).await?;
        let note = created.iter().any(|(_, link)| link.is_local).then_some(LOCAL_LINK_NOTE);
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

/// One row of output when links are created for several accounts.
#[derive(Serialize)]
struct PasswordLink {
    jid: String,
    page: String,
    expires_at: Timestamp,
}

impl PasswordLinks {
    /// Runs an operation for each JID. Returns the successful results, and a combined error message for any failures.
    async fn for_each<O: JsonOperation>(
        &self,
        client: &mut Client,
        request: impl Fn(String) -> O,
    ) -> Result<(Vec<(String, O::Output)>, Option<String>), Failure> {
        let mut results = Vec::new();
        let mut problems = Vec::new();
        for jid in self.jids()? {
            match client.try_call(&request(jid.clone())).await? {
                Ok(result) => results.push((jid, result)),
                Err(problem) => problems.push(format!("{jid}: {}", problem.detail)),
            }
        }
        Ok((results, (!problems.is_empty()).then(|| problems.join("\n"))))
    }

    /// Collects the JIDs from the arguments and from `--file`.
    fn jids(&self) -> Result<Vec<String>, Failure> {
        let mut jids = self.jids.clone();
        if let Some(path) = &self.file {
            let text = fs::read_to_string(path)
                .map_err(|error| Failure::Usage(format!("failed to read {}: {error}", path.display())))?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            jids.extend(lines.map(str::to_owned));
        }
        Ok(jids)
    }
}
