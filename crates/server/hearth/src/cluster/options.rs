//! Startup options for the cluster engine.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};

use cluster::Options;

use crate::config::{Config, DataDir};

/// Creates the options from the configuration and the data directory.
pub(crate) fn options(config: &Config, data_dir: &DataDir) -> anyhow::Result<Options> {
    Ok(Options {
        node_key: match &config.cluster.node_id {
            Some(id) => id.clone(),
            None => data_dir.node_key()?,
        },
        name: config.node_name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        links: config.link_settings(),
        local_address: local_address_to(&config.database.addresses()),
        advertise: config.cluster.advertise.clone(),
        secret: config.cluster.secret.clone(),
    })
}

/// Returns the local IP address that routes to the database, without sending any packets.
///
/// Peers use the same database, so they can probably reach this node at that IP address.
fn local_address_to(addresses: &[String]) -> IpAddr {
    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let resolved = addresses
        .iter()
        .filter_map(|address| address.to_socket_addrs().ok()?.next());
    // With several database hosts, prefer one that is not on this machine.
    let Some(database) = resolved.min_by_key(|address| address.ip().is_loopback()) else {
        return LOOPBACK;
    };
    let wildcard = if database.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let route = UdpSocket::bind(wildcard).and_then(|socket| {
        socket.connect(database)?;
        socket.local_addr()
    });
    route.map_or(LOOPBACK, |address| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_to_local_database_is_loopback() {
        assert!(local_address_to(&["127.0.0.1:1".to_owned()]).is_loopback());
        assert!(local_address_to(&[]).is_loopback());
    }
}
