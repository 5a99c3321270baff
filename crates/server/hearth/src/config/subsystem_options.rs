//! Derives subsystem options from the configuration: database, cluster links, encryption key, certificates and pinned
//! properties.

use std::sync::Arc;

use arc_swap::ArcSwap;
use base::settings::Live;
use certificates::CertificateSources;
use cluster::{
    link::LinkSettings,
    secrets::{KeyFile, SecretCipher},
};
use ops::properties::{PinnedValue, PinnedValues, Properties};
use storage::Storage;

use crate::config::{Config, Configuration, DataDir, Origin};

impl Config {
    /// Returns the options for opening the database.
    #[must_use]
    pub fn storage_options(&self) -> storage::Options {
        storage::Options {
            max_connections: self.database.max_connections,
            ..storage::Options::new(&self.database.url)
        }
    }

    /// Returns the settings for links to peers.
    #[must_use]
    pub fn link_settings(&self) -> LinkSettings {
        LinkSettings {
            ports: self.cluster.ports.0.clone(),
            interfaces: self.cluster.interfaces.clone(),
            name: self.node_name.clone(),
            ..LinkSettings::default()
        }
    }

    /// Returns a handle to the encryption key, which is either set inline or stored in a file.
    #[must_use]
    pub fn key_file(&self) -> KeyFile {
        let path = self
            .secret
            .file
            .clone()
            .unwrap_or_else(|| self.data_dir.join("secret.key"));
        KeyFile::new(self.secret.key.as_deref(), path)
    }
}

impl Configuration {
    /// Builds the property service with this configuration's pinned properties. Also returns a handle for replacing
    /// them on reload.
    #[must_use]
    pub fn properties(&self, storage: &Storage, cipher: &SecretCipher) -> (Properties, Live<PinnedValues>) {
        let catalogue = Arc::clone(&self.catalog);
        let pins = Arc::new(ArcSwap::from_pointee(self.pins_by_name()));
        let node = self.config.node_name.clone();
        (
            Properties::new(storage.clone(), cipher.clone(), catalogue, Arc::clone(&pins), node),
            pins,
        )
    }

    /// Returns the locations that this node loads certificates from.
    #[must_use]
    pub fn certificate_sources(&self) -> CertificateSources {
        CertificateSources {
            tls: self.config.tls.clone(),
            configured_by: self.origin("tls.certificate").to_string(),
            directory: DataDir::new(&self.config.data_dir).certificates(),
        }
    }

    /// Returns the pinned properties by name.
    #[must_use]
    pub fn pins_by_name(&self) -> PinnedValues {
        let pins = self.pinned_properties.iter().cloned();
        pins.map(|pin| {
            (
                pin.name,
                PinnedValue {
                    value: pin.value,
                    by: pin.origin.to_string(),
                },
            )
        })
        .collect()
    }

    /// Returns the explicitly configured domains that are not in `hosts`.
    pub fn missing_hosts<'a>(&'a self, hosts: &'a [String]) -> impl Iterator<Item = &'a str> {
        let is_default = *self.origin("domains") == Origin::Default;
        let domains = self.config.domains.iter();
        domains
            .filter(move |domain| !is_default && !hosts.contains(domain))
            .map(String::as_str)
    }
}
