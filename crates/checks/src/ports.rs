//! Checks whether the configured ports are free, or already in use by this server.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
};

use text::{StaticText, text};

use super::{Finding, RunningServer};
use config::Config;

const SUBJECT: StaticText = StaticText("port");

pub(super) fn check(config: &Config, running: Option<&RunningServer>) -> Vec<Finding> {
    let keys = [
        ("c2s.listen", &config.c2s.listen),
        ("c2s.tls_listen", &config.c2s.tls_listen),
        ("s2s.listen", &config.s2s.listen),
        ("s2s.tls_listen", &config.s2s.tls_listen),
        ("components.listen", &config.components.listen),
        ("proxy65.listen", &config.proxy65.listen),
        ("http.listen", &config.http.listen),
        ("http.tls_listen", &config.http.tls_listen),
        ("admin.listen", &config.admin.listen),
        ("admin.tls_listen", &config.admin.tls_listen),
        ("acme.listen", &config.acme.listen),
    ];
    let configured = keys
        .into_iter()
        .flat_map(|(key, addresses)| addresses.iter().map(move |address| (key, *address)));
    let mut findings: Vec<Finding> = configured.map(|(key, address)| port(key, address, running)).collect();
    findings.extend(
        config
            .admin
            .listen
            .iter()
            .filter(|address| !address.ip().is_loopback())
            .map(exposed),
    );
    findings
}

fn port(key: &str, address: SocketAddr, running: Option<&RunningServer>) -> Finding {
    if running.is_some_and(|status| status.listeners.contains(&address)) {
        return Finding::ok(SUBJECT, text!("this server is listening on {address} ({key})"));
    }
    match TcpListener::bind(address) {
        Ok(_) => Finding::ok(SUBJECT, text!("{address} ({key}) is free")),
        Err(error) => {
            let advice = match error.kind() {
                ErrorKind::AddrInUse => text!("stop the program that is using this port, or change {key}"),
                ErrorKind::PermissionDenied => {
                    text!("give the server the CAP_NET_BIND_SERVICE capability, which ports below 1024 require")
                }
                ErrorKind::AddrNotAvailable => text!("change {key} to an address that belongs to this machine"),
                _ => text!("change {key}"),
            };
            Finding::error(SUBJECT, text!("cannot listen on {address} ({key}): {error}"), advice)
        }
    }
}

fn exposed(address: &SocketAddr) -> Finding {
    Finding::warning(
        SUBJECT,
        text!("{address} (admin.listen) can be reached from other machines"),
        text!("listen on 127.0.0.1 only, or allow only your monitoring system to connect"),
    )
}
