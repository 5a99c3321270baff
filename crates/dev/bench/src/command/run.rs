//! `bench run`: runs one scenario against a running server.

use crate::client::{Accounts, Security, Target};
use crate::descriptors;
use crate::process::ServerProcesses;
use crate::scenario::{self, RunContext, Scenario};
use crate::scram::client::KeyCache;
use anyhow::{Context as _, ensure};
use std::net::ToSocketAddrs as _;
use std::process::Command;

/// Arguments for `bench run`.
#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    #[command(subcommand)]
    scenario: Scenario,
    /// The server's hostname or IP address.
    #[arg(long, global = true, default_value = "127.0.0.1")]
    host: String,
    /// The server's port.
    #[arg(long, global = true, default_value_t = 5222)]
    port: u16,
    /// The XMPP domain.
    #[arg(long, global = true, default_value = "localhost")]
    domain: String,
    /// Transport and TLS mode.
    #[arg(long, global = true, value_enum, default_value = "starttls")]
    security: Security,
    /// Server process ID, for measuring resource usage. May be repeated.
    #[arg(long, global = true)]
    pid: Vec<i32>,
    /// Username template; `{n}` is the account number, starting at 0.
    #[arg(long, global = true, default_value = "user{n}")]
    user: String,
    /// Password template; may also contain `{n}`.
    #[arg(long, global = true, default_value = "bench")]
    password: String,
    /// Create the accounts using in-band registration (XEP-0077).
    #[arg(long, global = true)]
    register: bool,
    /// Create each account with this shell command; {user}, {domain} and {password} are substituted.
    #[arg(long, global = true)]
    create_with: Option<String>,
    /// Number of loopback addresses to connect from. If 0, the OS chooses the source address.
    #[arg(long, global = true, default_value_t = 64)]
    sources: u16,
}

impl RunArgs {
    /// Creates the accounts if requested, runs the scenario and prints the report.
    pub(super) fn execute(self) -> anyhow::Result<()> {
        let account_count = self.scenario.accounts();
        descriptors::ensure_limit(self.scenario.sessions())?;
        let target = self.target()?;
        let server = ServerProcesses {
            pids: self.pid.clone(),
            database: None,
        };
        let mut context = RunContext {
            target: &target,
            server: &server,
            keys: &mut KeyCache::default(),
        };
        if self.register {
            scenario::register(&mut context, account_count)?;
        }
        if let Some(command) = &self.create_with {
            create_accounts(&target, account_count, command)?;
        }
        print!("{}", self.scenario.run(&mut context)?);
        Ok(())
    }

    fn target(&self) -> anyhow::Result<Target> {
        let address = (self.host.as_str(), self.port)
            .to_socket_addrs()
            .with_context(|| format!("failed to resolve {}", self.host))?
            .next()
            .with_context(|| format!("no IP address found for {}", self.host))?;
        Ok(Target {
            domain: self.domain.clone(),
            addresses: vec![address],
            security: self.security,
            accounts: Accounts {
                user: self.user.clone(),
                password: self.password.clone(),
                ..Accounts::default()
            },
            sources: self.sources,
        })
    }
}

fn create_accounts(target: &Target, account_count: usize, command: &str) -> anyhow::Result<()> {
    for number in 0..account_count {
        let command = command
            .replace("{user}", &target.accounts.user(number))
            .replace("{domain}", &target.domain)
            .replace("{password}", &target.accounts.password(number));
        let status = Command::new("sh").args(["-c", &command]).status()?;
        ensure!(status.success(), "`{command}` failed: {status}");
    }
    Ok(())
}
