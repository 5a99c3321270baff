//! Backend for the setup wizard: reads and writes the configuration, checks domains and databases, and restarts the
//! process.

mod write;

use std::{path::PathBuf, sync::Arc};

use anyhow::Context;
use diagnostics::RunningServer;
use logins::{CheckResults, CurrentConfig, Installer, Setup, WriteOutcome};
use ops::accounts::Password;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::{
    config::{Configuration, DEFAULT_FILE, FirstAdmin, Origin, mask_url},
    deployment,
    listeners::Addresses,
};

/// Implements [`Installer`] for the setup wizard.
pub(crate) struct Installation {
    configuration: Configuration,
    running: RunningServer,
    restart: RestartHandle,
}

/// Shared handle for requesting and awaiting a process restart.
#[derive(Clone, Default)]
pub(crate) struct RestartHandle(Arc<RestartRequest>);

#[derive(Default)]
struct RestartRequest {
    requested: Notify,
    token: Mutex<Option<String>>,
}

impl RestartHandle {
    /// Requests a restart. `token` is the setup wizard's access token, which remains valid afterward.
    pub(crate) fn request(&self, token: &str) {
        *self.0.token.lock() = Some(token.to_owned());
        self.0.requested.notify_one();
    }

    /// Returns the setup token if a restart has been requested.
    pub(crate) fn token(&self) -> Option<String> {
        self.0.token.lock().clone()
    }

    /// Waits until a restart is requested.
    pub(crate) async fn requested(&self) {
        self.0.requested.notified().await;
    }
}

impl Installation {
    pub(crate) fn new(configuration: &Configuration, addresses: &Addresses, restart: RestartHandle) -> Self {
        Self {
            configuration: configuration.clone(),
            running: RunningServer {
                pid: std::process::id(),
                listeners: addresses.all(),
            },
            restart,
        }
    }

    /// Returns the database URL with its password redacted.
    fn database(&self) -> String {
        mask_url(&self.configuration.config.database.url)
    }

    /// Describes where a configuration key was set, or returns `None` if it has its default value.
    fn set_by(&self, key: &str) -> Option<String> {
        match self.configuration.origin(key) {
            Origin::Default => None,
            origin => Some(origin.to_string()),
        }
    }
}

impl Installer for Installation {
    fn current_config(&self) -> CurrentConfig {
        CurrentConfig {
            database: self.database(),
            database_pinned_by: self.set_by("database.url"),
            domains_pinned_by: self.set_by("domains"),
        }
    }

    fn check_domain<'a>(&'a self, domain: &'a str) -> CheckResults<'a> {
        Box::pin(async move {
            let findings =
                diagnostics::check_domain(&deployment::describe(&self.configuration), &self.running, domain).await;
            findings.into_iter().map(Into::into).collect()
        })
    }

    fn test_database<'a>(&'a self, url: &'a str) -> CheckResults<'a> {
        Box::pin(async move {
            let mut candidate = self.configuration.clone();
            url.clone_into(&mut candidate.config.database.url);
            diagnostics::check_database(&deployment::describe(&candidate))
                .await
                .into_iter()
                .map(Into::into)
                .collect()
        })
    }

    fn write_config(&self, database: &str, domain: &str) -> WriteOutcome {
        let path = self.configuration.file.clone();
        let domain = self.set_by("domains").is_none().then_some(domain);
        write::prepend_settings(path.unwrap_or_else(|| PathBuf::from(DEFAULT_FILE)), database, domain)
    }

    fn restart(&self, token: &str) {
        self.restart.request(token);
    }
}

/// Creates the initial administrator if `first_admin.password` is set and no administrator exists yet.
pub(crate) async fn create_first_admin(setup: &Setup, admin: &FirstAdmin) -> anyhow::Result<()> {
    let Some(password) = admin.password.clone().map(Password::new) else {
        return Ok(());
    };
    let created = setup.create_configured_owner(&admin.name, &password).await;
    if let Some(account) = created.context("first_admin: failed to create the first administrator")? {
        tracing::info!(account, "created the first administrator");
    }
    Ok(())
}
