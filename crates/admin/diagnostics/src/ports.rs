//! Checks that each configured port is either free or already bound by this node.

use std::{
    io::ErrorKind,
    net::{SocketAddr, TcpListener},
};

use i18n::{StaticText, text};

use super::{Finding, Listeners, RunningServer};

const SUBJECT: StaticText = StaticText("port");

pub(super) fn check(listeners: &Listeners, running: Option<&RunningServer>) -> Vec<Finding> {
    let keys = [
        ("c2s.listen", &listeners.c2s),
        ("c2s.tls_listen", &listeners.c2s_tls),
        ("s2s.listen", &listeners.s2s),
        ("s2s.tls_listen", &listeners.s2s_tls),
        ("components.listen", &listeners.components),
        ("proxy65.listen", &listeners.proxy65),
        ("http.listen", &listeners.http),
        ("http.tls_listen", &listeners.http_tls),
        ("admin.listen", &listeners.admin),
        ("admin.tls_listen", &listeners.admin_tls),
        ("acme.listen", &listeners.acme),
    ];
    let configured = keys
        .into_iter()
        .flat_map(|(key, addresses)| addresses.iter().map(move |address| (key, *address)));
    let mut findings: Vec<Finding> = configured
        .map(|(key, address)| check_port(key, address, running))
        .collect();
    findings.extend(
        listeners
            .admin
            .iter()
            .filter(|address| !address.ip().is_loopback())
            .map(exposed_admin_warning),
    );
    findings
}

fn check_port(key: &str, address: SocketAddr, running: Option<&RunningServer>) -> Finding {
    if running.is_some_and(|status| status.listeners.contains(&address)) {
        return Finding::ok(SUBJECT, text!("this node is listening on {address} ({key})"));
    }
    match TcpListener::bind(address) {
        Ok(_) => Finding::ok(SUBJECT, text!("{address} ({key}) is free")),
        Err(error) => {
            let advice = match error.kind() {
                ErrorKind::AddrInUse => text!("stop the process that is using this port, or change {key}"),
                ErrorKind::PermissionDenied => {
                    text!("give the server the CAP_NET_BIND_SERVICE capability, which ports below 1024 require")
                }
                ErrorKind::AddrNotAvailable => text!("change {key} to an IP address that belongs to this machine"),
                _ => text!("change {key}"),
            };
            Finding::error(SUBJECT, text!("cannot listen on {address} ({key}): {error}"), advice)
        }
    }
}

fn exposed_admin_warning(address: &SocketAddr) -> Finding {
    Finding::warning(
        SUBJECT,
        text!("{address} (admin.listen) can be reached from other machines"),
        text!("listen on 127.0.0.1 only, or allow only your monitoring system to connect"),
    )
}
