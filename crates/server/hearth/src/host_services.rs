//! Registers a service under a subdomain of every virtual host, such as `upload.example.org`.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use router::{Registration, Router, Service};

/// A service and its router registrations, one per host.
pub(crate) struct SubdomainService {
    /// Subdomain prefix, including the trailing dot.
    prefix: &'static str,
    service: Arc<dyn Service>,
    router: Arc<Router>,
    registrations: Mutex<HashMap<String, Registration>>,
}

impl SubdomainService {
    pub(crate) fn new(prefix: &'static str, service: Arc<dyn Service>, router: &Arc<Router>) -> Self {
        Self {
            prefix,
            service,
            router: Arc::clone(router),
            registrations: Mutex::default(),
        }
    }

    /// Registers the service for `hosts` and unregisters it for all others.
    pub(crate) fn set_hosts(&self, hosts: &[String]) {
        let mut served = self.registrations.lock();
        served.retain(|host, _| hosts.contains(host));
        for host in hosts {
            if served.contains_key(host) {
                continue;
            }
            let domain = format!("{}{host}", self.prefix);
            match self.router.services().register(&domain, Arc::clone(&self.service)) {
                Ok(registration) => {
                    served.insert(host.clone(), registration);
                }
                Err(error) => tracing::warn!(domain, "failed to register a service: {error}"),
            }
        }
    }
}
