//! `hearth account`

use std::path::PathBuf;

use api::{
    Account, AccountLock, AccountPage, Closed, DeletedAccount, DeletedAccountPage, FailedLogin, FoundAccounts, Locked,
    Problem,
};
use clap::{Args, Subcommand};
use jiff::Timestamp;
use serde_json::json;

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, get, post, put},
    blocklist::removal,
    confirmation::Confirmation,
    device::{self, DeviceCommand},
    output::{one_line, or_dash},
    password::PasswordSource,
    password_link::{self, PasswordLinkOptions},
    registration,
    time::parse_time,
    transfer,
};

#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// Create an account; asks for the password.
    Add {
        /// Address, such as alice@localhost.
        address: String,
        #[command(flatten)]
        password: PasswordSource,
        /// Create it even if its name looks like that of another account of the host.
        #[arg(long)]
        allow_lookalike: bool,
    },
    /// List accounts.
    List(Selection),
    /// Find accounts by a part of their address, real name or email address, on all hosts.
    Find {
        /// Part of the user name, real name or email address; with an @, also of the account's address.
        text: String,
    },
    /// Show an account, where it came from, and why its last failed login was refused.
    Show { address: String },
    /// Change an account's password. Its sessions end.
    Password {
        address: String,
        #[command(flatten)]
        password: PasswordSource,
    },
    /// Print links with which users set a new password.
    PasswordLink(PasswordLinkOptions),
    /// Block logins to an account. Its sessions end.
    Lock {
        address: String,
        /// Reason, shown to administrators.
        #[arg(long)]
        reason: Option<String>,
        /// Time when the lock ends, such as 2027-01-31T12:00:00Z; or a date, which means 00:00 UTC.
        #[arg(long, value_parser = parse_time)]
        until: Option<Timestamp>,
        /// Also delete its undelivered and held messages and its contact requests. Works for a deleted account, too.
        #[arg(long)]
        remove_waiting: bool,
    },
    /// Allow logins to a locked account again.
    Unlock { address: String },
    /// Delete an account with all its data. Its name stays reserved.
    Delete {
        address: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List the deleted accounts of a host whose names nobody can register.
    Deleted { host: String },
    /// Let everybody register the name of a deleted account again.
    Release { address: String },
    /// The clients that can log in to an account.
    #[command(subcommand)]
    Device(DeviceCommand),
    /// Print accounts with their password keys, one line of JSON each.
    ///
    /// Treat the output like passwords: whoever has the keys can impersonate this server.
    Export {
        #[command(flatten)]
        selection: Selection,
        /// Export all data of one account instead, as an XEP-0227 document for other servers.
        #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["host", "prefix"])]
        xep0227: Option<String>,
        /// Write to this new file, which only its owner can read.
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Create accounts from lines of JSON: {"jid": …, "password": …}, or the output of `export`; or from the exports of
    /// Openfire, ejabberd and Prosody (XEP-0227).
    Import(transfer::ImportOptions),
}

#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Only accounts of this host.
    #[arg(long)]
    host: Option<String>,
    /// Only accounts whose user names begin with this text.
    #[arg(long, default_value = "")]
    pub(super) prefix: String,
}

pub(crate) async fn run(command: AccountCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let (request, address, done) = match command {
        AccountCommand::Add {
            address,
            password,
            allow_lookalike,
        } => {
            check_new_address(&address, backend).await?;
            let password = password.read(&address)?;
            let new = json!({ "jid": address, "password": password, "allow_lookalike": allow_lookalike });
            let added = backend.try_send::<Account>(post(&["accounts"], new)).await?;
            output.one(&added.map_err(not_added)?, |_| format!("{address} added"));
            return Ok(());
        }
        AccountCommand::Password { address, password } => {
            // Fails before the terminal asks for a password.
            backend.send::<Account>(get(&["accounts", &address])).await?;
            let new = json!({ "password": password.read(&address)? });
            let request = put(&["accounts", &address, "password"], new);
            (request, address, "has a new password")
        }
        AccountCommand::Lock {
            address,
            reason,
            until,
            remove_waiting,
        } => {
            let mut lock = json!({ "reason": reason, "until": until.map(|end| end.to_string()) });
            if remove_waiting {
                lock["remove_waiting"] = true.into();
                let request = put(&["accounts", &address, "lock"], lock);
                return backend
                    .print(request, output, |locked: &Locked| stopped(&address, locked))
                    .await;
            }
            (put(&["accounts", &address, "lock"], lock), address, "locked")
        }
        AccountCommand::Unlock { address } => (delete(&["accounts", &address, "lock"]), address, "unlocked"),
        AccountCommand::Delete { address, confirmation } => {
            let account: Account = backend.send(get(&["accounts", &address])).await?;
            confirmation.require(&format!("Delete {} with all its data?", account.jid))?;
            (delete(&["accounts", &address]), address, "deleted")
        }
        AccountCommand::Release { address } => (delete(&["deleted-accounts", &address]), address, "released"),
        AccountCommand::Deleted { host } => return list_deleted(&host, backend, output).await,
        AccountCommand::List(selection) => return list(&selection, backend, output).await,
        AccountCommand::Find { text } => {
            let split = |page: FoundAccounts| (page.accounts, page.next);
            let query = [("text", text.as_str())];
            let accounts = backend.list(&["search", "accounts"], &query, usize::MAX, split).await?;
            output.table(&accounts, HEADINGS, row);
            return Ok(());
        }
        AccountCommand::Show { address } => {
            return backend.print(get(&["accounts", &address]), output, details).await;
        }
        AccountCommand::Device(command) => return device::run(command, backend, output).await,
        AccountCommand::PasswordLink(options) => return password_link::run(&options, backend, output).await,
        AccountCommand::Export {
            xep0227: Some(address),
            output: file,
            ..
        } => return transfer::export_portable(&address, file, backend).await,
        AccountCommand::Export {
            selection,
            output: file,
            ..
        } => return transfer::export(&selection, file, backend).await,
        AccountCommand::Import(options) => return transfer::import(&options, backend, output).await,
    };
    let line = |closed: &Option<Closed>| match closed.as_ref().map(|closed| closed.closed_sessions) {
        None | Some(0) => format!("{address} {done}"),
        Some(sessions) => format!("{address} {done}; sessions closed: {sessions}"),
    };
    backend.print(request, output, line).await
}

fn stopped(address: &str, locked: &Locked) -> String {
    let mut parts = vec![format!("{address} is stopped")];
    if let Some(it) = &locked.removed {
        let counts = [it.messages, it.held_messages, it.contact_requests, it.subscriptions];
        parts.extend(removal(&counts, it.is_finished));
    }
    parts.join("; ")
}

/// Checks the address of a new account before the terminal asks for its password.
async fn check_new_address(address: &str, backend: &mut AdminBackend) -> Result<(), Failure> {
    match backend.try_send::<Account>(get(&["accounts", address])).await? {
        Ok(account) => Err(Failure::Operation(format!(
            "there is an account {} already",
            account.jid
        ))),
        Err(problem) if problem.is("no-account") => Ok(()),
        Err(problem) => Err(Failure::Operation(problem.detail)),
    }
}

/// Reason why an account was not created, with the flag that allows it.
fn not_added(problem: Problem) -> Failure {
    let is_lookalike = problem.is("account-looks-like-another");
    let flag = if is_lookalike { " (--allow-lookalike)" } else { "" };
    Failure::Operation(problem.detail + flag)
}

async fn list(selection: &Selection, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let mut accounts = Vec::new();
    for host in selection.hosts(backend).await? {
        let query = [("host", host.as_str()), ("prefix", selection.prefix.as_str())];
        let split = |page: AccountPage| (page.accounts, page.next);
        accounts.extend(backend.list(&["accounts"], &query, usize::MAX, split).await?);
    }
    output.table(&accounts, HEADINGS, row);
    Ok(())
}

async fn list_deleted(host: &str, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let split = |page: DeletedAccountPage| (page.accounts, page.next);
    let accounts = backend
        .list(&["deleted-accounts"], &[("host", host)], usize::MAX, split)
        .await?;
    let row = |account: &DeletedAccount| [account.jid.clone(), account.deleted_at.to_string()];
    output.table(&accounts, ["ACCOUNT", "DELETED"], row);
    Ok(())
}

const HEADINGS: [&str; 6] = ["ACCOUNT", "CREATED", "LAST LOGIN", "PASSWORD", "LOCKED", "NAME"];

fn row(account: &Account) -> [String; 6] {
    [
        account.jid.clone(),
        account.created_at.to_string(),
        or_dash(account.last_login),
        password(account),
        or_dash(account.lock.as_ref().map(locked)),
        or_dash(account.name.as_deref()),
    ]
}

fn password(account: &Account) -> String {
    let text = if account.has_password { "yes" } else { "none" };
    text.to_owned()
}

/// All data of an account, one line each.
fn details(account: &Account) -> String {
    let online = if account.is_online { "yes" } else { "no" };
    let lines = [
        ("account", account.jid.clone()),
        ("name", or_dash(account.name.as_deref())),
        ("email", or_dash(account.email.as_deref())),
        ("online", online.to_owned()),
        ("created", account.created_at.to_string()),
        ("origin", or_dash(account.origin.as_ref().map(registration::origin))),
        ("last login", or_dash(account.last_login)),
        ("last logout", or_dash(account.last_logout)),
        ("password", password(account)),
        ("locked", or_dash(account.lock.as_ref().map(locked))),
        (
            "last failed login",
            or_dash(account.last_failed_login.as_ref().map(failed)),
        ),
    ];
    let lines = lines.map(|(name, value)| {
        let name = format!("{name}:");
        format!("{name:19}{}", one_line(&value))
    });
    lines.join("\n")
}

fn failed(login: &FailedLogin) -> String {
    let FailedLogin {
        at,
        reason,
        address,
        client,
        last_hour,
    } = login;
    let client = client.as_ref().map(|client| format!(", {client}")).unwrap_or_default();
    format!("{at}: {reason}, from {address}{client}; {last_hour} in the last hour")
}

fn locked(lock: &AccountLock) -> String {
    let until = lock.until.map(|until| format!("until {until}"));
    let words: Vec<String> = until.into_iter().chain(lock.reason.clone()).collect();
    if words.is_empty() {
        "yes".to_owned()
    } else {
        words.join(": ")
    }
}

impl Selection {
    /// The selected hosts.
    pub(super) async fn hosts(&self, backend: &mut AdminBackend) -> Result<Vec<String>, Failure> {
        match &self.host {
            Some(host) => Ok(vec![host.clone()]),
            None => backend.hosts().await,
        }
    }
}
