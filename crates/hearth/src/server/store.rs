//! The database, with the hosts and settings read from it at the start.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ops::{Pins, Properties, Sealing};
use storage::{Host, Storage};

use crate::{
    check,
    config::Configuration,
    data_dir::DataDir,
    properties::{self, Settings},
    secret_key::KeyFile,
    token_pepper::KeyPepper,
    wiring,
};

/// The data directory and the open database.
pub(super) struct Store {
    pub(super) data_dir: DataDir,
    pub(super) storage: Storage,
    pub(super) hosts: Vec<Host>,
    pub(super) key: KeyFile,
    pub(super) sealing: Sealing,
    pub(super) token_pepper: KeyPepper,
    pub(super) properties: Properties,
    pub(super) pins: Arc<ArcSwap<Pins>>,
    /// Version of the properties from which `settings` were made.
    pub(super) properties_version: i64,
    pub(super) settings: Settings,
}

impl Store {
    /// Opens the database. The caller has locked the data directory.
    pub(super) async fn open(configuration: &Configuration, data_dir: DataDir) -> anyhow::Result<Self> {
        let config = &configuration.config;
        let options = storage::Options {
            // No other process changes the accounts: while the directory is locked, commands use the control socket.
            cache_logins: config.database.is_in(&config.data_dir),
            ..wiring::storage_options(config)
        };
        let storage = check::opened(config, Storage::open(&options).await).await?;
        let hosts = storage.hosts().seed(&config.domains).await?;
        wiring::warn_of_missing_hosts(configuration, &hosts);
        let key = KeyFile::of_server(config);
        let sealing = wiring::sealing(&storage, &key);
        let (properties, pins) = wiring::properties(configuration, &storage, &sealing);
        let properties_version = storage.properties().version().await?;
        let settings = properties::settings(&properties.effective_values().await?);
        Ok(Self {
            data_dir,
            storage,
            hosts,
            key,
            token_pepper: KeyPepper::new(sealing.clone()),
            sealing,
            properties,
            pins,
            properties_version,
            settings,
        })
    }
}
