//! States of a server after its start: waiting for its cluster, ready, reloading, stopping.

use std::time::Duration;

use anyhow::Context;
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
/// Timeout for closing all client streams, from the first signal.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for handing the chat rooms over to other servers, after the streams are closed.
const ROOMS_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for sending what waits for other servers and components, after the rooms are handed over.
const REMOTE_SERVERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for leaving the cluster, after the connections with other servers are closed.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for the remaining HTTP and control requests, after leaving the cluster.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for writing all messages to disk, as the last step.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(8);

impl Server {
    /// Waits until this server may serve clients: a server in a cluster has to join it first. Returns `false` if it was
    /// told to stop before.
    pub(crate) async fn wait_until_active(&self, signals: &mut Signals) -> bool {
        let fence = self.cluster.fence();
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
        self.rooms.begin_drain();
        tokio::select! {
            () = self.clients.stop(STREAMS_TIMEOUT) => {}
            () = signals.stop() => tracing::warn!("second stop signal: closing the remaining streams at once"),
        }
        self.rooms.stop(&self.router.context());
        if timeout(ROOMS_TIMEOUT, self.rooms.stopped(&self.router)).await.is_err() {
            tracing::warn!("some chat rooms were not handed over in time; other servers take them over");
        }
        tokio::join!(
            self.remote_servers.stop(REMOTE_SERVERS_TIMEOUT),
            self.components.stop(REMOTE_SERVERS_TIMEOUT)
        );
        self.cluster.stop(CLUSTER_TIMEOUT).await;
        self.stop.cancel();
        self.tasks.close();
        if timeout(TASKS_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::warn!("some HTTP or control requests were aborted");
        }
        let flushed = timeout(STORAGE_TIMEOUT, self.storage.close()).await;
        self.cluster.end().await;
        let flushed = flushed.context("timeout while writing the last messages to the database")?;
        flushed.context(
            "could not write the last messages to the database; they were not acknowledged to their senders",
        )?;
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
