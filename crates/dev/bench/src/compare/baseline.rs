//! The baseline that servers are compared against: the null relay, a minimal server that only forwards stanzas. It runs
//! as a separate process.
//!
//! For file transfers the baseline is nginx, and the relay only hands out upload URLs that point to it.

use super::candidate::{Candidate, RunningCandidate};
use super::nginx::{self, Nginx};
use super::trials::Trial;
use crate::child::{self, Child};
use crate::client::{Accounts, SOURCE_ADDRESSES, Security, Target};
use crate::process::ServerProcesses;
use crate::scenario::Scenario;
use crate::scram::client::KeyCache;
use anyhow::Context as _;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

/// The candidate that all ratios are relative to.
#[derive(Default)]
pub(super) struct Baseline {
    nginx: Option<Nginx>,
}

impl Candidate for Baseline {
    fn name(&self) -> &'static str {
        "baseline"
    }

    fn start(&mut self, trial: &Trial, _keys: &mut KeyCache) -> anyhow::Result<Option<RunningCandidate>> {
        let has_files = matches!(trial.scenario, Scenario::Files(_));
        if has_files && !nginx::is_installed() {
            return Ok(None);
        }
        self.nginx = has_files.then(Nginx::start).transpose()?;
        let accounts = Accounts::default();
        let mut command = child::command(&std::env::current_exe()?, None)?;
        command
            .args(["relay", "--listen", "127.0.0.1:0", "--tls-listen", "127.0.0.1:0"])
            .args(["--password", &accounts.password])
            .stdout(Stdio::piped());
        if let Some(nginx) = &self.nginx {
            command.arg("--files").arg(format!("http://{}", nginx.address));
        }
        let mut child = Child::start(&mut command)?;
        let output = child.take_stdout().context("stdout should be piped")?;
        let mut lines = BufReader::new(output).lines();
        let mut address = || {
            lines
                .next()
                .context("relay exited during startup")?
                .map_err(anyhow::Error::from)
        };
        let starttls = address()?;
        let tls = address()?;
        let address = match trial.security {
            Security::Direct | Security::WebSocket => tls,
            Security::Plain | Security::Starttls => starttls,
        };
        Ok(Some(RunningCandidate {
            target: Target {
                domain: "localhost".to_owned(),
                addresses: vec![address.parse()?],
                security: trial.security,
                accounts,
                sources: SOURCE_ADDRESSES,
            },
            server: ServerProcesses {
                pids: vec![self.nginx.as_ref().map_or(child.pid(), Nginx::pid)],
                database: None,
            },
            _child: Some(child),
        }))
    }
}
