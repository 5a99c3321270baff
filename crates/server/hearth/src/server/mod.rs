//! Node startup. Each step depends on the previous ones:
//!
//! 1. Lock the data directory.
//! 2. Bind the [listeners](crate::listeners).
//! 3. Open the database and load the properties (`store`).
//! 4. Set up TLS, authentication and integrations, and assemble the XMPP server (`xmpp`).
//! 5. Start the cluster engine (`node`).
//! 6. Serve the listeners and spawn the background tasks (`services`, `web_clients`, `metrics_page`).

mod metrics_page;
mod node;
mod services;
mod store;
mod web_clients;
mod xmpp;

use std::sync::Arc;

use anyhow::Context;
use assembly::Platform;
use base::{logging::Logs, metrics::Exporter};
use http_server::Readiness;
use im::UploadService;
use logins::Setup;
use ops::web_client::WebClient;
use storage::Storage;
use tokio::sync::Notify;
use transport::{ConnectionLimiter, ConnectionLimits};

use crate::{
    config::{ConfigSources, Configuration, DataDir, DataDirLock, warnings},
    control::ControlServer,
    install::RestartHandle,
    links::{UrlServices, WebAddresses},
    listeners::{Addresses, Listeners},
    maintenance, process,
    reload::Reloader,
};
use node::Node;
use services::Startup;
use store::Persistence;
use xmpp::XmppStack;

/// A running node. Readiness, reload and shutdown are implemented in `lifecycle`.
pub(crate) struct Server {
    pub(crate) addresses: Addresses,
    pub(crate) node: assembly::Node,
    pub(crate) storage: Storage,
    pub(crate) readiness: Arc<Readiness>,
    /// The REST API, without authentication.
    pub(crate) api: api::LocalApi,
    /// The setup wizard.
    pub(crate) setup: Setup,
    pub(crate) web_client: WebClient,
    pub(crate) reloader: Reloader,
    pub(crate) restart: RestartHandle,
    /// Keeps the data directory locked.
    pub(crate) _lock: DataDirLock,
}

impl Server {
    /// Starts all subsystems. Every listener is bound before any of them starts serving.
    pub(crate) async fn start(
        platform: &Platform,
        configuration: Configuration,
        sources: ConfigSources,
        logs: Arc<Logs>,
        exporter: Exporter,
    ) -> anyhow::Result<Self> {
        let config = &configuration.config;
        warnings(&configuration)
            .iter()
            .for_each(|warning| tracing::warn!("{warning}"));
        process::raise_file_limit();

        let data_dir = DataDir::new(&config.data_dir);
        data_dir.create()?;
        let lock = data_dir.lock_for_server().await?;
        // Bind the control socket first, so that commands can connect as soon as clients can.
        let control_server = if platform.is_simulated() {
            None
        } else {
            Some(ControlServer::bind(&data_dir.control_socket()).context("failed to create the control socket")?)
        };

        // Bind the listeners before opening the database. Otherwise a port conflict would leave behind an empty
        // database that later commands would pick up.
        let limiter = ConnectionLimiter::new(ConnectionLimits::default());
        let mut listeners = Listeners::bind(config, &limiter)?;
        let persistence = Persistence::open(platform, &configuration, data_dir).await?;
        let shared_limiter = Arc::clone(&limiter);
        persistence
            .settings
            .subscribe(move |values| shared_limiter.set_limits(connection_limits(values)));
        listeners
            .configure(&persistence.settings.read())
            .context("failed to configure the listeners")?;

        let xmpp = XmppStack::build(platform, &configuration, &persistence, &limiter).await?;
        let addresses = listeners.addresses.clone();
        let node = Node::start(platform, config, &persistence, &xmpp, &limiter, &logs).await?;

        let web_addresses = WebAddresses {
            http: &addresses.http,
            https: &addresses.http_tls,
        };
        let certificates = &xmpp.certificate_manager;
        let url_services = UrlServices::new(
            config,
            &web_addresses,
            &persistence.storage,
            &persistence.cipher,
            certificates,
            &persistence.settings,
        );

        let background = node.core.background.clone();
        // Set the initial state here, because `/readyz` can be queried before the tasks that update it have run.
        let readiness = Arc::<Readiness>::default();
        readiness.set_not_ready("server", "starting");
        maintenance::report_membership(&readiness, node.core.cluster.status().member_status);
        let startup = Startup {
            configuration: &configuration,
            persistence: &persistence,
            xmpp: &xmpp,
            node: &node,
            addresses: &addresses,
            url_services: &url_services,
            http_settings: persistence.settings.live(),
            backup_settings: persistence.settings.live(),
            readiness: Arc::clone(&readiness),
            last_backup: Arc::default(),
            background: &background,
        };

        let reload_properties = Arc::new(Notify::new());
        startup.serve_file_transfer_proxy(listeners.proxy65);
        let admin_services = Arc::new(startup.build_admin_services());
        startup.serve_acme_challenges(&admin_services, listeners.acme);
        let admin = startup.serve_admin_http(&admin_services, &exporter, listeners.admin, listeners.admin_tls);
        let admin = admin.await?;
        startup.watch_encryption_key(&reload_properties).await;
        startup.serve_on_subdomains(UploadService::PREFIX, UploadService::new(url_services.uploads.clone()));
        startup.watch_properties(&reload_properties);

        // Accept clients last, so that every service is available to the very first connection.
        node.core.serve_clients(listeners.c2s, listeners.c2s_tls);
        node.core.serve_remote_servers(listeners.s2s, listeners.s2s_tls);
        node.core.serve_components(listeners.components);
        startup.serve_public_http(&admin_services, listeners.http, listeners.http_tls)?;
        startup.start_background_tasks(&admin_services, exporter);
        if !platform.is_simulated() {
            startup.start_machine_monitors(&admin_services, limiter, &logs);
        }
        readiness.set_ready("server");
        if let Some(control_server) = control_server {
            background.spawn(|stop| control_server.serve(admin.control_api.clone(), stop));
        }

        let reloader = Reloader {
            sources,
            domains: Arc::clone(&xmpp.certificate_manager.domains),
            certificates: xmpp.certificates,
            certificate_sources: Arc::clone(&xmpp.certificate_manager.sources),
            c2s_tls: xmpp.c2s_tls,
            s2s_tls: xmpp.s2s_tls,
            logs,
            pinned_properties: persistence.pinned_properties,
            reload_properties,
            configuration,
        };
        Ok(Self {
            addresses,
            node: node.core,
            storage: persistence.storage,
            readiness,
            api: admin.control_api,
            setup: admin.setup,
            web_client: admin_services.web_client.clone(),
            reloader,
            restart: admin.restart,
            _lock: lock,
        })
    }
}

/// Reads the connection limits. Trusted networks are exempt from the per-IP limit, as are HTTP proxies, whose clients
/// are limited individually.
fn connection_limits(values: &base::settings::Values) -> ConnectionLimits {
    let mut limits: ConnectionLimits = values.read();
    limits
        .unlimited
        .extend(values.read::<http_server::HttpSettings>().proxies);
    limits
        .unlimited
        .extend(values.read::<auth::Settings>().trusted_networks);
    limits
}
