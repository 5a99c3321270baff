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

/// The node's persistent state: its data directory, database, encryption key and properties.
pub(super) struct Persistence {
    pub(super) data_dir: DataDir,
    pub(super) storage: Storage,
    /// The virtual hosts as of startup.
    pub(super) hosts: Vec<Host>,
    /// Source of the encryption key.
    pub(super) key_file: KeyFile,
    /// Encrypts and decrypts the secrets in the database.
    pub(super) cipher: SecretCipher,
    /// Pepper for login tokens, derived from the encryption key.
    pub(super) token_pepper: KeyPepper,
    /// Reads and writes the stored properties.
    pub(super) properties: Properties,
    /// Properties whose values are fixed by the configuration file or the environment.
    pub(super) pinned_properties: Arc<ArcSwap<PinnedValues>>,
    /// The property version that `settings` was initially loaded from.
    pub(super) properties_version: i64,
    /// The current property values, from which each subsystem reads its typed settings.
    pub(super) settings: CurrentProperties,
}

impl Persistence {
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
        // Read the version first, so that the property watcher notices any later change to hosts or properties.
        let properties_version = storage.properties().version().await?;
        let hosts = storage.hosts().seed(&config.domains).await?;
        wiring::warn_about_missing_hosts(configuration, &hosts);

        let key_file = config.key_file().for_server();
        let cipher = key_file.cipher(&storage);
        let (properties, pinned_properties) = configuration.properties(&storage, &cipher);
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
            key_file,
            token_pepper: KeyPepper::new(cipher.clone()),
            cipher,
            properties,
            pinned_properties,
            properties_version,
            settings,
        })
    }
}
