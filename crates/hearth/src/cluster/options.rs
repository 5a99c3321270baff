//! Start options of the cluster.

use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs, UdpSocket};

use cluster::Options;

use config::{Config, DataDir};

/// Creates the options from the configuration and the data directory.
pub(crate) fn options(config: &Config, data_dir: &DataDir) -> anyhow::Result<Options> {
    Ok(Options {
        server_key: match &config.cluster.server_id {
            Some(id) => id.clone(),
            None => data_dir.server_key()?,
        },
        name: config.node_name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        links: config.link_settings(),
        local_address: local_address_to(&config.database.url),
        advertise: config.cluster.advertise.clone(),
        secret: config.cluster.secret.clone(),
    })
}

/// Local address of the route to the database. Other nodes can probably reach this one there, because they use the same
/// database. Nothing is sent.
fn local_address_to(url: &str) -> IpAddr {
    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    let Some(host_and_port) = host_and_port(url) else {
        return LOOPBACK;
    };
    let Some(database) = host_and_port
        .to_socket_addrs()
        .ok()
        .and_then(|mut addresses| addresses.next())
    else {
        return LOOPBACK;
    };
    let here = if database.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let route = UdpSocket::bind(here).and_then(|socket| {
        socket.connect(database)?;
        socket.local_addr()
    });
    route.map_or(LOOPBACK, |address| address.ip())
}

/// `host:port` of a database URL; `None` without a host, as for a Unix socket.
fn host_and_port(url: &str) -> Option<String> {
    const PORTS: [(&str, u16); 4] = [
        ("postgres", 5432),
        ("postgresql", 5432),
        ("mysql", 3306),
        ("mariadb", 3306),
    ];
    let (scheme, rest) = url.split_once("://")?;
    let (_, port) = PORTS.iter().find(|(known, _)| *known == scheme)?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host_and_port = authority
        .rsplit_once('@')
        .map_or(authority, |(_, host_and_port)| host_and_port);
    let has_port = host_and_port
        .rsplit_once(':')
        .is_some_and(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    match (host_and_port.is_empty() || host_and_port.contains('%'), has_port) {
        (true, _) => None,
        (false, true) => Some(host_and_port.to_owned()),
        (false, false) => Some(format!("{host_and_port}:{port}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_read_from_the_database_url() {
        let check = |url, expected: Option<&str>| assert_eq!(host_and_port(url).as_deref(), expected, "{url}");
        check(
            "postgres://hearth:a%40b@db.example:6432/hearth",
            Some("db.example:6432"),
        );
        check("mysql://root@db/hearth", Some("db:3306"));
        check("postgres://[fd00::7]/hearth", Some("[fd00::7]:5432"));
        check("postgres:///hearth?host=/run/postgresql", None);
        check("postgres://%2Frun%2Fpostgresql/hearth", None);
        check("sqlite:data/hearth.db", None);
    }

    #[test]
    fn the_route_to_a_local_database_is_loopback() {
        assert!(local_address_to("postgres://127.0.0.1:1/hearth").is_loopback());
        assert!(local_address_to("postgres:///hearth").is_loopback());
    }
}
