//! The banner printed to standard output once the server is ready.

use std::{
    env,
    fmt::Write as _,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use ops::chat_page::ChatPage;

use crate::{
    config::{Configuration, Origin, SYSTEM_FILE, absolute, mask_url},
    listeners::Addresses,
};

/// The information shown in the startup banner.
pub(crate) struct StartupMessage<'a> {
    pub(crate) configuration: &'a Configuration,
    pub(crate) domains: &'a [String],
    pub(crate) addresses: &'a Addresses,
    pub(crate) chat_page: &'a ChatPage,
    /// Whether the web client's files are installed.
    pub(crate) has_chat_client: bool,
    pub(crate) has_accounts: bool,
    /// Token for the setup wizard, or `None` if an administrator already exists.
    pub(crate) setup_token: Option<&'a str>,
}

impl StartupMessage<'_> {
    /// Prints the banner, ignoring errors because standard output may be closed.
    pub(crate) fn print(&self) {
        let _ = io::stdout().write_all(self.text().as_bytes());
    }

    fn text(&self) -> String {
        let domains = self.domains.join(", ");
        let mut text = format!("Hearth {} is serving {domains}.\n", env!("CARGO_PKG_VERSION"));
        for (what, value) in self.lines() {
            let _ = writeln!(text, "  {what:<13}{value}");
        }
        if let (Some(token), Some(console)) = (self.setup_token, self.console().first()) {
            let _ = write!(
                text,
                "\nFinish the setup in a browser:\n  {console}/setup?token={token}\n"
            );
            text += &self.remote_address(token);
        }
        if !self.has_accounts {
            let domain = self.domains.first().map_or("localhost", String::as_str);
            let command = self.command();
            let _ = write!(
                text,
                "\nWithout a browser, run this in another terminal:\n  {command} account add alice@{domain}\n  \
                 {command} admin grant alice@{domain} --role owner\n"
            );
        }
        text
    }

    /// Explains how to open the setup wizard from another machine, over HTTPS or through an SSH tunnel.
    fn remote_address(&self, token: &str) -> String {
        let machine = &self.configuration.config.node_name;
        let mut encrypted = self.addresses.admin_tls.iter();
        if let Some(address) = encrypted.find(|address| !address.ip().is_loopback()) {
            let port = address.port();
            return format!("From another machine:\n  https://{machine}:{port}/setup?token={token}\n");
        }

        let plain = self.addresses.admin.iter().filter(|address| address.ip().is_loopback());
        let Some(address) = plain.chain(&self.addresses.admin_tls).next() else {
            return String::new();
        };
        let chat_page = self.addresses.http.iter().find(|address| address.ip().is_loopback());
        let tunnels = std::iter::once(address).chain(chat_page);
        let tunnels: Vec<_> = tunnels.map(|to| format!("-L {}:{to}", to.port())).collect();
        let tunnels = tunnels.join(" ");
        format!("If your browser is on another machine, first open a tunnel from that machine:\n  ssh -N {tunnels} \
             {machine}\n")
    }

    /// Returns the admin console URLs that work from this machine.
    fn console(&self) -> Vec<String> {
        let plain = self.addresses.admin.iter().filter(|address| address.ip().is_loopback());
        let plain = plain.map(|address| format!("http://{address}"));
        // Browsers do not connect to 0.0.0.0.
        let encrypted = self.addresses.admin_tls.iter().map(|address| {
            if address.ip().is_unspecified() {
                format!("https://localhost:{}", address.port())
            } else {
                format!("https://{address}")
            }
        });
        let mut all: Vec<String> = plain.chain(encrypted).collect();
        all.dedup();
        all
    }

    fn lines(&self) -> [(&'static str, String); 8] {
        let config = &self.configuration.config;
        let clients = [
            formatted(&self.addresses.c2s, "", " (STARTTLS)"),
            formatted(&self.addresses.c2s_tls, "", " (direct TLS)"),
        ];
        let web_clients = [
            formatted(&self.addresses.http, "http://", ""),
            formatted(&self.addresses.http_tls, "https://", ""),
        ];
        [
            ("clients", or_off(&clients.concat())),
            ("HTTP", or_off(&web_clients.concat())),
            ("web client", self.chat_page()),
            (
                "monitoring",
                or_off(&formatted(
                    &self.addresses.admin,
                    "http://",
                    "/healthz, /readyz, /metrics",
                )),
            ),
            ("console", or_off(&self.console())),
            ("data", config.data_dir.display().to_string()),
            ("database", mask_url(&config.database.url)),
            (
                "certificate",
                config
                    .tls
                    .certificate
                    .as_ref()
                    .map_or_else(|| self.stored_certificates(), |path| path.display().to_string()),
            ),
        ]
    }

    /// Returns the web client's URL, or the reason it is unavailable.
    fn chat_page(&self) -> String {
        let has_listener = !self.addresses.http.is_empty() || !self.addresses.http_tls.is_empty();
        if !has_listener || !self.chat_page.is_enabled() {
            return "off".to_owned();
        }
        if !self.has_chat_client {
            return "not installed: run `cargo xtask web-client` in the source tree".to_owned();
        }
        let domain = self.domains.first().map_or("localhost", String::as_str);
        format!("{}/chat", self.chat_page.origin(domain))
    }

    /// Describes the certificates in the data directory, which are used when `tls.certificate` is unset.
    fn stored_certificates(&self) -> String {
        let origins = self.configuration.certificate_origins();
        let (folder, path) = (origins.folder(), origins.folder.display());
        let mut domains = self.domains.iter();
        if domains.any(|domain| folder.installed(domain).is_none()) {
            format!("self-signed, in {path}: clients will ask whether to trust it")
        } else {
            format!("in {path}, imported by an administrator")
        }
    }

    /// Returns a `hearth` invocation that reaches this server from any working directory.
    fn command(&self) -> String {
        let path = |path: &Path| quoted(&absolute(path).display().to_string());
        let file = self.configuration.file.as_deref();
        let mut words = vec![program()];
        if file == Some(Path::new(SYSTEM_FILE)) && words == ["hearth"] {
            words.insert(0, "sudo".to_owned());
        } else {
            words.extend(file.map(|file| format!("--config {}", path(file))));
        }
        let origin = self.configuration.origin("data_dir");
        if file.is_none() || matches!(origin, Origin::Environment(_) | Origin::Flag(_)) {
            words.push(format!("--data-dir {}", path(&self.configuration.config.data_dir)));
        }
        words.join(" ")
    }
}

fn formatted(addresses: &[std::net::SocketAddr], before: &str, after: &str) -> Vec<String> {
    addresses
        .iter()
        .map(|address| format!("{before}{address}{after}"))
        .collect()
}

fn or_off(addresses: &[String]) -> String {
    if addresses.is_empty() {
        "off".to_owned()
    } else {
        addresses.join(", ")
    }
}

/// Returns `hearth` if the binary is on the `PATH`, and its full path otherwise.
fn program() -> String {
    let Ok(path) = env::current_exe() else {
        return "hearth".to_owned();
    };
    let is_in = |directory: PathBuf| path.file_name().is_some_and(|name| directory.join(name) == path);
    if env::var_os("PATH").is_some_and(|paths| env::split_paths(&paths).any(is_in)) {
        return "hearth".to_owned();
    }
    quoted(&path.display().to_string())
}

/// Quotes text for a shell.
fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:=@".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
