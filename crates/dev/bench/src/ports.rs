//! Loopback port allocation for servers that run as child processes.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

/// Reserves an unused loopback port for the lifetime of this process.
pub(crate) fn free_address() -> anyhow::Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, testenv::ports::reserve()?).into())
}

/// Returns whether a TCP connection to `address` succeeds.
pub(crate) fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
}
