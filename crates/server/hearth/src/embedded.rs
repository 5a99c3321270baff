//! Runs the complete server inside another process, without signal handlers or a command line.

use std::{path::Path, sync::Arc};

use api::LocalApi;
use assembly::Platform;
use base::{logging::Logs, metrics::Exporter};
use cluster::ClusterStatus;
use tokio::sync::watch;

use crate::{config::ConfigSources, process, properties, server::Server};

/// The process-wide state that all embedded servers share.
#[derive(Clone)]
pub struct Launcher {
    logs: Arc<Logs>,
    exporter: Exporter,
}

impl Launcher {
    /// Installs the TLS provider and a global subscriber that logs only errors.
    ///
    /// # Errors
    /// Fails if the process already has a global subscriber.
    pub fn new() -> anyhow::Result<Self> {
        process::install_tls_provider();
        Ok(Self {
            logs: Arc::new(Logs::start("text", "error")?),
            exporter: Exporter::detached(),
        })
    }

    /// Starts a server as `hearth run --config FILE` does, but ignores the environment.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, a port is in use or the database is unavailable.
    #[async_recursion::async_recursion(?Send)]
    pub async fn start(&self, platform: &Platform, config_file: &Path) -> anyhow::Result<EmbeddedServer> {
        let sources = ConfigSources {
            file: Some(config_file.to_owned()),
            ..ConfigSources::default()
        };
        let configuration = sources.load(&properties::catalog())?;
        let Self { logs, exporter } = self.clone();
        let server = Server::start(platform, configuration, sources, logs, exporter).await?;
        Ok(EmbeddedServer(server))
    }
}

/// A running server. Its tasks live until [`EmbeddedServer::stop`], or until the runtime is dropped.
pub struct EmbeddedServer(Server);

impl EmbeddedServer {
    /// Returns the REST API that the CLI would reach through the control socket.
    #[must_use]
    pub fn api(&self) -> LocalApi {
        self.0.api.clone()
    }

    /// Subscribes to this node's view of the cluster.
    #[must_use]
    pub fn cluster_status(&self) -> watch::Receiver<ClusterStatus> {
        self.0.node.cluster.watch()
    }

    /// Shuts down gracefully, as on SIGTERM.
    ///
    /// # Errors
    /// Fails if pending messages could not be flushed to the database.
    #[async_recursion::async_recursion(?Send)]
    pub async fn stop(self) -> anyhow::Result<()> {
        self.0.node.stop(std::future::pending()).await
    }
}
