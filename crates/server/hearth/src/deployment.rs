//! Converts the configuration to the types that the `diagnostics` crate inspects.

use std::{path::Path, sync::Arc};

use diagnostics::{Database, Deployment, Listeners};

use crate::config::{Config, Configuration, Origin, mask_url};

/// Collects the parts of the configuration that the health checks need.
pub(crate) fn describe(configuration: &Configuration) -> Deployment {
    let config = &configuration.config;
    Deployment {
        node_name: config.node_name.clone(),
        domains: config.domains.clone(),
        has_explicit_domains: *configuration.origin("domains") != Origin::Default,
        listeners: listeners(config),
        database: database(config),
        links: config.link_settings(),
        certificates: configuration.certificate_sources(),
        key: config.key_file(),
        catalog: Arc::clone(&configuration.catalog),
        pins: configuration.pins_by_name(),
    }
}

pub(crate) fn listeners(config: &Config) -> Listeners {
    Listeners {
        c2s: config.c2s.listen.clone(),
        c2s_tls: config.c2s.tls_listen.clone(),
        s2s: config.s2s.listen.clone(),
        s2s_tls: config.s2s.tls_listen.clone(),
        components: config.components.listen.clone(),
        proxy65: config.proxy65.listen.clone(),
        http: config.http.listen.clone(),
        http_tls: config.http.tls_listen.clone(),
        admin: config.admin.listen.clone(),
        admin_tls: config.admin.tls_listen.clone(),
        acme: config.acme.listen.clone(),
    }
}

pub(crate) fn database(config: &Config) -> Database {
    Database {
        options: config.storage_options(),
        redacted_url: mask_url(&config.database.url),
        missing_file: config.database.missing_file().map(Path::to_path_buf),
        wait: config.database.wait,
    }
}
