//! The banner printed to standard output once the server is ready.

use std::{
    env,
    fmt::Write as _,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use ops::web_client::WebClient;

use crate::{
    config::{Configuration, Origin, SYSTEM_FILE, absolute, mask_url},
    listeners::Addresses,
};

/// The information shown in the startup banner.
pub(crate) struct StartupBanner<'a> {
    pub(crate) configuration: &'a Configuration,
    pub(crate) domains: &'a [String],
    pub(crate) addresses: &'a Addresses,
    pub(crate) web_client: &'a WebClient,
    /// Whether the web client's files are installed.
    pub(crate) has_web_client: bool,
    pub(crate) has_accounts: bool,
    /// Token for the setup wizard, or `None` if an administrator already exists.
    pub(crate) setup_token: Option<&'a str>,
}

impl StartupBanner<'_> {
    /// Prints the banner, ignoring errors because standard output may be closed.
    pub(crate) fn print(&self) {
        let _ = io::stdout().write_all(self.text().as_bytes());
    }

    fn text(&self) -> String {
        let domains = self.domains.join(", ");
        let mut text = format!("Hearth {} is serving {domains}.\n", env!("CARGO_PKG_VERSION"));
        for (label, value) in self.lines() {
            let _ = writeln!(text, "  {label:<13}{value}");
        }
        if let (Some(token), Some(console)) = (self.setup_token, self.console_urls().first()) {
            let _ = write!(
                text,
                "\nFinish the setup in a browser:\n  {console}/setup?token={token}\n"
            );
            text += &self.remote_access_hint(token);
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
    fn remote_access_hint(&self, token: &str) -> String {
        let hostname = &self.configuration.config.node_name;
        let mut https = self.addresses.admin_tls.iter();
        if let Some(address) = https.find(|address| !address.ip().is_loopback()) {
            let port = address.port();
            return format!("From another machine:\n  https://{hostname}:{port}/setup?token={token}\n");
        }

        let plain = self.addresses.admin.iter().filter(|address| address.ip().is_loopback());
        let Some(address) = plain.chain(&self.addresses.admin_tls).next() else {
            return String::new();
        };
        let web_client = self.addresses.http.iter().find(|address| address.ip().is_loopback());
        let tunnels = std::iter::once(address).chain(web_client);
        let tunnels: Vec<_> = tunnels.map(|to| format!("-L {}:{to}", to.port())).collect();
        let tunnels = tunnels.join(" ");
        format!(
            "If your browser is on another machine, first open a tunnel from that machine:\n  ssh -N {tunnels} \
             {hostname}\n"
        )
    }

    /// Returns the admin console URLs that work from this machine.
    fn console_urls(&self) -> Vec<String> {
        let plain = self.addresses.admin.iter().filter(|address| address.ip().is_loopback());
        let plain = plain.map(|address| format!("http://{address}"));
        // Browsers do not connect to 0.0.0.0.
        let https = self.addresses.admin_tls.iter().map(|address| {
            if address.ip().is_unspecified() {
                format!("https://localhost:{}", address.port())
            } else {
                format!("https://{address}")
            }
        });
        let mut all: Vec<String> = plain.chain(https).collect();
        all.dedup();
        all
    }

    fn lines(&self) -> [(&'static str, String); 8] {
        let config = &self.configuration.config;
        let clients = [
            format_addresses(&self.addresses.c2s, "", " (STARTTLS)"),
            format_addresses(&self.addresses.c2s_tls, "", " (direct TLS)"),
        ];
        let http_urls = [
            format_addresses(&self.addresses.http, "http://", ""),
            format_addresses(&self.addresses.http_tls, "https://", ""),
        ];
        [
            ("clients", join_or_off(&clients.concat())),
            ("HTTP", join_or_off(&http_urls.concat())),
            ("web client", self.web_client_status()),
            (
                "monitoring",
                join_or_off(&format_addresses(
                    &self.addresses.admin,
                    "http://",
                    "/healthz, /readyz, /metrics",
                )),
            ),
            ("console", join_or_off(&self.console_urls())),
            ("data", config.data_dir.display().to_string()),
            ("database", mask_url(&config.database.url)),
            (
                "certificate",
                config
                    .tls
                    .certificate
                    .as_ref()
                    .map_or_else(|| self.certificate_status(), |path| path.display().to_string()),
            ),
        ]
    }

    /// Returns the web client's URL, or the reason it is unavailable.
    fn web_client_status(&self) -> String {
        let has_listener = !self.addresses.http.is_empty() || !self.addresses.http_tls.is_empty();
        if !has_listener || !self.web_client.is_enabled() {
            return "off".to_owned();
        }
        if !self.has_web_client {
            return "not installed: run `cargo xtask web-client` in the source tree".to_owned();
        }
        let domain = self.domains.first().map_or("localhost", String::as_str);
        format!("{}/chat", self.web_client.origin(domain))
    }

    /// Describes the certificates in the data directory, which are used when `tls.certificate` is unset.
    fn certificate_status(&self) -> String {
        let sources = self.configuration.certificate_sources();
        let directory = sources.directory();
        let path = sources.directory.display();
        let mut domains = self.domains.iter();
        if domains.any(|domain| directory.installed(domain).is_none()) {
            format!("self-signed, in {path}: clients will ask whether to trust it")
        } else {
            format!("in {path}, imported by an administrator")
        }
    }

    /// Returns a `hearth` invocation that reaches this server from any working directory.
    fn command(&self) -> String {
        let path = |path: &Path| shell_quote(&absolute(path).display().to_string());
        let file = self.configuration.file.as_deref();
        let mut words = vec![executable()];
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

fn format_addresses(addresses: &[std::net::SocketAddr], prefix: &str, suffix: &str) -> Vec<String> {
    addresses
        .iter()
        .map(|address| format!("{prefix}{address}{suffix}"))
        .collect()
}

fn join_or_off(addresses: &[String]) -> String {
    if addresses.is_empty() {
        "off".to_owned()
    } else {
        addresses.join(", ")
    }
}

/// Returns `hearth` if the binary is on the `PATH`, and its full path otherwise.
fn executable() -> String {
    let Ok(path) = env::current_exe() else {
        return "hearth".to_owned();
    };
    let contains_binary = |directory: PathBuf| path.file_name().is_some_and(|name| directory.join(name) == path);
    if env::var_os("PATH").is_some_and(|paths| env::split_paths(&paths).any(contains_binary)) {
        return "hearth".to_owned();
    }
    shell_quote(&path.display().to_string())
}

/// Quotes text for a shell.
fn shell_quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:=@".contains(&byte);
    if text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
