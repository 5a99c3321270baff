//! Links that users get from this server: to uploaded files and the chat page, and of invitations; and the mail that
//! brings them. Commands without a server use them, too.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use cluster::secrets::Sealing;
use ops::chat_page::{ChatPage, ChatPageParts};
use storage::Storage;
use transport::{PublicUrl, mail::Mailer};
use uploads::{Files, KeyReply, SigningKey};

use base::settings::Current;
use certificates::CertificateManager;

use crate::config::Config;

/// The parts that make or send these links.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) files: Files,
    pub(crate) public_url: Arc<PublicUrl>,
    pub(crate) chat_page: ChatPage,
    pub(crate) mailer: Mailer,
}

/// Addresses of the listeners for web clients.
pub(crate) struct WebAddresses<'a> {
    /// Without TLS.
    pub(crate) plain: &'a [SocketAddr],
    /// With TLS.
    pub(crate) encrypted: &'a [SocketAddr],
}

/// Key that signs addresses for uploads. It is derived from the key for secrets, which all servers of a cluster have.
struct UploadKey(Sealing);

/// Purpose of the derived key. Another text makes all addresses for uploads invalid.
const PURPOSE: &str = "uploads";

impl Links {
    /// Creates them.
    pub(crate) fn new(
        config: &Config,
        addresses: &WebAddresses<'_>,
        storage: &Storage,
        sealing: &Sealing,
        certificates: &CertificateManager,
        settings: &Current,
    ) -> Self {
        let (public_url, certificates) = (Arc::new(addresses.public_url()), certificates.clone());
        let authorities = certificates.clone();
        let mailer = Mailer::new(Arc::new(move || authorities.authority_files()));
        let (url, configured) = (Arc::clone(&public_url), mailer.clone());
        settings.apply(move |values| {
            url.set(&values.read::<http_server::HttpSettings>().public_url);
            configured.configure(&values.read());
        });
        Self {
            chat_page: ChatPage::new(ChatPageParts {
                directories: chat_page_directories(config),
                domains: Arc::clone(&certificates.domains),
                settings: settings.live(),
                public_url: Arc::clone(&public_url),
            }),
            files: Files::new(uploads::Parts {
                storage: storage.clone(),
                settings: settings.live(),
                signing_key: Arc::new(UploadKey(sealing.clone())),
                public_url: Arc::clone(&public_url),
                directory: config.data_dir.join("files"),
                tls: Arc::new(move || certificates.client_tls().map_err(|why| why.to_string())),
            }),
            public_url,
            mailer,
        }
    }
}

impl WebAddresses<'_> {
    /// Beginning of all links, with default settings.
    fn public_url(&self) -> PublicUrl {
        let local = self.plain.iter().find(|address| address.ip().is_loopback());
        let encrypted = self.encrypted;
        PublicUrl::new(encrypted.first().map(SocketAddr::port))
            .with_local_port(local.map(SocketAddr::port))
            .with_loopback(!encrypted.is_empty() && encrypted.iter().all(|address| address.ip().is_loopback()))
    }
}

/// Directories that may have the files of the chat page: the configured one, or one in the data directory, or the one of
/// this installation. `cargo xtask web-client` and packages use the last one.
fn chat_page_directories(config: &Config) -> Vec<PathBuf> {
    const NAME: &str = "web-client";
    if let Some(configured) = &config.http.chat_page_directory {
        return vec![configured.clone()];
    }
    vec![config.data_dir.join(NAME), installed_files().join(NAME)]
}

/// Directory of the files that come with the program: `/usr/share/hearth` for `/usr/bin/hearth`, and
/// `target/share/hearth` for `target/debug/hearth`.
pub(crate) fn installed_files() -> PathBuf {
    let program = env::current_exe().unwrap_or_default();
    let prefix = program.ancestors().nth(2).unwrap_or(Path::new("/usr"));
    prefix.join("share/hearth")
}

impl SigningKey for UploadKey {
    fn get(&self) -> KeyReply<'_> {
        Box::pin(async move {
            match self.0.find_or_create().await {
                Ok(key) => Some(key.derive(PURPOSE)),
                Err(error) => {
                    tracing::warn!(target: "files", %error, "nobody can upload files: the key for secrets is missing");
                    None
                }
            }
        })
    }
}
