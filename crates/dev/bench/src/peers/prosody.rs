//! Runs Prosody from a temporary directory, on its default file storage.

use crate::child;
use crate::client::Accounts;
use crate::hearth::DOMAIN;
use crate::ports::{free_address, is_listening};
use crate::process::ServerProcesses;
use crate::reference::server::{GROUP, Identity, Server};
use crate::scram::server::Password;
use crate::workload::{Contacts, Population};
use anyhow::Context as _;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;

/// A module that writes the file `version` once the server has started.
const VERSION_MODULE: &str = r#"
module:hook_global("server-started", function ()
    local file = assert(io.open(prosody.paths.config .. "/version", "w"));
    file:write(prosody.version);
    file:close();
end);
"#;

/// Starts Prosody with the population's accounts.
pub(super) fn start(population: Population) -> anyhow::Result<Server> {
    let mut command = child::command(&testenv::programs::find("prosody")?, None)?;
    let directory = tempfile::tempdir()?;
    let path = directory.path();
    let address = free_address()?;
    let file = path.join("prosody.cfg.lua");
    fs::write(&file, configuration(path, address, population))?;
    fs::write(path.join("mod_bench_version.lua"), VERSION_MODULE)?;
    fs::create_dir(path.join("certs"))?;
    provision(path, population)?;

    command.arg("-F").arg("--config").arg(file);
    let version = || fs::read_to_string(path.join("version")).unwrap_or_default();
    let is_ready = || !version().is_empty() && is_listening(address);
    let child = super::spawn(&mut command, path, is_ready).context("Prosody did not start")?;

    Ok(Server {
        identity: Identity {
            product: "Prosody".to_owned(),
            version: version(),
            storage: "files".to_owned(),
            sends_all_pep: true,
        },
        addresses: vec![address],
        processes: ServerProcesses {
            pids: vec![child.pid()],
            database: None,
        },
        _guard: Box::new((child, directory)),
        postgres: None,
    })
}

/// Returns the configuration. Rate limits are off because `mod_limits` is not loaded.
fn configuration(directory: &Path, address: SocketAddr, population: Population) -> String {
    let groups = match population.contacts {
        Contacts::Ring => "",
        Contacts::SharedGroup => r#""groups";"#,
    };
    format!(
        r#"
run_as_root = true
data_path = "{directory}/data"
plugin_paths = {{ "{directory}" }}
log = {{ warn = "*console" }}
interfaces = {{ "{ip}" }}
c2s_ports = {{ {port} }}
c2s_require_encryption = false
authentication = "internal_hashed"
password_hash = "SHA-256"
modules_enabled = {{
    "bench_version"; "blocklist"; "carbons"; "disco"; "mam"; "pep"; "ping"; "roster"; "saslauth"; "smacks"; {groups}
}}
modules_disabled = {{ "s2s"; "s2s_auth_certs" }}
groups_file = "{directory}/groups.txt"
default_archive_policy = true
-- An office's clients all log in at once, and each is sent thousands of stanzas.
c2s_timeout = 3600
network_settings = {{ tcp_backlog = 4096 }}
smacks_max_queue_size = 100000
-- By default, these caches are too small for a large population.
pep_service_cache_size = {cache_size}
blocklist_cache_size = {cache_size}
VirtualHost "{DOMAIN}"
Component "conference.{DOMAIN}" "muc"
    modules_enabled = {{ "muc_mam" }}
    muc_room_cache_size = {cache_size}
"#,
        directory = directory.display(),
        ip = address.ip(),
        port = address.port(),
        cache_size = 2 * population.accounts,
    )
}

/// Writes the accounts, rosters and group in the format of Prosody's file storage.
fn provision(directory: &Path, population: Population) -> anyhow::Result<()> {
    let accounts = directory.join("data").join(DOMAIN).join("accounts");
    let rosters = accounts.with_file_name("roster");
    fs::create_dir_all(&accounts)?;
    fs::create_dir_all(&rosters)?;

    let names = Accounts::default();
    let keys = Password::new(&names.password).sha256_keys();
    let credentials = format!(
        r#"return {{ salt = "{}"; iteration_count = {}; stored_key = "{}"; server_key = "{}" }};"#,
        keys.salt.escape_ascii(),
        keys.iterations,
        hex(&keys.stored_key),
        hex(&keys.server_key)
    );

    let mut group = format!("[{GROUP}]\n");
    for account in 0..population.accounts {
        let user = names.user(account);
        let mut roster = "return { [false] = { version = 1; pending = {} };\n".to_owned();
        for contact in population.roster(account) {
            let contact = names.user(contact);
            writeln!(
                roster,
                r#"["{contact}@{DOMAIN}"] = {{ subscription = "both"; groups = {{}} }};"#
            )?;
        }
        fs::write(rosters.join(format!("{user}.dat")), roster + "};")?;
        fs::write(accounts.join(format!("{user}.dat")), &credentials)?;
        writeln!(group, "{user}@{DOMAIN}")?;
    }
    Ok(fs::write(directory.join("groups.txt"), group)?)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
