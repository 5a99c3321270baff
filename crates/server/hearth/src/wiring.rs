//! Constructors shared by the server and the commands that work directly on the database.

use std::sync::Arc;

use assembly::Platform;
use auth::{Authenticator, TokenPepper, admission::AllowedNetworks};
use auth_backends::BackendRegistry;
use backup::{BackupManager, BackupManagerDeps, ServerFiles};
use base::settings::CurrentProperties;
use certificates::{Acme, CertificateManager, LocalCertificates, NodeAcme};
use cluster::secrets::SecretCipher;
use integrations::Integrations;
use logins::Logins;
use ops::{
    Services, Subsystems,
    audit::Audit,
    cluster::{ClusterControl, Clustering},
    federation::{ComponentControl, RemoteServerControl},
    invitations::Invitations,
    properties::Properties,
    rooms::RoomControl,
    server::{LocalNodeHandle, ServerControl},
    sessions::SessionControl,
};
use storage::{Host, Storage, StorageError};

use crate::{
    config::{Config, Configuration, mask_url},
    links::UrlServices,
};

/// Creates the authenticator and subscribes it to property changes. Login tokens are disabled if `token_pepper` is
/// `None`.
pub(crate) async fn authenticator(
    platform: &Platform,
    storage: &Storage,
    settings: &CurrentProperties,
    token_pepper: Option<Arc<dyn TokenPepper>>,
) -> Result<Authenticator, StorageError> {
    let authenticator = platform.authenticator(storage, settings.read(), token_pepper).await?;
    let subscriber = authenticator.clone();
    settings.subscribe(move |values| {
        subscriber.set_settings(values.read());
        subscriber.set_password_rules(values.read());
        subscriber.set_allowed_networks(AllowedNetworks {
            users: values.read::<c2s::Settings>().allowed_networks,
            administrators: values.read::<ops::access::ConsoleSettings>().allowed,
            openfire_api: values.read::<ops::openfire_api::OpenfireApiSettings>().allowed,
        });
    });
    Ok(authenticator)
}

/// Creates the authentication backends and attaches them to the authenticator.
pub(crate) fn authentication_backends(
    config: &Config,
    storage: &Storage,
    cipher: &SecretCipher,
    authenticator: &Authenticator,
    certificates: &CertificateManager,
    settings: &CurrentProperties,
) -> Arc<BackendRegistry> {
    let backends = BackendRegistry::new(
        storage.clone(),
        cipher.clone(),
        client_tls(certificates),
        config.node_name.clone(),
    );
    backends.allow_sqlite_files(&config.database.backend_files);
    let subscriber = Arc::clone(&backends);
    settings.subscribe(move |values| {
        subscriber.set_name_rules(values.read());
        subscriber.configure(&values.read());
    });
    authenticator.set_backends(backends.clone());
    backends
}

/// Loads the webhooks, feeds, policy hooks and rules, and attaches them to the authenticator so that they also screen
/// logins.
pub(crate) async fn integrations(
    config: &Config,
    storage: &Storage,
    cipher: &SecretCipher,
    authenticator: &Authenticator,
    certificates: &CertificateManager,
    settings: &CurrentProperties,
) -> Result<Arc<Integrations>, StorageError> {
    let tls = client_tls(certificates);
    let integrations = Integrations::new(storage.clone(), cipher.clone(), tls, settings.live(), &config.node_name);
    integrations.load().await?;
    authenticator.set_screening(integrations.clone());
    Ok(integrations)
}

fn client_tls(
    certificates: &CertificateManager,
) -> Arc<dyn Fn() -> Result<Arc<rustls::ClientConfig>, String> + Send + Sync> {
    let certificates = certificates.clone();
    Arc::new(move || certificates.client_tls().map_err(|error| error.to_string()))
}

/// Dependencies of [`Services`].
pub(crate) struct AdminServiceDeps<'a> {
    pub(crate) storage: &'a Storage,
    pub(crate) properties: &'a Properties,
    pub(crate) authenticator: &'a Authenticator,
    pub(crate) auth_backends: &'a Arc<BackendRegistry>,
    pub(crate) integrations: &'a Arc<Integrations>,
    /// `None` when a command runs without a server.
    pub(crate) router: Option<Arc<router::Router>>,
    pub(crate) sessions: Arc<dyn SessionControl>,
    pub(crate) cluster: Arc<dyn ClusterControl>,
    pub(crate) components: Arc<dyn ComponentControl>,
    pub(crate) remote_servers: Arc<dyn RemoteServerControl>,
    pub(crate) rooms: Arc<dyn RoomControl>,
    pub(crate) server: Arc<dyn ServerControl>,
    pub(crate) certificates: &'a CertificateManager,
    /// Whether this node listens for ACME challenges.
    pub(crate) has_acme_listener: bool,
    pub(crate) cipher: &'a SecretCipher,
    pub(crate) url_services: &'a UrlServices,
    /// Node-local files to include in backups.
    pub(crate) server_files: Arc<dyn ServerFiles>,
    pub(crate) settings: &'a CurrentProperties,
    pub(crate) config: &'a Config,
}

/// Builds the services behind all administrative operations.
pub(crate) fn admin_services(parts: AdminServiceDeps<'_>) -> Services {
    let AdminServiceDeps {
        storage,
        properties,
        authenticator,
        auth_backends,
        integrations,
        router,
        sessions,
        cluster,
        components,
        remote_servers,
        rooms,
        server,
        certificates,
        has_acme_listener,
        cipher,
        url_services,
        server_files,
        settings,
        config,
    } = parts;
    let audit = Audit::new(storage.clone(), config.node_name.clone());
    let acme = NodeAcme {
        certificates: certificates.clone(),
        is_listening: has_acme_listener,
    };
    Services {
        subsystems: Subsystems::default()
            .with(Arc::new(import::server::LatestImport::default()))
            .with(Arc::new(Logins::new(
                storage.clone(),
                authenticator.clone(),
                audit.clone(),
                settings.live(),
                cipher.clone(),
            )))
            .with::<dyn ServerFiles>(server_files)
            .with(Arc::new(BackupManager::new(BackupManagerDeps {
                storage: storage.clone(),
                files: url_services.uploads.clone(),
                settings: settings.live(),
                data_dir: config.data_dir.clone(),
                node_name: config.node_name.clone(),
            })))
            .with::<dyn LocalCertificates>(Arc::new(certificates.clone()))
            .with(Arc::new(Acme::new(storage.clone(), properties.clone(), Arc::new(acme)))),
        authenticator: authenticator.clone(),
        web_client: url_services.web_client.clone(),
        clustering: Clustering::new(storage.clone(), properties.clone(), cluster),
        components,
        database_url: mask_url(&config.database.url),
        federation: remote_servers,
        files: url_services.uploads.clone(),
        integrations: Arc::clone(integrations),
        invitations: Invitations {
            storage: storage.clone(),
            sessions: Arc::clone(&sessions),
            authenticator: authenticator.clone(),
            settings: settings.live(),
            public_url: Arc::clone(&url_services.public_url),
            mailer: url_services.mailer.clone(),
        },
        mailer: url_services.mailer.clone(),
        properties: properties.clone(),
        rooms,
        router,
        sealing: cipher.clone(),
        server: LocalNodeHandle::new(storage.clone(), server, settings.live()),
        sessions,
        backends: Arc::clone(auth_backends),
        storage: storage.clone(),
        audit,
    }
}

/// Warns about configured domains that are not in the database, since the `domains` key only takes effect on first
/// start.
pub(crate) fn warn_about_missing_hosts(configuration: &Configuration, hosts: &[Host]) {
    let stored_domains: Vec<String> = hosts.iter().map(|host| host.domain.clone()).collect();
    for domain in configuration.missing_hosts(&stored_domains) {
        tracing::warn!(
            domain,
            "configured host is not in the database and is not served: add it with `hearth host add`"
        );
    }
}

pub(crate) fn enabled_domains(hosts: &[Host]) -> Vec<String> {
    let enabled = hosts.iter().filter(|host| host.disabled_at.is_none());
    enabled.map(|host| host.domain.clone()).collect()
}
