//! Adds an already running third-party server to a comparison.

use super::candidate::{Candidate, RunningCandidate};
use super::trials::{Database, Trial};
use crate::client::{Accounts, SOURCE_ADDRESSES, Security, Target};
use crate::process::ServerProcesses;
use crate::scenario::{self, RunContext, Scenario};
use crate::scram::client::KeyCache;
use anyhow::Context as _;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::str::FromStr;

/// An externally managed server, parsed from `NAME=HOST:PORT,PID[,register]`.
#[derive(Clone, Debug)]
pub(super) struct ExternalServer {
    name: String,
    address: SocketAddr,
    pid: i32,
    /// Number of accounts registered so far; `None` without in-band registration.
    registered_accounts: Option<usize>,
    /// Whether an idle trial has run. The server is never restarted, so a second one would reuse the memory allocated
    /// by the first and is skipped.
    has_idled: bool,
}

impl FromStr for ExternalServer {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, rest) = text.split_once('=').context("expected NAME=HOST:PORT,PID")?;
        let mut parts = rest.split(',');
        let address = parts.next().unwrap_or_default();
        let mut addresses = address
            .to_socket_addrs()
            .with_context(|| format!("invalid HOST:PORT {address:?}"))?;
        let pid = parts.next().context("missing PID")?;
        let registered_accounts = match parts.next() {
            None => None,
            Some("register") => Some(0),
            Some(option) => anyhow::bail!("unknown option {option:?}, expected \"register\""),
        };
        Ok(Self {
            name: name.to_owned(),
            address: addresses.next().context("hostname did not resolve to an IP address")?,
            pid: pid.parse().with_context(|| format!("invalid PID {pid:?}"))?,
            registered_accounts,
            has_idled: false,
        })
    }
}

impl Candidate for ExternalServer {
    fn name(&self) -> &str {
        &self.name
    }

    fn start(&mut self, trial: &Trial, keys: &mut KeyCache) -> anyhow::Result<Option<RunningCandidate>> {
        // We know only the direct TLS port, and cannot choose the server's database.
        if trial.security != Security::Direct || trial.database != Database::Sqlite {
            return Ok(None);
        }
        if matches!(trial.scenario, Scenario::Idle(_)) && std::mem::replace(&mut self.has_idled, true) {
            return Ok(None);
        }
        let target = Target {
            domain: "localhost".to_owned(),
            addresses: vec![self.address],
            security: Security::Direct,
            accounts: Accounts::default(),
            sources: SOURCE_ADDRESSES,
        };
        let server = ServerProcesses {
            pids: vec![self.pid],
            database: None,
        };
        let required = trial.scenario.accounts();
        if self.registered_accounts.is_some_and(|registered| registered < required) {
            let mut context = RunContext {
                target: &target,
                server: &server,
                keys,
            };
            scenario::register(&mut context, required)?;
            self.registered_accounts = Some(required);
        }
        Ok(Some(RunningCandidate {
            target,
            server,
            _child: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_server_argument() {
        let other: ExternalServer = "prosody=127.0.0.1:5223,42,register".parse().expect("valid argument");
        assert_eq!(other.name, "prosody");
        assert_eq!(other.address, SocketAddr::from(([127, 0, 0, 1], 5223)));
        assert_eq!((other.pid, other.registered_accounts), (42, Some(0)));
        for invalid in [
            "prosody",
            "p=127.0.0.1:5223",
            "p=127.0.0.1,1",
            "p=127.0.0.1:1,x",
            "p=127.0.0.1:1,1,y",
        ] {
            assert!(invalid.parse::<ExternalServer>().is_err(), "{invalid}");
        }
    }
}
