//! Wires up the services that give URLs to users: file uploads, the web client, invitations, and the mailer that sends
//! them. Commands also use these services while the server is stopped.

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use cluster::secrets::SecretCipher;
use ops::web_client::{WebClient, WebClientParts};
use storage::Storage;
use transport::{PublicUrl, mail::Mailer};
use uploads::{Files, KeyFuture, SigningKey};

use base::settings::CurrentProperties;
use certificates::CertificateManager;

use crate::{config::Config, process::share_directory};

/// The services that generate or send public URLs.
#[derive(Clone)]
pub(crate) struct UrlServices {
    pub(crate) uploads: Files,
    pub(crate) public_url: Arc<PublicUrl>,
    pub(crate) web_client: WebClient,
    pub(crate) mailer: Mailer,
}

/// Socket addresses of the public HTTP listeners.
pub(crate) struct WebAddresses<'a> {
    /// Plain HTTP listeners.
    pub(crate) http: &'a [SocketAddr],
    /// HTTPS listeners.
    pub(crate) https: &'a [SocketAddr],
}

/// Signing key for upload URLs. It is derived from the encryption key, so it is the same on every node.
struct UploadKey(SecretCipher);

/// Key derivation label. Changing it invalidates all upload URLs.
const KEY_DERIVATION_LABEL: &str = "uploads";

impl UrlServices {
    /// Creates the services and subscribes them to property changes.
    pub(crate) fn new(
        config: &Config,
        addresses: &WebAddresses<'_>,
        storage: &Storage,
        cipher: &SecretCipher,
        certificates: &CertificateManager,
        settings: &CurrentProperties,
    ) -> Self {
        let public_url = Arc::new(addresses.public_url());
        let certificates = certificates.clone();
        let ca_source = certificates.clone();
        let mailer = Mailer::new(Arc::new(move || ca_source.ca_files()));
        let url = Arc::clone(&public_url);
        let shared_mailer = mailer.clone();
        settings.subscribe(move |values| {
            url.set(&values.read::<http_server::HttpSettings>().public_url);
            shared_mailer.configure(&values.read());
        });
        Self {
            web_client: WebClient::new(WebClientParts {
                directories: web_client_directories(config),
                domains: Arc::clone(&certificates.domains),
                settings: settings.live(),
                public_url: Arc::clone(&public_url),
            }),
            uploads: Files::new(uploads::Parts {
                storage: storage.clone(),
                settings: settings.live(),
                signing_key: Arc::new(UploadKey(cipher.clone())),
                public_url: Arc::clone(&public_url),
                directory: config.data_dir.join("files"),
                tls: Arc::new(move || certificates.client_tls().map_err(|error| error.to_string())),
            }),
            public_url,
            mailer,
        }
    }
}

impl WebAddresses<'_> {
    /// Derives the default base URL from the listeners.
    fn public_url(&self) -> PublicUrl {
        let loopback = self.http.iter().find(|address| address.ip().is_loopback());
        let https = self.https;
        PublicUrl::new(https.first().map(SocketAddr::port))
            .with_local_port(loopback.map(SocketAddr::port))
            .with_loopback(!https.is_empty() && https.iter().all(|address| address.ip().is_loopback()))
    }
}

/// Returns the search path for the web client's files.
///
/// Unless a directory is configured, this is the data directory followed by the installation directory, which is where
/// packages and `cargo xtask web-client` put the files.
fn web_client_directories(config: &Config) -> Vec<PathBuf> {
    const NAME: &str = "web-client";
    if let Some(configured) = &config.http.web_client_directory {
        return vec![configured.clone()];
    }
    vec![config.data_dir.join(NAME), share_directory().join(NAME)]
}

impl SigningKey for UploadKey {
    fn get(&self) -> KeyFuture<'_> {
        Box::pin(async move {
            match self.0.find_or_create_key().await {
                Ok(key) => Some(key.derive(KEY_DERIVATION_LABEL)),
                Err(error) => {
                    tracing::warn!(target: "files", %error, "file uploads are unavailable: the encryption key is missing");
                    None
                }
            }
        })
    }
}
