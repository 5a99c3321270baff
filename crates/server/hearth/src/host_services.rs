//! Services that each host has at a domain of its own, such as `upload.` and the domain of the host.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use router::{Registration, Router, Service};

/// One service for all hosts.
pub(crate) struct HostServices {
    /// Subdomain of the service, below the domain of each host.
    prefix: &'static str,
    service: Arc<dyn Service>,
    router: Arc<Router>,
    served: Mutex<HashMap<String, Registration>>,
}

impl HostServices {
    pub(crate) fn new(prefix: &'static str, service: Arc<dyn Service>, router: &Arc<Router>) -> Self {
        Self {
            prefix,
            service,
            router: Arc::clone(router),
            served: Mutex::default(),
        }
    }

    /// Serves exactly these hosts.
    pub(crate) fn serve(&self, hosts: &[String]) {
        let mut served = self.served.lock();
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
                Err(error) => tracing::warn!(domain, "a service is not available: {error}"),
            }
        }
    }
}
