//! The chat page: a chat client for browsers, at the address for web clients.

use std::{path::PathBuf, sync::Arc};

use arc_swap::ArcSwap;
use base::settings::Properties;
use protocol::Jid;
use transport::PublicUrl;

use crate::branding::{Branding, BrandingSettings};

/// The chat page of this server, for those who link to it or serve it.
#[derive(Clone)]
pub struct ChatPage {
    parts: Arc<ChatPageParts>,
}

/// Dependencies of [`ChatPage`].
pub struct ChatPageParts {
    /// Directories that may be the npm package converse.js. The first one that is complete is used.
    pub directories: Vec<PathBuf>,
    /// Domains of the enabled hosts. They may change at any time.
    pub domains: Arc<ArcSwap<Vec<String>>>,
    /// Settings. They may change at any time.
    pub settings: Arc<ArcSwap<ChatPageSettings>>,
    /// Beginning of the links.
    pub public_url: Arc<PublicUrl>,
}

/// Settings of the chat page.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ChatPageSettings {
    /// Lets people chat without installing an app. The page is served at /chat on the listeners for web clients.
    #[property("http.web_client", "Offer a chat page in the browser")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Names, colours and logos of the hosts.
    #[properties]
    pub branding: BrandingSettings,
}

/// The file of the package that the page loads first.
const MAIN_FILE: &str = "dist/converse.min.js";

impl ChatPage {
    /// The page with the files in these directories.
    #[must_use]
    pub fn new(parts: ChatPageParts) -> Self {
        Self { parts: Arc::new(parts) }
    }

    /// Whether the page exists. Its files may be missing nevertheless.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.parts.settings.load().is_enabled
    }

    /// Finds the directory with the npm package converse.js. `None` if it is not installed, or the page is off. The
    /// package can be installed while the server runs.
    #[crate::boxed]
    pub async fn package(&self) -> Option<PathBuf> {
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

    /// The domain whose users log in on a page at this host name: the name itself if it is served here, otherwise the
    /// first domain. Empty if there is no domain.
    #[must_use]
    pub fn domain_at(&self, host: &str) -> String {
        let domains = self.parts.domains.load();
        // Browsers write names with other letters than English ones as ASCII (`xn--…`).
        let host = Jid::from_parts(None, host, None).ok();
        let named = host.and_then(|host| domains.iter().find(|domain| *domain == host.domain()));
        named.or(domains.first()).cloned().unwrap_or_default()
    }

    /// Name, colour and logo of a host, for this page and the other pages for its users.
    #[must_use]
    pub fn branding(&self, domain: &str) -> Branding {
        self.parts.settings.load().branding.of(domain)
    }

    /// Address at which the users of a domain reach this server, without a slash at the end. The page is at `/chat`
    /// below it, and uploaded files are there, too.
    #[must_use]
    pub fn origin(&self, domain: &str) -> String {
        self.parts.public_url.of(domain)
    }

    /// Beginnings of the addresses of uploaded files. At `localhost`, chat clients for the desktop get addresses with
    /// TLS, and browsers others.
    #[must_use]
    pub fn upload_origins(&self, domain: &str) -> Vec<String> {
        let mut origins = vec![self.origin(domain), self.parts.public_url.encrypted(domain)];
        origins.dedup();
        origins
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(directories: Vec<PathBuf>, domains: &[&str], is_enabled: bool) -> ChatPage {
        let domains = domains.iter().map(|domain| (*domain).to_owned()).collect::<Vec<_>>();
        ChatPage::new(ChatPageParts {
            directories,
            domains: Arc::new(ArcSwap::from_pointee(domains)),
            settings: Arc::new(ArcSwap::from_pointee(ChatPageSettings {
                is_enabled,
                ..ChatPageSettings::default()
            })),
            public_url: Arc::new(PublicUrl::new(Some(7443))),
        })
    }

    #[test]
    fn the_page_is_for_the_domain_in_its_address_or_for_the_first_one() {
        let both = page(Vec::new(), &["example.org", "m\u{fc}ller.example"], true);
        for (host, expected) in [
            ("example.org", "example.org"),
            ("xn--mller-kva.example", "m\u{fc}ller.example"),
            ("M\u{fc}ller.example", "m\u{fc}ller.example"),
            ("127.0.0.1", "example.org"),
            ("chat.example.org", "example.org"),
            ("", "example.org"),
        ] {
            assert_eq!(both.domain_at(host), expected, "{host}");
        }
        assert_eq!(page(Vec::new(), &[], true).domain_at("example.org"), "");
    }

    #[test]
    fn files_at_localhost_have_addresses_with_and_without_tls() {
        let page = ChatPage::new(ChatPageParts {
            directories: Vec::new(),
            domains: Arc::default(),
            settings: Arc::default(),
            public_url: Arc::new(PublicUrl::new(Some(7443)).with_local_port(Some(7070))),
        });
        for (domain, expected) in [
            ("localhost", &["http://localhost:7070", "https://localhost:7443"][..]),
            ("example.org", &["https://example.org:7443"][..]),
        ] {
            assert_eq!(page.upload_origins(domain), expected);
        }
    }

    #[tokio::test]
    async fn the_first_complete_package_is_used_unless_the_page_is_off() {
        let folder = std::env::temp_dir().join(format!("hearth-chat-page.{}", std::process::id()));
        let (empty, complete) = (folder.join("empty"), folder.join("complete"));
        std::fs::create_dir_all(&empty).expect("a directory");
        std::fs::create_dir_all(complete.join("dist")).expect("a directory");
        std::fs::write(complete.join(MAIN_FILE), "").expect("a file");
        let directories = vec![folder.join("missing"), empty.clone(), complete.clone()];
        let found = page(directories.clone(), &[], true).package().await;
        let found_when_off = page(directories, &[], false).package().await;
        let found_without = page(vec![empty], &[], true).package().await;
        std::fs::remove_dir_all(&folder).expect("the directory is ours");
        assert_eq!((found, found_when_off, found_without), (Some(complete), None, None));
    }
}
