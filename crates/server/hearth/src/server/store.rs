//! Opens the database and loads the hosts and properties at startup.

use std::sync::Arc;

use arc_swap::ArcSwap;
use assembly::Platform;
use cluster::secrets::SecretCipher;
use ops::{
    properties::{PinnedValues, Properties},
    server::DatabaseSettings,
};
use storage::{Host, Storage};

use base::settings::CurrentProperties;
use cluster::secrets::{KeyFile, KeyPepper};

use crate::{
    config::{Configuration, DataDir},
    wiring,
};

/// The data directory and the open database.
pub(super) struct Store {
    pub(super) data_dir: DataDir,
    pub(super) storage: Storage,
    pub(super) hosts: Vec<Host>,
    pub(super) key: KeyFile,
    pub(super) cipher: SecretCipher,
    pub(super) token_pepper: KeyPepper,
    pub(super) properties: Properties,
    /// Properties whose values are fixed by the configuration file or the environment.
    pub(super) pins: Arc<ArcSwap<PinnedValues>>,
    /// The property version that `settings` was initially loaded from.
    pub(super) properties_version: i64,
    pub(super) settings: CurrentProperties,
}

impl Store {
    /// Opens the database. The caller must hold the data directory lock.
    pub(super) async fn open(
        platform: &Platform,
        configuration: &Configuration,
        data_dir: DataDir,
    ) -> anyhow::Result<Self> {
        let config = &configuration.config;
        let options = storage::Options {
            // Caching is safe for a database inside the data directory: while the lock is held, commands go through the
            // control socket, so no other process modifies accounts.
            cache_logins: config.database.is_in(&config.data_dir),
            ..config.storage_options()
        };
        let storage = diagnostics::explain_open_error(&options, platform.open_storage(&options).await).await?;
        storage.clock_checks().check().await?;
        let hosts = storage.hosts().seed(&config.domains).await?;
        wiring::warn_of_missing_hosts(configuration, &hosts);

        let key = config.key_file().for_server();
        let cipher = key.cipher(&storage);
        let (properties, pins) = configuration.properties(&storage, &cipher);
        let properties_version = storage.properties().version().await?;
        let settings = CurrentProperties::default();
        settings.replace(properties.values().await?);
        let database = storage.clone();
        settings.subscribe(move |values| {
            let millis = values.read::<DatabaseSettings>().slow_statement_ms;
            database.diagnostics().set_slow_millis(millis.into());
        });
        Ok(Self {
            data_dir,
            storage,
            hosts,
            key,
            token_pepper: KeyPepper::new(cipher.clone()),
            cipher,
            properties,
            pins,
            properties_version,
            settings,
        })
    }
}
