//! Configuration reload, triggered by SIGHUP or a change to a watched file.
//!
//! A reload updates certificates, trusted CAs, the log level and pinned properties without dropping connections. Any
//! other change requires a restart and logs a warning.

use std::{
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use ops::properties::PinnedValues;
use tokio::sync::Notify;
use transport::{Certificates, TlsServer};

use base::logging::Logs;
use certificates::{CertificateSources, TrustedCas};

use crate::{
    config::{Config, ConfigSources, Configuration, DEFAULT_FILE, warnings},
    properties,
};

/// Interval between polls of the watched files.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Rereads the configuration and applies it to the subsystems that support live updates.
pub(crate) struct Reloader {
    pub(crate) sources: ConfigSources,
    /// The most recently loaded configuration.
    pub(crate) configuration: Configuration,
    /// Domains of all enabled hosts, updated at runtime when hosts change.
    pub(crate) domains: Arc<ArcSwap<Vec<String>>>,
    pub(crate) certificates: Arc<Certificates>,
    /// The files and directories that certificates are loaded from.
    pub(crate) certificate_sources: Arc<ArcSwap<CertificateSources>>,
    /// TLS configuration for c2s connections.
    pub(crate) c2s_tls: TlsServer,
    /// TLS configuration for s2s connections.
    pub(crate) s2s_tls: s2s::Tls,
    pub(crate) logs: Arc<Logs>,
    pub(crate) pinned_properties: Arc<ArcSwap<PinnedValues>>,
    /// Wakes the property watcher after the pinned properties have been replaced.
    pub(crate) reload_properties: Arc<Notify>,
}

/// A path with its modification time, size and inode, used to detect that the file was written or replaced.
type FileState = (PathBuf, Option<(SystemTime, u64, u64)>);

impl Reloader {
    /// Returns the current state of every watched file.
    pub(crate) fn file_states(&self) -> Vec<FileState> {
        let config = &self.configuration.config;
        let pairs = self
            .certificate_sources
            .load()
            .files(&self.domains.load())
            .unwrap_or_default();
        let file = self.configuration.file.as_deref().unwrap_or(Path::new(DEFAULT_FILE));
        std::iter::once(file.to_owned())
            .chain(certificates::watched_files(&pairs, &config.tls))
            .map(file_state)
            .collect()
    }

    /// Reloads the configuration. If it is invalid, logs the errors and changes nothing.
    pub(crate) fn reload(&mut self) {
        match self.sources.load(&properties::catalog()) {
            Ok(configuration) => self.apply(configuration),
            Err(problems) => {
                for problem in problems.0 {
                    tracing::error!("configuration reload failed: {problem}");
                }
            }
        }
    }

    fn apply(&mut self, new: Configuration) {
        for warning in warnings(&new) {
            tracing::warn!("{warning}");
        }
        self.logs.set_level(&new.config.log.level);
        self.pinned_properties.store(Arc::new(new.pins_by_name()));
        self.reload_properties.notify_one();
        self.certificate_sources.store(Arc::new(new.certificate_sources()));
        self.apply_certificates(&new.config);
        if settings_needing_restart(&self.configuration.config) != settings_needing_restart(&new.config) {
            tracing::warn!("some configuration changes take effect only after a restart");
        }
        self.configuration = new;
        tracing::info!("reloaded");
    }

    fn apply_certificates(&self, config: &Config) {
        let files = self.certificate_sources.load().files(&self.domains.load());
        if let Err(error) = files.and_then(|files| self.certificates.reload(&files)) {
            tracing::error!(%error, "certificate reload failed; the previous certificates stay active");
        }
        match TrustedCas::read(&config.tls) {
            Ok(cas) => {
                self.c2s_tls.set_trust_anchors(cas.for_clients);
                self.s2s_tls.set_trust_anchors(&cas.for_servers);
            }
            Err(error) => {
                tracing::error!(%error, "failed to reload the trusted CAs; the previous ones stay active");
            }
        }
    }
}

/// Returns a copy of `config` with the reloadable keys cleared, leaving those that require a restart.
fn settings_needing_restart(config: &Config) -> Config {
    let mut rest = config.clone();
    rest.tls = crate::config::Tls::default();
    rest.log.level.clear();
    rest
}

fn file_state(path: PathBuf) -> FileState {
    let metadata = std::fs::metadata(&path).ok();
    let file_state = metadata.and_then(|metadata| Some((metadata.modified().ok()?, metadata.len(), metadata.ino())));
    (path, file_state)
}
