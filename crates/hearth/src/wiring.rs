//! Constructors shared by the server and the commands that work directly on the database.

use std::sync::Arc;

use arc_swap::ArcSwap;
use auth::{Authenticator, SystemRandom, TokenPepper};
use cluster::link::LinkSettings;
use ops::{
    Accounts, Acme, Administrators, Audit, Backups, Blocklist, Certificates, ClusterLive, Clustering, ComponentControl,
    Components, ConsoleSettings, Databases, Directories, Files, Groups, Hosts, InvitationParts, Invitations, Lockouts,
    Logins, Logs, Mail, Pins, Properties, RemoteServerControl, RemoteServers, RoomControl, Rooms, Sealing,
    SecondFactors, Senders, ServerFiles, ServerLive, Servers, Services, SessionControl, Sessions, Tokens, Vault,
    Warnings,
};
use storage::{Host, Storage, StorageError, SystemClock};

use crate::{
    acme::AcmeLocal,
    certificates::CertificateManager,
    config::{Config, Configuration, Origin, mask_url},
    links::Links,
    properties,
    secret_key::KeyFile,
};

/// Storage options from the configuration.
pub(crate) fn storage_options(config: &Config) -> storage::Options {
    storage::Options {
        max_connections: config.database.max_connections,
        ..storage::Options::new(&config.database.url)
    }
}

/// The system properties with the pins of this configuration, and a handle to replace those pins on reload.
pub(crate) fn properties(
    configuration: &Configuration,
    storage: &Storage,
    sealing: &Sealing,
) -> (Properties, Arc<ArcSwap<Pins>>) {
    let pins = Arc::new(ArcSwap::from_pointee(properties::pins(configuration)));
    let catalogue = Arc::new(properties::catalogue());
    let node = configuration.config.node_name.clone();
    (
        Properties::new(storage.clone(), catalogue, Arc::clone(&pins), node).with_sealing(sealing.clone()),
        pins,
    )
}

/// Encryption of secrets in the database, with this server's key.
pub(crate) fn sealing(storage: &Storage, key: &KeyFile) -> Sealing {
    Sealing::new(storage.clone(), Arc::new(key.clone()))
}

/// The authenticator, with the system's clock and random source. Without a pepper, there are no login tokens.
pub(crate) async fn authenticator(
    storage: &Storage,
    settings: &properties::Settings,
    token_pepper: Option<Arc<dyn TokenPepper>>,
) -> Result<Authenticator, StorageError> {
    let authenticator = Authenticator::new(
        storage.clone(),
        settings.auth.clone(),
        token_pepper,
        Arc::new(SystemClock),
        Arc::new(SystemRandom),
    )
    .await?;
    authenticator.set_password_rules(settings.passwords.clone());
    Ok(authenticator)
}

/// The directories (LDAP) of hosts. The authenticator uses them from now on.
pub(crate) fn directories(
    authenticator: &Authenticator,
    certificates: &CertificateManager,
    settings: &properties::Settings,
) -> ldap::Directories {
    let certificates = certificates.clone();
    let tls = move || certificates.client_tls().map_err(|why| why.to_string());
    let directories = ldap::Directories::new(Arc::new(tls));
    directories.configure(&settings.ldap);
    authenticator.use_directories(Arc::new(directories.clone()));
    directories
}

/// Dependencies of [`Services`].
pub(crate) struct ServiceParts<'a> {
    pub(crate) storage: &'a Storage,
    pub(crate) properties: &'a Properties,
    pub(crate) authenticator: &'a Authenticator,
    pub(crate) directories: &'a ldap::Directories,
    /// Router of the running server.
    pub(crate) router: Option<Arc<router::Router>>,
    pub(crate) live: Arc<dyn SessionControl>,
    pub(crate) cluster: Arc<dyn ClusterLive>,
    pub(crate) components: Arc<dyn ComponentControl>,
    pub(crate) remote_servers: Arc<dyn RemoteServerControl>,
    pub(crate) rooms: Arc<dyn RoomControl>,
    pub(crate) server: Arc<dyn ServerLive>,
    pub(crate) certificates: &'a CertificateManager,
    /// This server listens for ACME challenges.
    pub(crate) answers_challenges: bool,
    pub(crate) sealing: &'a Sealing,
    pub(crate) links: &'a Links,
    /// Files of this server for backups.
    pub(crate) server_files: Arc<dyn ServerFiles>,
    pub(crate) console_settings: &'a Arc<ArcSwap<ConsoleSettings>>,
    pub(crate) config: &'a Config,
}

/// Creates all operations for administrators.
pub(crate) fn services(parts: ServiceParts<'_>) -> Services {
    let ServiceParts {
        storage,
        properties,
        authenticator,
        directories,
        router,
        live,
        cluster,
        components,
        remote_servers,
        rooms,
        server,
        certificates,
        answers_challenges,
        sealing,
        links,
        server_files,
        console_settings,
        config,
    } = parts;
    let audit = Audit::new(storage.clone(), config.node_name.clone());
    let administrators = Administrators::new(storage.clone(), audit.clone());
    let vault = Vault::new(storage.clone(), sealing.clone());
    let acme = AcmeLocal {
        certificates: certificates.clone(),
        is_listening: answers_challenges,
    };
    let accounts = Accounts::new(storage.clone(), Arc::clone(&live), authenticator.clone(), audit.clone())
        .with_quotas(properties.clone());
    let invitations = Invitations::new(InvitationParts {
        storage: storage.clone(),
        live: Arc::clone(&live),
        authenticator: authenticator.clone(),
        audit: audit.clone(),
        settings: Arc::clone(&links.invitation_settings),
        public_url: Arc::clone(&links.public_url),
    });
    let mailer = links.mailer.clone();
    let clustering = Clustering::new(storage.clone(), properties.clone(), Arc::clone(&cluster));
    let servers = Servers::new(storage.clone(), server, Arc::clone(console_settings));
    Services {
        acme: Acme::new(storage.clone(), properties.clone(), Arc::new(acme)),
        mail: Mail::new(mailer, accounts.clone(), invitations.clone(), audit.clone()),
        accounts,
        backups: Backups::new(storage.clone(), links.files.clone(), server_files, audit.clone()),
        blocklist: Blocklist::new(
            storage.clone(),
            properties.clone(),
            router,
            Arc::clone(&remote_servers),
            audit.clone(),
        ),
        files: Files::new(storage.clone(), links.files.clone(), audit.clone()),
        invitations,
        groups: Groups::new(storage.clone(), Arc::clone(&live), audit.clone()),
        tokens: Tokens::new(
            storage.clone(),
            authenticator.clone(),
            administrators.clone(),
            audit.clone(),
        ),
        administrators,
        certificates: Certificates::new(
            Arc::new(certificates.clone()),
            Arc::clone(&cluster),
            properties.clone(),
            vault,
        ),
        chat_page: links.chat_page.clone(),
        components: Components::new(storage.clone(), properties.clone(), components, audit.clone()),
        databases: Databases::new(storage.clone(), mask_url(&config.database.url)),
        directories: Directories::new(
            storage.clone(),
            properties.clone(),
            Arc::clone(&live),
            directories.clone(),
            audit.clone(),
        ),
        hosts: Hosts::new(storage.clone(), Arc::clone(&live), audit.clone()),
        lockouts: Lockouts::new(
            storage.clone(),
            authenticator.clone(),
            Arc::clone(&cluster),
            audit.clone(),
        ),
        logins: Logins::new(
            storage.clone(),
            authenticator.clone(),
            audit.clone(),
            Arc::clone(console_settings),
            sealing.clone(),
        ),
        logs: Logs::new(Arc::clone(&cluster), audit.clone()),
        properties: properties.clone(),
        remote_servers: RemoteServers::new(remote_servers, audit.clone()),
        rooms: Rooms::new(storage.clone(), rooms, audit.clone()),
        second_factors: SecondFactors::new(storage.clone(), audit.clone(), sealing.clone()),
        senders: Senders::new(storage.clone(), Arc::clone(&live)),
        traces: ops::Traces::new(storage.clone(), Arc::clone(&live), audit.clone()),
        sessions: Sessions::new(storage.clone(), live, cluster, audit.clone()),
        warnings: Warnings::new(storage.clone(), clustering.clone(), servers.clone(), audit.clone()),
        servers,
        clustering,
        audit,
    }
}

/// Addresses for links to other cluster nodes, from the configuration.
pub(crate) fn link_settings(config: &Config) -> LinkSettings {
    LinkSettings {
        ports: config.cluster.ports.0.clone(),
        interfaces: config.cluster.interfaces.clone(),
        name: config.node_name.clone(),
        ..LinkSettings::default()
    }
}

/// Warns about configured hosts that the database does not have. The configuration's hosts are used at the first start
/// only.
pub(crate) fn warn_of_missing_hosts(configuration: &Configuration, hosts: &[Host]) {
    let known: Vec<String> = hosts.iter().map(|host| host.domain.clone()).collect();
    for domain in missing_hosts(configuration, &known) {
        tracing::warn!(
            domain,
            "configured host is not in the database and is not served: add it with `hearth host add`"
        );
    }
}

/// Domains of all enabled hosts.
pub(crate) fn enabled_domains(hosts: &[Host]) -> Vec<String> {
    let enabled = hosts.iter().filter(|host| host.disabled_at.is_none());
    enabled.map(|host| host.domain.clone()).collect()
}

/// Explicitly configured hosts that are not among `hosts`.
pub(crate) fn missing_hosts<'a>(
    configuration: &'a Configuration,
    hosts: &'a [String],
) -> impl Iterator<Item = &'a str> {
    let is_default = *configuration.origin("domains") == Origin::Default;
    let domains = configuration.config.domains.iter();
    domains
        .filter(move |domain| !is_default && !hosts.contains(domain))
        .map(String::as_str)
}
