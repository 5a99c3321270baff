//! Links that users get from this server: to uploaded files and the chat page, and of invitations; and the mail that
//! brings them. Commands without a server use them, too.

use std::{
    env,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use files::{Files, KeyReply, SigningKey};
use mail::Mailer;
use ops::{ChatPage, ChatPageParts, ChatPageSettings, InvitationSettings, Sealing};
use storage::Storage;
use transport::PublicUrl;

use crate::{certificates::CertificateManager, config::Config, properties::Settings};

/// The uploaded files, and the live settings of these links.
#[derive(Clone)]
pub(crate) struct Links {
    pub(crate) files: Files,
    file_settings: Arc<ArcSwap<files::Settings>>,
    pub(crate) invitation_settings: Arc<ArcSwap<InvitationSettings>>,
    pub(crate) public_url: Arc<PublicUrl>,
    pub(crate) chat_page: ChatPage,
    chat_page_settings: Arc<ArcSwap<ChatPageSettings>>,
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
    /// Creates them with default settings.
    pub(crate) fn new(
        config: &Config,
        addresses: &WebAddresses<'_>,
        storage: &Storage,
        sealing: &Sealing,
        certificates: &CertificateManager,
    ) -> Self {
        let file_settings = Arc::new(ArcSwap::from_pointee(files::Settings::default()));
        let chat_page_settings = Arc::new(ArcSwap::from_pointee(ChatPageSettings::default()));
        let (public_url, certificates) = (Arc::new(addresses.public_url()), certificates.clone());
        let authorities = certificates.clone();
        Self {
            chat_page: ChatPage::new(ChatPageParts {
                directories: chat_page_directories(config),
                domains: Arc::clone(&certificates.domains),
                settings: Arc::clone(&chat_page_settings),
                public_url: Arc::clone(&public_url),
            }),
            chat_page_settings,
            files: Files::new(files::Parts {
                storage: storage.clone(),
                settings: Arc::clone(&file_settings),
                signing_key: Arc::new(UploadKey(sealing.clone())),
                public_url: Arc::clone(&public_url),
                directory: config.data_dir.join("files"),
                tls: Arc::new(move || certificates.client_tls().map_err(|why| why.to_string())),
            }),
            file_settings,
            invitation_settings: Arc::default(),
            public_url,
            mailer: Mailer::new(Arc::new(move || authorities.authority_files())),
        }
    }

    /// Applies new settings.
    pub(crate) fn configure(&self, settings: &Settings) {
        self.file_settings.store(Arc::new(settings.files.clone()));
        self.invitation_settings.store(Arc::new(settings.invitations.clone()));
        self.public_url.set(&settings.http.public_url);
        self.chat_page_settings.store(Arc::new(settings.chat_page.clone()));
        self.mailer.configure(&settings.mail);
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
