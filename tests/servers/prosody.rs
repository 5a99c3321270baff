//! Runs Debian's Prosody package as a federation partner.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;
use testkit::{client::Connect, wire::Wire};
use tests::support::{
    child::{self, Guarded},
    ports,
    process::DOMAIN,
};
use tokio::{task::block_in_place, time::sleep};
use transport::CertificateDirectory;

use crate::users::{PASSWORD, POLL_INTERVAL, check_chat_and_presence, online, start_server, visit_room};

/// Prosody's domain.
pub(crate) const VERONA: &str = "verona.test";
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of log lines to include in errors.
const LOG_LINES: usize = 60;

/// A Prosody module that bypasses DNS and resolves every remote domain to Hearth's s2s port.
const ROUTES: &str = r#"
module:set_global();
local is_new, service = pcall(require, "prosody.net.resolvers.service");
if not is_new then service = require "net.resolvers.service"; end
local prefix = is_new and "prosody." or "";
local basic = require(prefix .. "net.resolvers.basic");
local manual = require(prefix .. "net.resolvers.manual");
local port = module:get_option_number("hearth_port");
service.new = function (_, name, conn_type, extra)
    if name == "xmpps-server" then return manual.new({}, conn_type, extra); end
    return basic.new("127.0.0.1", port, conn_type, extra);
end
"#;

/// A push service (XEP-0357) that forwards each notification's body to Romeo.
const PUSH: &str = r#"
local st = require "util.stanza";
module:hook("iq-set/host/http://jabber.org/protocol/pubsub:pubsub", function (event)
    local form = event.stanza.tags[1]:find("publish/item/{urn:xmpp:push:0}notification/{jabber:x:data}x");
    local text = form:get_child_with_attr("field", nil, "var", "last-message-body");
    local attributes = { from = module.host, to = "romeo@verona.test", type = "headline" };
    module:send(st.message(attributes, text and text:get_child_text("value") or "no text"));
    event.origin.send(st.reply(event.stanza));
    return true;
end);
"#;

pub(crate) struct Prosody {
    directory: TempDir,
    pub(crate) c2s_addr: SocketAddr,
    _process: Guarded,
}

impl Prosody {
    /// Starts Prosody with an account for Romeo. It connects to Hearth on `hearth_port` and accepts s2s connections on
    /// `prosody_port`.
    pub(crate) async fn start(hearth_port: u16, prosody_port: u16) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("prosody.").tempdir()?;
        let path = directory.path();
        let c2s_addr: SocketAddr = ([127, 0, 0, 1], ports::reserve()?).into();
        let accounts = path.join("data/verona%2etest/accounts");
        fs::create_dir_all(&accounts)?;
        fs::write(
            accounts.join("romeo.dat"),
            format!("return {{ [\"password\"] = \"{PASSWORD}\"; }};\n"),
        )?;
        fs::write(path.join("mod_hearth_routes.lua"), ROUTES)?;
        fs::write(path.join("mod_hearth_push.lua"), PUSH)?;
        let file = path.join("prosody.cfg.lua");
        fs::write(&file, configuration(path, hearth_port, prosody_port, c2s_addr.port())?)?;
        let mut command = Command::new("prosody");
        command.arg("-F").arg("--config").arg(&file);
        let process = block_in_place(|| Guarded::spawn(&mut command, &path.join("log")))
            .context("failed to start prosody; run `cargo xtask test --full` to install the Debian package")?;
        let prosody = Self {
            directory,
            c2s_addr,
            _process: process,
        };
        let start = Instant::now();
        while Wire::plain(prosody.c2s_addr).await.is_err() {
            ensure!(
                start.elapsed() < START_TIMEOUT,
                "Prosody is not listening:\n{}",
                prosody.log()
            );
            sleep(POLL_INTERVAL).await;
        }
        Ok(prosody)
    }

    fn log(&self) -> String {
        child::last_lines(&self.directory.path().join("log"), LOG_LINES)
    }
}

fn configuration(path: &Path, port: u16, own_port: u16, client_port: u16) -> Result<String> {
    let pair = CertificateDirectory::new(path).ensure(VERONA)?;
    let path = path.display();
    let chain = pair.chain.display();
    let key = pair.key.display();
    Ok(format!(
        r#"
run_as_root = true
data_path = "{path}/data"
plugin_paths = {{ "{path}" }}
interfaces = {{ "127.0.0.1" }}
c2s_ports = {{ {client_port} }}
s2s_ports = {{ {own_port} }}
hearth_port = {port}
modules_enabled = {{ "roster"; "saslauth"; "tls"; "dialback"; "disco"; "ping"; "smacks"; "hearth_routes" }}
c2s_require_encryption = false
s2s_require_encryption = true
s2s_secure_auth = false
authentication = "internal_plain"
storage = "internal"
log = {{ debug = "*console" }}
VirtualHost "{VERONA}"
    ssl = {{ certificate = "{chain}"; key = "{key}" }}
Component "rooms.{VERONA}" "muc"
    ssl = {{ certificate = "{chain}"; key = "{key}" }}
    muc_room_locking = false
    muc_room_default_history_length = 2
Component "archived.{VERONA}" "muc"
    ssl = {{ certificate = "{chain}"; key = "{key}" }}
    muc_room_locking = false
    muc_room_default_persistent = true
    modules_enabled = {{ "muc_mam" }}
Component "push.{VERONA}" "hearth_push"
    ssl = {{ certificate = "{chain}"; key = "{key}" }}
"#
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn federates_with_prosody() -> Result<()> {
    let prosody_port = ports::reserve()?;
    let (server, port) = start_server(VERONA, prosody_port)?;
    let prosody = Prosody::start(port, prosody_port).await?;
    let story = async {
        let direct_tls = Connect::DirectTls(server.addresses().c2s_tls);
        let mut juliet = online(direct_tls, &format!("juliet@{DOMAIN}")).await;
        let mut romeo = online(Connect::Plain(prosody.c2s_addr), &format!("romeo@{VERONA}")).await;
        visit_room(&server, &mut romeo).await?;
        check_chat_and_presence(&mut juliet, romeo).await;
        anyhow::Ok(())
    };
    story.await.with_context(|| format!("Prosody log:\n{}", prosody.log()))
}
