//! Settings and file lookup for the web client, a browser-based chat client served on the HTTP listeners.

use std::{path::PathBuf, sync::Arc};

use arc_swap::ArcSwap;
use base::settings::Properties;
use protocol::Jid;
use transport::PublicUrl;

use crate::branding::{Branding, BrandingSettings};

/// Handle used to serve the web client and to link to it.
#[derive(Clone)]
pub struct WebClient {
    parts: Arc<WebClientParts>,
}

/// Dependencies of [`WebClient`].
pub struct WebClientParts {
    /// Directories to search for the converse.js npm package. The first one that contains its entry point is used.
    pub directories: Vec<PathBuf>,
    /// Domains of the enabled hosts, updated at runtime.
    pub domains: Arc<ArcSwap<Vec<String>>>,
    /// Current property values, updated at runtime.
    pub settings: Arc<ArcSwap<WebClientSettings>>,
    /// Base URL for links.
    pub public_url: Arc<PublicUrl>,
}

/// Web client properties.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct WebClientSettings {
    /// Lets users chat in a browser without installing an app. The web client is served at /chat on the HTTP listeners.
    #[property("http.web_client", "Enable the web client")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Per-host names, colors and logos.
    #[properties]
    pub branding: BrandingSettings,
}

/// The package's entry point.
const MAIN_FILE: &str = "dist/converse.min.js";

impl WebClient {
    /// Creates the handle without accessing the file system.
    #[must_use]
    pub fn new(parts: WebClientParts) -> Self {
        Self { parts: Arc::new(parts) }
    }

    /// Returns whether the web client is enabled. Its files may still be missing.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.parts.settings.load().is_enabled
    }

    /// Locates the converse.js package. Returns `None` if it is not installed or the web client is disabled.
    ///
    /// The result is not cached, so the package can be installed while the server is running.
    #[crate::boxed]
    pub async fn find_package(&self) -> Option<PathBuf> {
        if !self.is_enabled() {
            return None;
        }
        for directory in &self.parts.directories {
            if tokio::fs::try_exists(directory.join(MAIN_FILE)).await.unwrap_or(false) {
                return Some(directory.clone());
            }
        }
        None
    }

    /// Returns the login domain for a page requested from the hostname `host`.
    ///
    /// This is `host` itself if it is served here, otherwise the first domain, or empty if there are none.
    #[must_use]
    pub fn login_domain(&self, host: &str) -> String {
        let domains = self.parts.domains.load();
        // Browsers send internationalized domain names as Punycode (`xn--…`).
        let host = Jid::from_parts(None, host, None).ok();
        let matching = host.and_then(|host| domains.iter().find(|domain| *domain == host.domain()));
        matching.or(domains.first()).cloned().unwrap_or_default()
    }

    /// Returns a host's branding, for the web client and other user-facing pages.
    #[must_use]
    pub fn branding(&self, domain: &str) -> Branding {
        self.parts.settings.load().branding.for_host(domain)
    }

    /// Returns a domain's public base URL, without a trailing slash. Both `/chat` and uploaded files are served under
    /// it.
    #[must_use]
    pub fn origin(&self, domain: &str) -> String {
        self.parts.public_url.for_domain(domain)
    }

    /// Returns the origins that upload URLs can have. On `localhost`, desktop clients get HTTPS URLs while browsers get
    /// plain HTTP.
    #[must_use]
    pub fn upload_origins(&self, domain: &str) -> Vec<String> {
        let mut origins = vec![self.origin(domain), self.parts.public_url.https_for_domain(domain)];
        origins.dedup();
        origins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web_client(directories: Vec<PathBuf>, domains: &[&str], is_enabled: bool) -> WebClient {
        let domains = domains.iter().map(|domain| (*domain).to_owned()).collect::<Vec<_>>();
        WebClient::new(WebClientParts {
            directories,
            domains: Arc::new(ArcSwap::from_pointee(domains)),
            settings: Arc::new(ArcSwap::from_pointee(WebClientSettings {
                is_enabled,
                ..WebClientSettings::default()
            })),
            public_url: Arc::new(PublicUrl::new(Some(7443))),
        })
    }

    #[test]
    fn domain_matches_hostname_or_falls_back_to_first() {
        let client = web_client(Vec::new(), &["example.org", "m\u{fc}ller.example"], true);
        for (host, expected) in [
            ("example.org", "example.org"),
            ("xn--mller-kva.example", "m\u{fc}ller.example"),
            ("M\u{fc}ller.example", "m\u{fc}ller.example"),
            ("127.0.0.1", "example.org"),
            ("chat.example.org", "example.org"),
            ("", "example.org"),
        ] {
            assert_eq!(client.login_domain(host), expected, "{host}");
        }
        assert_eq!(web_client(Vec::new(), &[], true).login_domain("example.org"), "");
    }

    #[test]
    fn localhost_has_http_and_https_upload_origins() {
        let client = WebClient::new(WebClientParts {
            directories: Vec::new(),
            domains: Arc::default(),
            settings: Arc::default(),
            public_url: Arc::new(PublicUrl::new(Some(7443)).with_local_port(Some(7070))),
        });
        for (domain, expected) in [
            ("localhost", &["http://localhost:7070", "https://localhost:7443"][..]),
            ("example.org", &["https://example.org:7443"][..]),
        ] {
            assert_eq!(client.upload_origins(domain), expected);
        }
    }

    #[tokio::test]
    async fn first_complete_package_is_used_unless_disabled() {
        let directory = std::env::temp_dir().join(format!("hearth-chat-page.{}", std::process::id()));
        let empty = directory.join("empty");
        let complete = directory.join("complete");
        std::fs::create_dir_all(&empty).expect("failed to create directory");
        std::fs::create_dir_all(complete.join("dist")).expect("failed to create directory");
        std::fs::write(complete.join(MAIN_FILE), "").expect("failed to write file");
        let directories = vec![directory.join("missing"), empty.clone(), complete.clone()];
        let found = web_client(directories.clone(), &[], true).find_package().await;
        let found_when_disabled = web_client(directories, &[], false).find_package().await;
        let found_without = web_client(vec![empty], &[], true).find_package().await;
        std::fs::remove_dir_all(&directory).expect("failed to remove temporary directory");
        assert_eq!(
            (found, found_when_disabled, found_without),
            (Some(complete), None, None)
        );
    }
}
