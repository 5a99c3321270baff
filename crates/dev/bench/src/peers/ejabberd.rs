//! Runs Debian's ejabberd package from a temporary directory.
//!
//! The Erlang VM is started directly, because `ejabberdctl` insists on system paths, a system user and a port mapper
//! daemon. The package therefore only has to be unpacked, not installed.

use crate::child;
use crate::hearth::DOMAIN;
use crate::ports::free_address;
use crate::postgres::Postgres;
use crate::process::ServerProcesses;
use crate::reference::server::{DATABASE, GROUP, Identity, Server};
use crate::workload::{Contacts, Population};
use anyhow::Context as _;
use std::fs::{self, File};
use std::io::BufWriter;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Idle schedulers spin by default, which would count as CPU time.
const NO_BUSY_WAIT: [&str; 6] = ["+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"];

/// Starts ejabberd with the population's accounts, on Mnesia unless `postgres` is given.
pub(super) fn start(population: Population, postgres: Option<Postgres>) -> anyhow::Result<Server> {
    let installation = Installation::new();
    let mut command = installation.command()?;
    if let Some(postgres) = &postgres {
        let schema = fs::read_to_string(installation.find("usr/share/ejabberd/sql", "pg.sql")?)?;
        postgres.create_database(DATABASE)?;
        postgres.execute(DATABASE, &schema)?;
    }

    let directory = tempfile::tempdir()?;
    let path = directory.path();
    let address = free_address()?;
    fs::write(
        path.join("ejabberd.yml"),
        configuration(address, population, postgres.as_ref()),
    )?;
    population.export(&mut BufWriter::new(File::create(path.join("accounts.xml"))?))?;

    command
        .env("HOME", path)
        .env("EJABBERD_CONFIG_PATH", path.join("ejabberd.yml"))
        .env("EJABBERD_LOG_PATH", path.join("ejabberd.log"))
        .args(NO_BUSY_WAIT)
        .args(["-noinput", "-mnesia", "dir", "\"mnesia\"", "-s", "ejabberd", "-eval"])
        .arg(provisioning(population));
    let version = || fs::read_to_string(path.join("version")).unwrap_or_default();
    let child = super::spawn(&mut command, path, || !version().is_empty()).context("ejabberd did not start")?;

    Ok(Server {
        identity: Identity {
            product: "ejabberd".to_owned(),
            version: version(),
            storage: if postgres.is_some() { "PostgreSQL" } else { "Mnesia" }.to_owned(),
            // COMPAT(ejabberd, 23.01): last items are sent through the publisher's session, so there has to be one.
            sends_all_pep: false,
        },
        addresses: vec![address],
        processes: ServerProcesses {
            pids: vec![child.pid()],
            database: postgres.as_ref().map(Postgres::pid),
        },
        _guard: Box::new((child, directory)),
        postgres,
    })
}

/// Returns the configuration. Unlike Debian's default file, it enables archiving and lifts the limits.
fn configuration(address: SocketAddr, population: Population, postgres: Option<&Postgres>) -> String {
    let groups = match population.contacts {
        Contacts::Ring => "",
        Contacts::SharedGroup => "mod_shared_roster: {}",
    };
    let storage = postgres.map(|postgres| {
        format!(
            "default_db: sql\nauth_method: sql\nsql_type: pgsql\nsql_server: {}\nsql_port: {}\n\
             sql_database: {DATABASE}\nsql_username: postgres\nsql_password: unused\n",
            postgres.address().ip(),
            postgres.address().port()
        )
    });
    format!(
        "\
hosts: [{DOMAIN}]
loglevel: warning
listen:
  - {{module: ejabberd_c2s, ip: {ip}, port: {port}, backlog: 4096, shaper: none}}
acme: {{auto: false}}
auth_password_format: scram
auth_scram_hash: sha256
# The default of 1,000 entries is too small for the rosters.
cache_size: infinity
# An office's clients all log in at once, and each is sent thousands of stanzas.
negotiation_timeout: 3600
max_fsm_queue: 1000000
{storage}
modules:
  mod_blocking: {{}}
  mod_caps: {{}}
  mod_carboncopy: {{}}
  mod_disco: {{}}
  mod_mam: {{default: always, assume_mam_usage: true}}
  mod_muc: {{default_room_options: {{mam: true}}}}
  mod_offline: {{}}
  mod_ping: {{}}
  mod_privacy: {{}}
  mod_pubsub: {{plugins: [flat, pep]}}
  mod_roster: {{versioning: true}}
  mod_stream_mgmt: {{resend_on_timeout: if_offline, max_ack_queue: infinity, ack_timeout: infinity}}
  {groups}
",
        ip = address.ip(),
        port = address.port(),
        storage = storage.unwrap_or_default(),
    )
}

/// Returns Erlang code that imports the accounts, and then writes the file `version` to signal readiness.
fn provisioning(population: Population) -> String {
    let group = match population.contacts {
        Contacts::Ring => String::new(),
        Contacts::SharedGroup => format!(
            r#"Group = <<"{GROUP}">>,
            mod_shared_roster:create_group(Host, Group, [{{label, Group}}, {{displayed_groups, [Group]}}]),
            [mod_shared_roster:add_user_to_group(Host, User, Group) || User <- ejabberd_auth:get_users(Host)],"#
        ),
    };
    format!(
        r#"Host = <<"{DOMAIN}">>,
        ok = ejabberd_piefxis:import_file(<<"accounts.xml">>),
        {group}
        ok = file:write_file("version", ejabberd_option:version())."#
    )
}

/// The directory trees that may contain ejabberd and Erlang. Unpacking skips packages that the system already has.
struct Installation {
    roots: Vec<PathBuf>,
}

impl Installation {
    fn new() -> Self {
        let unpacked = testenv::programs::tools_directory().map(|tools| tools.join("debian/ejabberd"));
        Self {
            roots: unpacked.into_iter().chain([PathBuf::from("/")]).collect(),
        }
    }

    /// Builds a command that starts the Erlang VM with ejabberd on its code path.
    fn command(&self) -> anyhow::Result<Command> {
        let libraries = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        self.find(&libraries, "ejabberd-")?;
        let runtime = self.find("usr/lib/erlang", "erts-")?;
        let in_each_root =
            |directory: &str| -> Vec<PathBuf> { self.roots.iter().map(|root| root.join(directory)).collect() };
        let code_path = [in_each_root(&libraries), in_each_root("usr/lib/erlang/lib")].concat();

        // Debian's `erl` script sets these variables to absolute paths.
        let mut command = child::command(&runtime.join("bin/erlexec"), None)?;
        command
            .env("ROOTDIR", runtime.parent().unwrap_or(Path::new("/")))
            .env("BINDIR", runtime.join("bin"))
            .env("EMU", "beam")
            .env("PROGNAME", "erl")
            .env("ERL_LIBS", std::env::join_paths(code_path)?)
            .env("LD_LIBRARY_PATH", std::env::join_paths(in_each_root(&libraries))?);
        Ok(command)
    }

    /// Returns the first entry of `directory` whose name starts with `prefix`.
    fn find(&self, directory: &str, prefix: &str) -> anyhow::Result<PathBuf> {
        let listings = self
            .roots
            .iter()
            .filter_map(|root| root.join(directory).read_dir().ok());
        let mut entries = listings.flatten().flatten();
        let entry = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        entry.map(|entry| entry.path()).context(
            "ejabberd not found; install the Debian packages ejabberd and erlang-p1-pgsql, or let \
             `cargo xtask test --full` unpack them",
        )
    }
}
