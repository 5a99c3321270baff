//! Binds all of a node's listeners up front, before any of them starts serving.

use std::{
    net::{Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
    sync::Arc,
};

use anyhow::Context;
use serde::Serialize;
use tokio::net::TcpListener;
use transport::{BindError, ConnectionLimiter, Listener, ListenerSettings, bind_unlimited};

use crate::config::Config;

/// Bound listeners.
pub(crate) struct Listeners {
    pub(crate) c2s: Vec<Listener>,
    pub(crate) c2s_tls: Vec<Listener>,
    pub(crate) s2s: Vec<Listener>,
    pub(crate) s2s_tls: Vec<Listener>,
    pub(crate) components: Vec<Listener>,
    pub(crate) proxy65: Vec<Listener>,
    pub(crate) http: Vec<Listener>,
    pub(crate) http_tls: Vec<Listener>,
    pub(crate) admin: Vec<TcpListener>,
    pub(crate) admin_tls: Vec<TcpListener>,
    pub(crate) acme: Vec<TcpListener>,
    pub(crate) addresses: Addresses,
}

/// The bound socket addresses of all listeners. This is also the JSON content of the ready file
/// (`hearth run --ready-file`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Addresses {
    pub(crate) c2s: Vec<SocketAddr>,
    pub(crate) c2s_tls: Vec<SocketAddr>,
    pub(crate) s2s: Vec<SocketAddr>,
    pub(crate) s2s_tls: Vec<SocketAddr>,
    pub(crate) components: Vec<SocketAddr>,
    pub(crate) proxy65: Vec<SocketAddr>,
    pub(crate) http: Vec<SocketAddr>,
    pub(crate) http_tls: Vec<SocketAddr>,
    pub(crate) admin: Vec<SocketAddr>,
    pub(crate) admin_tls: Vec<SocketAddr>,
    pub(crate) acme: Vec<SocketAddr>,
    pid: u32,
}

impl Listeners {
    /// Binds every configured socket address, with default listener settings.
    pub(crate) fn bind(config: &Config, limiter: &Arc<ConnectionLimiter>) -> anyhow::Result<Self> {
        let mut binder = Binder {
            limiter,
            has_ipv6: UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok(),
            errors: Vec::new(),
        };
        let c2s = binder.bind_with_limits("c2s.listen", &config.c2s.listen);
        let c2s_tls = binder.bind_with_limits("c2s.tls_listen", &config.c2s.tls_listen);
        let s2s = binder.bind_with_limits("s2s.listen", &config.s2s.listen);
        let s2s_tls = binder.bind_with_limits("s2s.tls_listen", &config.s2s.tls_listen);
        let components = binder.bind_with_limits("components.listen", &config.components.listen);
        let proxy65 = binder.bind_with_limits("proxy65.listen", &config.proxy65.listen);
        let http = binder.bind_with_limits("http.listen", &config.http.listen);
        let http_tls = binder.bind_with_limits("http.tls_listen", &config.http.tls_listen);
        let admin = binder.bind_without_limits("admin.listen", &config.admin.listen);
        let admin_tls = binder.bind_without_limits("admin.tls_listen", &config.admin.tls_listen);
        let acme = binder.bind_without_limits("acme.listen", &config.acme.listen);
        anyhow::ensure!(binder.errors.is_empty(), "{}", binder.errors.join("\n"));

        let bound_addresses = |listeners: &[Listener]| listeners.iter().map(Listener::local_addr).collect();
        let addresses = Addresses {
            c2s: bound_addresses(&c2s),
            c2s_tls: bound_addresses(&c2s_tls),
            s2s: bound_addresses(&s2s),
            s2s_tls: bound_addresses(&s2s_tls),
            components: bound_addresses(&components),
            proxy65: bound_addresses(&proxy65),
            http: bound_addresses(&http),
            http_tls: bound_addresses(&http_tls),
            admin: local_addresses(&admin)?,
            admin_tls: local_addresses(&admin_tls)?,
            acme: local_addresses(&acme)?,
            pid: std::process::id(),
        };
        Ok(Self {
            c2s,
            c2s_tls,
            s2s,
            s2s_tls,
            components,
            proxy65,
            http,
            http_tls,
            admin,
            admin_tls,
            acme,
            addresses,
        })
    }

    /// Applies the listener properties to the XMPP and web listeners, once they have been read from the database.
    pub(crate) fn configure(&mut self, settings: &ListenerSettings) -> std::io::Result<()> {
        let xmpp = [&mut self.c2s, &mut self.c2s_tls, &mut self.s2s, &mut self.s2s_tls];
        let others = [
            &mut self.components,
            &mut self.proxy65,
            &mut self.http,
            &mut self.http_tls,
        ];
        let mut listeners = xmpp.into_iter().chain(others).flatten();
        listeners.try_for_each(|listener| listener.configure(settings.clone()))
    }
}

/// Collects bind errors instead of failing early, so that one startup attempt reports every port conflict.
struct Binder<'a> {
    limiter: &'a Arc<ConnectionLimiter>,
    has_ipv6: bool,
    errors: Vec<String>,
}

impl Binder<'_> {
    /// Binds listeners that are subject to the connection limits.
    fn bind_with_limits(&mut self, key: &str, addresses: &[SocketAddr]) -> Vec<Listener> {
        let limiter = self.limiter;
        self.bind(key, addresses, |address| {
            Listener::bind(address, ListenerSettings::default(), Arc::clone(limiter))
        })
    }

    fn bind_without_limits(&mut self, key: &str, addresses: &[SocketAddr]) -> Vec<TcpListener> {
        self.bind(key, addresses, bind_unlimited)
    }

    fn bind<T>(
        &mut self,
        key: &str,
        addresses: &[SocketAddr],
        bind: impl Fn(SocketAddr) -> Result<T, BindError>,
    ) -> Vec<T> {
        let mut bound = Vec::new();
        for address in usable_addresses(addresses, self.has_ipv6) {
            match bind(address) {
                Ok(listener) => bound.push(listener),
                Err(error) => self.errors.push(format!("{key}: {error}")),
            }
        }
        bound
    }
}

/// Skips `[::]` on kernels without IPv6, provided that the list also has an IPv4 address. This lets the container image
/// use one "all interfaces" list on every machine.
fn usable_addresses(addresses: &[SocketAddr], has_ipv6: bool) -> impl Iterator<Item = SocketAddr> {
    let keeps_all = has_ipv6 || !addresses.iter().any(SocketAddr::is_ipv4);
    let is_usable = move |address: &SocketAddr| keeps_all || address.ip() != Ipv6Addr::UNSPECIFIED;
    addresses.iter().copied().filter(is_usable)
}

fn local_addresses(listeners: &[TcpListener]) -> std::io::Result<Vec<SocketAddr>> {
    listeners.iter().map(TcpListener::local_addr).collect()
}

impl Addresses {
    pub(crate) fn all(&self) -> Vec<SocketAddr> {
        [
            &self.c2s,
            &self.c2s_tls,
            &self.s2s,
            &self.s2s_tls,
            &self.components,
            &self.proxy65,
            &self.http,
            &self.http_tls,
            &self.admin,
            &self.admin_tls,
            &self.acme,
        ]
        .into_iter()
        .flatten()
        .copied()
        .collect()
    }

    /// Writes the ready file atomically, so that readers never see partial contents.
    pub(crate) fn write(&self, path: &Path) -> anyhow::Result<()> {
        let temporary = path.with_extension(format!("{}.tmp", self.pid));
        let text = serde_json::to_string(self)?;
        std::fs::write(&temporary, text + "\n")
            .and_then(|()| std::fs::rename(&temporary, path))
            .with_context(|| format!("failed to write the ready file {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_wildcard_is_skipped_without_ipv6_support() {
        for (listed, has_ipv6, expected) in [
            ("0.0.0.0:80 [::]:80", true, "0.0.0.0:80 [::]:80"),
            ("0.0.0.0:80 [::]:80", false, "0.0.0.0:80"),
            ("0.0.0.0:80 [::1]:80", false, "0.0.0.0:80 [::1]:80"),
            ("[::]:80", false, "[::]:80"),
        ] {
            let addresses: Vec<SocketAddr> = listed.split(' ').flat_map(str::parse).collect();
            let usable: Vec<String> = usable_addresses(&addresses, has_ipv6)
                .map(|address| address.to_string())
                .collect();
            assert_eq!(usable.join(" "), expected);
        }
    }
}
