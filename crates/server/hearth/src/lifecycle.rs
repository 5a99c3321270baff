//! States of a server after its start: waiting for its cluster, ready, reloading, stopping.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::{
    commands::RunOptions,
    reload,
    server::Server,
    signals::{Command, Signals},
    startup_message::StartupMessage,
    systemd,
};

/// Delay of a requested restart, so that the browser can still load the page that announces it.
const RESTART_DELAY: Duration = Duration::from_secs(2);

impl Server {
    /// Waits until this server may serve clients: a server in a cluster has to join it first. Returns `false` if it was
    /// told to stop before.
    pub(crate) async fn wait_until_active(&self, signals: &mut Signals) -> bool {
        let fence = self.node.cluster.fence();
        if !fence.is_open() {
            tracing::info!("looking for the cluster");
        }
        tokio::select! {
            () = fence.opened() => true,
            () = signals.stop() => false,
        }
    }

    /// Announces that clients can connect: in the log, the ready file, the terminal and to systemd.
    pub(crate) async fn announce_ready(&self, options: &RunOptions) -> anyhow::Result<()> {
        let (addresses, configuration) = (&self.addresses, &self.reload.running);
        let has_accounts = self.has_accounts().await?;
        tracing::info!(listeners = ?addresses.all(), "ready");
        if let Some(path) = &options.ready_file {
            addresses.write(path)?;
        }
        let setup_token = self.setup.is_open().await?.then(|| self.setup.token());
        let has_chat_client = self.chat_page.package().await.is_some();
        StartupMessage {
            configuration,
            setup_token,
            domains: &self.reload.domains.load(),
            chat_page: &self.chat_page,
            has_chat_client,
            addresses,
            has_accounts,
        }
        .print();
        systemd::ready();
        Ok(())
    }

    /// Reloads on SIGHUP and when a file has changed. Returns when the server should stop or, on SIGUSR2, restart.
    pub(crate) async fn run_until_stopped(&mut self, signals: &mut Signals) {
        let mut known_states = self.reload.file_states();
        loop {
            let command = tokio::select! {
                command = timeout(reload::POLL_INTERVAL, signals.next()) => command,
                () = self.restart.requested() => {
                    // Gives the browser time to load the page.
                    sleep(RESTART_DELAY).await;
                    return;
                }
            };
            // Taken before the reload, so that a change during the reload causes another one.
            let file_states = self.reload.file_states();
            match command {
                Ok(Command::Stop) => return,
                Ok(Command::Restart) => {
                    self.restart.request(self.setup.token());
                    continue;
                }
                Ok(Command::Reload) => {}
                Err(_) if file_states == known_states => continue,
                Err(_) => tracing::info!("a file has changed"),
            }
            known_states = file_states;
            systemd::reloading();
            self.reload.reload();
            systemd::ready();
        }
    }

    /// Stops the server: refuses new streams, closes the open ones, leaves the cluster, and writes everything to disk.
    /// A second signal skips waiting for the streams, but not for the disk.
    pub(crate) async fn stop(self, signals: &mut Signals) -> anyhow::Result<()> {
        tracing::info!("stopping");
        // For systemd a restart is a reload: the process goes on.
        match self.restart.token() {
            Some(_) => systemd::reloading(),
            None => systemd::stopping(),
        }
        self.readiness.set_not_ready("server", "it is stopping");
        let second_signal = async {
            signals.stop().await;
            tracing::warn!("second stop signal: closing the remaining streams at once");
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
