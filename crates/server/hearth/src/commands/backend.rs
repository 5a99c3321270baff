//! Connects a command to the REST API, either on the running server or, if the server is stopped, in-process on top of
//! the database.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, bail, ensure};
use api::LocalApi;
use assembly::Platform;
use backup::LocalFiles;
use base::settings::CurrentProperties;
use certificates::CertificateManager;
use cli::Connection;
use nix::unistd::Uid;
use ops::{
    cluster::NoCluster,
    federation::{NoComponents, NoRemoteServers},
    rooms::NoRooms,
    server::NoServer,
    sessions::NoSessions,
};
use storage::Storage;
use tokio_util::task::TaskTracker;

use super::privilege_separation::OwnerProcess;
use crate::{
    config::{Config, Configuration, DataDir, DataDirLock, absolute, mask_url},
    control::local_actor,
    links::{UrlServices, WebAddresses},
    wiring,
};

/// The process that serves a command's API requests.
pub(crate) enum Backend {
    /// The running server.
    Running,
    /// A child process that opens the database as the data directory's owner.
    Owner(OwnerProcess),
    /// The current process. The lock keeps a server from starting until the command finishes.
    Database { storage: Storage, _lock: DataDirLock },
}

/// Maximum time to wait for a starting server to open its control socket.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Backend {
    /// Connects to the running server, or opens the database if the server is stopped. A missing database is an error
    /// unless `may_create` is set.
    pub(crate) async fn connect(configuration: &Configuration, may_create: bool) -> anyhow::Result<(Connection, Self)> {
        let config = &configuration.config;
        let data_dir = DataDir::new(&config.data_dir);
        if !may_create && config.database.missing_file().is_some() && data_dir.lock_holder().is_none() {
            bail!(no_database_message(config));
        }
        data_dir.create()?;

        let deadline = tokio::time::Instant::now() + STARTUP_TIMEOUT;
        loop {
            if data_dir.unprivileged_owner().is_some() {
                if data_dir.lock_holder().is_none() {
                    let (process, stream) = OwnerProcess::start().await?;
                    return Ok((
                        Connection::Process(Connection::handshake(stream).await?),
                        Self::Owner(process),
                    ));
                }
            } else if let Some(lock) = data_dir.lock_for_command()? {
                return Self::open_database(configuration, lock, may_create).await;
            }
            if let Some(running) = Connection::to_server(&data_dir.control_socket()).await {
                return Ok((running, Self::Running));
            }
            if tokio::time::Instant::now() >= deadline {
                let holder = data_dir.lock_holder().unwrap_or_default();
                bail!("the data directory is locked by a server that is not responding: {holder}");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn open_database(
        configuration: &Configuration,
        lock: DataDirLock,
        may_create: bool,
    ) -> anyhow::Result<(Connection, Self)> {
        let config = &configuration.config;
        let options = config.storage_options();
        // A missing file or a schema version of 0 means that the database has not been initialized. Do not create it by
        // default, since the command may simply have been given the wrong configuration.
        if config.database.missing_file().is_some()
            || diagnostics::explain_open_error(&options, Storage::inspect(&options).await)
                .await?
                .current_version
                == 0
        {
            ensure!(may_create, no_database_message(config));
            eprintln!("hearth: creating the database {}", database_name(config));
        }

        let storage = diagnostics::explain_open_error(&options, Storage::open(&options).await).await?;
        let hosts = storage.hosts().seed(&config.domains).await?;
        let domains = wiring::enabled_domains(&hosts);
        let key = config.key_file();
        let cipher = key.cipher(&storage);
        let (properties, _) = configuration.properties(&storage, &cipher);
        let settings = CurrentProperties::default();
        settings.replace(properties.values().await?);
        let certificates = CertificateManager::new(configuration.certificate_sources(), domains, None);
        let web_addresses = WebAddresses {
            http: &config.http.listen,
            https: &config.http.tls_listen,
        };
        let url_services = UrlServices::new(config, &web_addresses, &storage, &cipher, &certificates, &settings);
        let authenticator = wiring::authenticator(&Platform::system(), &storage, &settings, None).await?;
        let backends =
            wiring::authentication_backends(config, &storage, &cipher, &authenticator, &certificates, &settings);
        let integrations =
            wiring::integrations(config, &storage, &cipher, &authenticator, &certificates, &settings).await?;
        let services = wiring::admin_services(wiring::AdminServiceDeps {
            storage: &storage,
            properties: &properties,
            authenticator: &authenticator,
            auth_backends: &backends,
            integrations: &integrations,
            router: None,
            sessions: Arc::new(NoSessions),
            cluster: Arc::new(NoCluster),
            components: Arc::new(NoComponents),
            remote_servers: Arc::new(NoRemoteServers),
            rooms: Arc::new(NoRooms(settings.read::<muc::Settings>().subdomain)),
            server: Arc::new(NoServer),
            certificates: &certificates,
            has_acme_listener: !configuration.config.acme.listen.is_empty(),
            cipher: &cipher,
            url_services: &url_services,
            server_files: Arc::new(LocalFiles::new(&key, DataDir::new(&config.data_dir).certificates())),
            settings: &settings,
            config,
        });

        // Nothing needs to wait on this tracker, because the in-process client awaits every response.
        let tasks = TaskTracker::new();
        let api = LocalApi::new(Arc::new(services), &tasks);
        let connection = Connection::Database(api, local_actor(Uid::effective()));
        Ok((connection, Self::Database { storage, _lock: lock }))
    }

    /// Closes the backend and flushes all changes to disk. Drop the connection first.
    pub(crate) async fn close(self) -> anyhow::Result<()> {
        match self {
            Self::Running => Ok(()),
            Self::Owner(process) => process.wait().await,
            Self::Database { storage, .. } => storage.close().await.context("the database did not close cleanly"),
        }
    }
}

/// Returns the error message for a missing or uninitialized database.
fn no_database_message(config: &Config) -> String {
    let database = database_name(config);
    format!(
        "the database {database} has not been initialized: start the server with `hearth run`, or select an \
         existing installation with --config FILE or --data-dir DIRECTORY"
    )
}

fn database_name(config: &Config) -> String {
    match config.database.missing_file() {
        Some(path) => absolute(path).display().to_string(),
        None => mask_url(&config.database.url),
    }
}
