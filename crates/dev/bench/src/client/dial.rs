//! Opens outgoing connections from a range of source IP addresses.

use super::target::Target;
use mio::net::TcpStream;
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Opens connections, assigning loopback source addresses round-robin.
#[derive(Debug, Default)]
pub(super) struct Connector {
    connection_count: u32,
}

impl Connector {
    /// Starts connecting to `address`. The connection is established when the socket becomes writable.
    pub(super) fn connect(&mut self, target: &Target, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_tcp_nodelay(true)?;
        if let Some(source) = self.next_source_ip(target.sources, address) {
            socket.set_reuse_address(true)?;
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        match socket.connect(&address.into()) {
            Err(error) if error.raw_os_error() != Some(nix::libc::EINPROGRESS) => Err(error),
            _ => Ok(TcpStream::from_std(socket.into())),
        }
    }

    /// Returns the next of `sources` loopback addresses to bind, or `None` to let the OS choose. Using several avoids
    /// running out of ephemeral ports.
    fn next_source_ip(&mut self, sources: u16, address: SocketAddr) -> Option<IpAddr> {
        if sources == 0 || !address.ip().is_loopback() || address.is_ipv6() {
            return None;
        }
        let number = self.connection_count % u32::from(sources);
        self.connection_count = self.connection_count.wrapping_add(1);
        // Start at 127.0.1.1 and use 250 addresses per /24.
        let first = u32::from(Ipv4Addr::new(127, 0, 1, 1));
        let address = first + (number / 250) * 256 + number % 250;
        Some(Ipv4Addr::from(address).into())
    }
}
