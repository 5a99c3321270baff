//! `hearth calls`

use std::{
    env, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use base::settings::Value;
use clap::{Args, Subcommand};
use cli::{Client, Failure};
use data_encoding::HEXLOWER;
use diagnostics::coturn::{self, ConfigFile, Machine, PortRange, Relay};
use ops::properties::{SetProperty, ShowProperty};
use protocol::xep::external_services::{ExternalService, ServiceKind, Transport};
use serde_json::json;
use tokio::process::Command;

use crate::config::{Configuration, DataDir};

const SECRET: &str = "external_services.secret";
const SERVERS: &str = "external_services.servers";
/// Environment variable that marks the process which reads the secret. It is not a setting, so it does not begin with
/// `HEARTH_`.
const SECRET_READER: &str = "_HEARTH_SECRET_READER";

#[derive(Debug, Subcommand)]
pub(crate) enum CallsCommand {
    /// Configure coturn as the relay for calls, start it, and tell the clients about it.
    ///
    /// The secret stays the same when you repeat the command. In a cluster, run it on each machine that is to have a
    /// relay, each time with the name of that machine.
    Setup(Setup),
}

#[derive(Debug, Args)]
pub(crate) struct Setup {
    /// Name or IP address at which clients reach coturn. Default: where they reach the first public host.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Public IP address of coturn's machine, or of the router in front of it. Default: the address of the name.
    #[arg(long, value_name = "ADDRESS")]
    public_address: Option<IpAddr>,
    /// Behind NAT: the IP address to which the router forwards the ports. Default: that of this machine.
    #[arg(long, value_name = "ADDRESS")]
    local_address: Option<IpAddr>,
    /// Port for clients, UDP and TCP.
    #[arg(long, default_value_t = 3478, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// UDP ports for relayed calls. A call needs two, and more while it begins.
    // Above the ports that Linux gives to other programs, so that the firewall opens none of theirs.
    #[arg(long, value_name = "FIRST-LAST", default_value = "61000-61499")]
    relay_ports: PortRange,
    /// Only write the configuration to this file, and do not start coturn. With -, print it for another machine.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Replace a configuration of coturn that somebody else has written. A copy of it is kept.
    #[arg(long)]
    replace: bool,
}

pub(crate) async fn run(command: CallsCommand, client: &mut Client) -> Result<(), Failure> {
    let CallsCommand::Setup(setup) = command;
    let file = setup.file()?;
    let machine = Machine::of(file.as_ref())?;
    let relay = setup.relay(&machine, client).await?;
    let configuration = relay.configuration(&secret(client).await?);
    let state = match &file {
        Some(file) => setup.install(file, &configuration, &machine).await?,
        None => {
            io::Write::write_all(&mut io::stdout(), configuration.as_bytes()).context("nothing can be printed")?;
            "Give this configuration to coturn, and restart it.".to_owned()
        }
    };
    let servers = announce(&relay, file.as_ref().and_then(ConfigFile::name), client).await?;
    let report = format!("{state}\n{}", next_steps(&relay));
    let Some(file) = file else {
        eprintln!("{report}");
        return Ok(());
    };
    let result = json!({
        "file": file.path(),
        "servers": servers,
        "public_address": relay.addresses.public,
        "local_address": relay.addresses.local,
        "port": relay.port,
        "relay_ports": relay.ports.to_string(),
    });
    client.output.print(&result, report)
}

impl Setup {
    /// The file to write; `None` if the configuration is printed.
    fn file(&self) -> anyhow::Result<Option<ConfigFile>> {
        let path = match &self.output {
            Some(path) if path == Path::new("-") => return Ok(None),
            Some(path) => path.clone(),
            None => coturn::default_path()?,
        };
        let file = ConfigFile::read(&path)?;
        ensure!(
            self.replace || !file.is_foreign(),
            "{} has settings that somebody else has written: add --replace to replace them, or print the new ones \
             with --output -",
            file.path().display()
        );
        Ok(Some(file))
    }

    async fn relay(&self, machine: &Machine, client: &mut Client) -> Result<Relay, Failure> {
        let name = match &self.name {
            Some(name) => Some(name.clone()),
            None => diagnostics::public_name(&client.hosts().await?).await,
        };
        let name = name
            .or(self.public_address.map(|address| address.to_string()))
            .ok_or_else(|| {
                let why = "no host has a public domain: add one, or say with --name where clients reach this machine";
                Failure::Usage(why.to_owned())
            })?;
        let name = coturn::ascii_name(&name)
            .ok_or_else(|| Failure::Usage(format!("{name:?} is neither a domain name nor an IP address")))?;
        if self.ports_overlap() {
            return Err(Failure::Usage("--relay-ports must not contain --port".to_owned()));
        }
        let resolved = diagnostics::addresses_of(&name).await;
        Ok(Relay {
            addresses: machine.addresses(&name, &resolved, self.public_address, self.local_address)?,
            name,
            port: self.port,
            ports: self.relay_ports,
        })
    }

    fn ports_overlap(&self) -> bool {
        (self.relay_ports.first..=self.relay_ports.last).contains(&self.port)
    }

    /// Writes the file, and makes coturn use it. Returns what was done, and what is left to do.
    async fn install(&self, file: &ConfigFile, configuration: &str, machine: &Machine) -> anyhow::Result<String> {
        let is_changed = file.write(configuration)?;
        let path = file.path().display();
        let written = match is_changed {
            true => format!("Wrote {path}."),
            false => format!("{path} is up to date."),
        };
        let started = if machine.has_container() {
            "The container of coturn uses it within seconds."
        } else if self.output.is_none() && Path::new("/run/systemd/system").exists() {
            systemctl("enable").await?;
            // A restart ends all relayed calls.
            systemctl(if is_changed { "restart" } else { "start" }).await?;
            "The service coturn uses it."
        } else {
            "Start coturn with this file, or restart it."
        };
        Ok(format!("{written} {started}"))
    }
}

async fn systemctl(verb: &str) -> anyhow::Result<()> {
    let done = Command::new("systemctl").args([verb, "coturn.service"]).output().await;
    let done = done.context("systemctl cannot be started")?;
    ensure!(
        done.status.success(),
        "systemctl {verb} coturn has failed; journalctl -u coturn may say why: {}",
        String::from_utf8_lossy(&done.stderr).trim()
    );
    Ok(())
}

/// The secret of all relays. Creates it if there is none.
async fn secret(client: &mut Client) -> Result<String, Failure> {
    let property = client
        .call(&ShowProperty {
            name: SECRET.to_owned(),
        })
        .await?;
    if let Some(problem) = property.problem {
        return Err(Failure::Operation(format!("{SECRET}: {problem}")));
    }
    let stored = read_secret().await?;
    if !stored.is_empty() {
        return Ok(stored);
    }
    let secret = HEXLOWER.encode(&base::random::bytes::<32>());
    set(SECRET, &secret, client).await?;
    Ok(secret)
}

/// The REST API never returns secrets, so a second process reads the database. It does so as the owner of the data
/// directory, while this one stays root for coturn's file.
async fn read_secret() -> anyhow::Result<String> {
    let mut reader = Command::new(env::current_exe()?);
    let read = reader
        .args(env::args_os().skip(1))
        .env(SECRET_READER, "1")
        .output()
        .await?;
    ensure!(read.status.success(), "{SECRET} cannot be read: hearth check says why");
    let secret = String::from_utf8(read.stdout)?;
    // A line break would let the server's user write other settings into coturn's file.
    ensure!(
        secret.bytes().all(|byte| byte.is_ascii_graphic()),
        "{SECRET} has characters that are not allowed: set it again"
    );
    Ok(secret)
}

/// Whether this is the process that reads the secret.
pub(super) fn is_secret_reader() -> bool {
    env::var_os(SECRET_READER).is_some()
}

/// Runs in that process: prints the secret, or nothing if there is none.
pub(super) async fn print_secret(configuration: &Configuration) -> Result<(), Failure> {
    DataDir::new(&configuration.config.data_dir)
        .become_owner()
        .map_err(anyhow::Error::from)?;
    let settings = diagnostics::stored_settings(&crate::deployment::describe(configuration)).await;
    let settings = settings.context("the database cannot be read")?;
    print!(
        "{}",
        settings
            .read::<im::Settings>()
            .external_services
            .secret
            .unwrap_or_default()
    );
    Ok(())
}

/// Puts the relay into the list for clients, in place of its earlier entries. Those of other machines stay, and so do
/// those with TLS, which only the operator adds. Returns the list.
async fn announce(relay: &Relay, former_name: Option<&str>, client: &mut Client) -> Result<Vec<String>, Failure> {
    let property = client
        .call(&ShowProperty {
            name: SERVERS.to_owned(),
        })
        .await?;
    let before = match property.value {
        Value::List(list) => list,
        _ => Vec::new(),
    };
    let is_replaced = |server: ExternalService| {
        let mut names = former_name.into_iter().chain([relay.name.as_str()]);
        matches!(server.kind, ServiceKind::Stun | ServiceKind::Turn)
            && names.any(|name| server.host.eq_ignore_ascii_case(name))
    };
    let entries = [
        (ServiceKind::Stun, Transport::Udp),
        (ServiceKind::Turn, Transport::Udp),
        (ServiceKind::Turn, Transport::Tcp),
    ];
    let entries = entries.map(|(kind, transport)| ExternalService {
        kind,
        host: relay.name.clone(),
        port: relay.port,
        transport,
    });
    let mut servers = before.clone();
    servers.retain(|server| !server.parse().is_ok_and(is_replaced));
    servers.extend(entries.iter().map(ToString::to_string));
    if servers.len() == before.len() && servers.iter().all(|server| before.contains(server)) {
        return Ok(before);
    }
    set(SERVERS, &servers.join(","), client).await?;
    Ok(servers)
}

async fn set(name: &str, value: &str, client: &mut Client) -> Result<(), Failure> {
    client.call(&SetProperty::of(name, value)).await.map(drop)
}

fn next_steps(relay: &Relay) -> String {
    let Relay { name, port, ports, .. } = relay;
    let (public, local) = (relay.addresses.public, relay.addresses.local);
    let router = match public == local {
        true => String::new(),
        false => format!(", and let the router forward them to {local}"),
    };
    format!(
        "Clients get the relay {name} at their next login. Its public address is {public}.\n\
         Open these ports in the firewall{router}:\n    {port} for UDP and TCP\n    {ports} for UDP\n\
         Then try the relay: hearth check"
    )
}
