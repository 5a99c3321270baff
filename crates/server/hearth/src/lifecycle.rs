//! The lifecycle of a node after startup: joining the cluster, announcing readiness, reloading and shutting down.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::{
    commands::RunOptions,
    reload,
    server::Server,
    signals::{Command, Signals},
    startup_message::StartupBanner,
    systemd,
};

/// Delay before a requested restart, so that the browser can finish loading the page that announces it.
const RESTART_DELAY: Duration = Duration::from_secs(2);

impl Server {
    /// Waits until this node may serve clients, which in a cluster requires joining first. Returns `false` if a stop
    /// signal arrives in the meantime.
    pub(crate) async fn wait_until_active(&self, signals: &mut Signals) -> bool {
        let fence = self.node.cluster.fence();
        if !fence.is_open() {
            tracing::info!("looking for the cluster");
        }
        tokio::select! {
            () = fence.wait_until_active() => true,
            () = signals.wait_for_stop() => false,
        }
    }

    /// Announces readiness in the log, the ready file and the terminal, and notifies systemd.
    pub(crate) async fn announce_ready(&self, options: &RunOptions) -> anyhow::Result<()> {
        let addresses = &self.addresses;
        let configuration = &self.reloader.configuration;
        let has_accounts = self.has_accounts().await?;
        tracing::info!(listeners = ?addresses.all(), "ready");
        if let Some(path) = &options.ready_file {
            addresses.write(path)?;
        }
        let setup_token = self.setup.is_open().await?.then(|| self.setup.token());
        let has_web_client = self.web_client.find_package().await.is_some();
        StartupBanner {
            configuration,
            setup_token,
            domains: &self.reloader.domains.load(),
            web_client: &self.web_client,
            has_web_client,
            addresses,
            has_accounts,
        }
        .print();
        systemd::ready();
        Ok(())
    }

    /// Reloads the configuration on SIGHUP or when a watched file changes. Returns when the node is asked to stop or
    /// restart.
    pub(crate) async fn run_until_stopped(&mut self, signals: &mut Signals) {
        let mut previous_states = self.reloader.file_states();
        loop {
            let command = tokio::select! {
                command = timeout(reload::POLL_INTERVAL, signals.next()) => command,
                () = self.restart.requested() => {
                    sleep(RESTART_DELAY).await;
                    return;
                }
            };
            // Snapshot the files before reloading, so that a change during the reload triggers another one.
            let file_states = self.reloader.file_states();
            match command {
                Ok(Command::Stop) => return,
                Ok(Command::Restart) => {
                    self.restart.request(self.setup.token());
                    continue;
                }
                Ok(Command::Reload) => {}
                Err(_) if file_states == previous_states => continue,
                Err(_) => tracing::info!("a watched file changed"),
            }
            previous_states = file_states;
            systemd::reloading();
            self.reloader.reload();
            systemd::ready();
        }
    }

    /// Shuts down gracefully: rejects new streams, closes open ones, leaves the cluster and flushes to disk.
    ///
    /// A second signal skips the wait for streams to close, but never the flush.
    pub(crate) async fn stop(self, signals: &mut Signals) -> anyhow::Result<()> {
        tracing::info!("stopping");
        // A restart keeps the same PID, so report it to systemd as a reload.
        match self.restart.token() {
            Some(_) => systemd::reloading(),
            None => systemd::stopping(),
        }
        self.readiness.set_not_ready("server", "shutting down");
        let second_signal = async {
            signals.wait_for_stop().await;
            tracing::warn!("received a second stop signal; closing the remaining streams immediately");
        };
        self.node.stop(second_signal).await?;
        tracing::info!("stopped");
        Ok(())
    }

    async fn has_accounts(&self) -> anyhow::Result<bool> {
        for host in self.storage.hosts().list().await? {
            if self.storage.accounts().count(host.id).await? > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
