//! The `hearth account`, `hearth stranger policy` and `hearth file list` commands.

use api::Problem;
use clap::Args;
use ops::{
    accounts::{
        Account, AccountSelection, AddAccount, BulkAction, ChangeAccounts, ChangedAccounts, DeleteAccount,
        FindAccounts, ListAccounts, PolicyName, SetPassword, SetStrangerPolicy, ShowAccount, ShowStrangers, Strangers,
    },
    files::ListFiles,
    format_timestamp,
    groups::MAX_BULK_LINES,
    hosts::{SetHostStrangerPolicy, ShowHostStrangerPolicy},
    one_line, or_dash,
    sessions::Closed,
};

use crate::{Client, Commands, Confirmation, Failure, password::PasswordSource, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Add>();
    commands.add_custom::<List>();
    commands.add_custom::<ChangePassword>();
    commands.add_custom::<Delete>();
    commands.add_custom::<Bulk>();
    commands.add_custom::<Policy>();
    commands.add_custom::<Files>();
}

/// Create an account, prompting for its password.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    #[command(flatten)]
    password: PasswordSource,
    /// Full name.
    #[arg(long, default_value = "")]
    full_name: String,
    /// Email address.
    #[arg(long, default_value = "")]
    email: String,
    /// Allow a username that looks like an existing one on the same host.
    #[arg(long)]
    allow_lookalike: bool,
}

impl CustomCommand for Add {
    const COMMAND: &str = "account.add";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let jid = self.jid;
        // Check that the account does not exist yet before prompting for a password.
        match client.try_call(&ShowAccount { jid: jid.clone() }).await? {
            Ok(account) => {
                return Err(Failure::Operation(format!(
                    "the account {} already exists",
                    account.jid
                )));
            }
            Err(problem) if problem.is("no-account") => {}
            Err(problem) => return Err(problem.into()),
        }

        let request = AddAccount {
            password: self.password.read(&jid)?,
            jid,
            full_name: self.full_name,
            email: self.email,
            allow_lookalike: self.allow_lookalike,
            ..AddAccount::default()
        };
        let account = client.try_call(&request).await?.map_err(creation_error)?;
        client.output.print(&account, format!("{} added", request.jid))
    }
}

/// Converts an account creation error, adding a hint about `--allow-lookalike` where it applies.
fn creation_error(problem: Problem) -> Failure {
    let is_lookalike = problem.is("account-looks-like-another");
    let flag = if is_lookalike { " (--allow-lookalike)" } else { "" };
    Failure::Operation(problem.detail + flag)
}

/// List accounts.
#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    filters: AccountSelection,
}

impl CustomCommand for List {
    const COMMAND: &str = "account.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut accounts = Vec::new();
        let hosts = client.host_or_all(self.selection.host).await?;
        let mut has_group = false;
        for (index, host) in hosts.iter().enumerate() {
            let request = ListAccounts {
                host: Some(host.clone()),
                prefix: self.selection.prefix.clone(),
                selection: self.filters.clone(),
                ..ListAccounts::default()
            };
            // A missing group is an error only if no host has it.
            let may_lack_group = self.filters.group.is_some() && (has_group || index + 1 < hosts.len());
            if may_lack_group
                && client
                    .try_call(&request)
                    .await?
                    .is_err_and(|problem| problem.is("no-group"))
            {
                continue;
            }
            has_group = true;
            accounts.extend(client.call_all_pages(&request).await?.accounts);
        }
        client.output.print(&(), Account::table(&accounts))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Only accounts on this host.
    #[arg(long)]
    pub(crate) host: Option<String>,
    /// Only accounts whose username starts with this prefix.
    #[arg(long, default_value = "")]
    pub(crate) prefix: String,
}

/// Change an account's password and close its sessions.
#[derive(Debug, Args)]
pub(crate) struct ChangePassword {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    #[command(flatten)]
    password: PasswordSource,
}

impl CustomCommand for ChangePassword {
    const COMMAND: &str = "account.password";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let jid = self.jid;
        // Check that the account exists before prompting for a password.
        client.call(&ShowAccount { jid: jid.clone() }).await?;
        let message = format!("{jid} has a new password");
        let request = SetPassword {
            password: self.password.read(&jid)?,
            jid,
        };
        client
            .print(&request, |changed| {
                let line = Closed::summary(&message, changed.closed_sessions);
                match changed.reminder() {
                    Some(reminder) => format!("{line}\n{reminder}"),
                    None => line,
                }
            })
            .await
    }
}

/// Delete an account and all its data. The username remains reserved.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Delete {
    const COMMAND: &str = "account.delete";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let message = format!("{} deleted", self.jid);
        let jid = self.jid;
        let account = client.call(&ShowAccount { jid: jid.clone() }).await?;
        self.confirmation
            .require(&format!("Delete {} with all its data?", account.jid))?;
        client
            .print(&DeleteAccount { jid }, |closed| {
                Closed::summary(&message, closed.closed_sessions)
            })
            .await
    }
}

/// Lock, unlock or delete accounts in bulk, close their sessions, or change their groups.
#[derive(Debug, Args)]
pub(crate) struct Bulk {
    /// Action to perform. Administrators are never locked or deleted.
    action: BulkAction,
    /// Account JIDs, such as alice@localhost. Default: all accounts that match the filters.
    #[arg(value_name = "ACCOUNT", conflicts_with_all = ["AccountSelection", "host"])]
    jids: Vec<String>,
    /// The group for add-to-group and remove-from-group.
    #[arg(long, default_value = "", value_name = "GROUP")]
    target_group: String,
    /// Reason for locking, shown to administrators.
    #[arg(long)]
    reason: Option<String>,
    /// Only accounts on this host.
    #[arg(long)]
    host: Option<String>,
    #[command(flatten)]
    filters: AccountSelection,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Bulk {
    const COMMAND: &str = "account.bulk";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let mut jids = self.jids;
        if jids.is_empty() {
            if self.host.is_none() && self.filters == AccountSelection::default() {
                return Err(Failure::Operation(
                    "specify the accounts, or a filter such as --never-logged-in".to_owned(),
                ));
            }
            let search = FindAccounts {
                host: self.host,
                selection: self.filters,
                ..FindAccounts::default()
            };
            jids.extend(
                client
                    .call_all_pages(&search)
                    .await?
                    .accounts
                    .into_iter()
                    .map(|account| account.jid),
            );
        }

        if !jids.is_empty() {
            let action = self.action.name();
            let count = jids.len();
            self.confirmation.require(&format!(
                "Accounts selected: {count}. Apply \"{action}\" to all of them?"
            ))?;
        }

        let mut totals = ChangedAccounts::default();
        while !jids.is_empty() {
            let request = ChangeAccounts {
                action: self.action,
                accounts: jids.drain(..jids.len().min(MAX_BULK_LINES)).collect(),
                group: self.target_group.clone(),
                reason: self.reason.clone(),
            };
            let result = client.call(&request).await?;
            totals.changed += result.changed;
            totals.skipped.extend(result.skipped);
            jids.extend(result.remaining);
        }

        let skipped = totals
            .skipped
            .iter()
            .map(|it| one_line(&format!("{} skipped: {}", it.jid, it.reason)));
        let lines: Vec<String> = skipped.chain([format!("changed: {}", totals.changed)]).collect();
        client.output.print(&totals, lines.join("\n"))
    }
}

/// Argument value that clears an explicit policy.
const DEFAULT: &str = "default";

/// Show or set how an account or host handles messages from strangers.
#[derive(Debug, Args)]
pub(crate) struct Policy {
    /// Account JID, such as alice@localhost, or a host.
    #[arg(value_name = "ACCOUNT|DOMAIN")]
    jid: String,
    /// The new policy. The -remote variants apply only to strangers on remote servers. Use "default" to make an account
    /// inherit its host's policy.
    #[arg(value_parser = ["deliver", "hold-remote", "hold", "refuse-remote", "refuse", DEFAULT])]
    policy: Option<String>,
}

impl CustomCommand for Policy {
    const COMMAND: &str = "stranger.policy";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let new_policy = self.policy.map(|policy| PolicyName {
            policy: Some(policy).filter(|policy| policy != DEFAULT),
        });
        if !self.jid.contains('@') {
            let host = self.jid;
            if let Some(body) = new_policy {
                client
                    .call(&SetHostStrangerPolicy {
                        host: host.clone(),
                        body,
                    })
                    .await?;
            }
            return client
                .print(&ShowHostStrangerPolicy { host }, |current| {
                    or_dash(current.policy.as_ref())
                })
                .await;
        }

        let jid = self.jid;
        if let Some(body) = new_policy {
            client.call(&SetStrangerPolicy { jid: jid.clone(), body }).await?;
        }
        let describe = |current: &Strangers| match current.policy {
            Some(policy) => policy.as_str().to_owned(),
            None => format!("{}, inherited from the host", current.host_policy.as_str()),
        };
        client.print(&ShowStrangers { jid }, describe).await
    }
}

/// List uploaded files by host, largest first.
#[derive(Debug, Args)]
pub(crate) struct Files {
    /// Only files on this host.
    #[arg(long)]
    host: Option<String>,
    /// Only files uploaded by this account, such as alice@localhost.
    #[arg(long, default_value = "", value_name = "ACCOUNT")]
    owner: String,
}

impl CustomCommand for Files {
    const COMMAND: &str = "file.list";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let owner_host = self.owner.split_once('@').map(|(_, host)| host.to_owned());
        let mut files = Vec::new();
        for host in client.host_or_all(self.host.or(owner_host)).await? {
            let request = ListFiles {
                host: Some(host),
                owner: self.owner.clone(),
                ..ListFiles::default()
            };
            files.extend(client.call_all_pages(&request).await?.files);
        }
        let headings = ["ID", "OWNER", "BYTES", "TYPE", "EXPIRES", "NAME"];
        client.output.table(&files, headings, |file| {
            [
                file.id.clone(),
                file.owner.clone(),
                file.bytes.to_string(),
                file.media_type.clone(),
                format_timestamp(file.expires_at),
                file.name.clone(),
            ]
        })
    }
}
