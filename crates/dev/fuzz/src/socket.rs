//! Non-blocking loopback connections to the server. Callers must let the server settle between sending and receiving.

use std::{
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream},
    time::Duration,
};

use socket2::SockRef;
use transport::{ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings};

use crate::runtime::Backoff;

/// The fuzz target's end of a connection to the server.
pub(crate) struct Socket {
    stream: TcpStream,
    /// Bytes received from the server and not yet consumed.
    pub(crate) received: Vec<u8>,
    /// Whether the server has closed the connection.
    pub(crate) is_closed: bool,
}

/// Binds a server-side listener to an ephemeral port.
pub(crate) fn listener(settings: ListenerSettings) -> Listener {
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), settings, limiter).expect("failed to bind a listener")
}

impl Socket {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        Self::new(TcpStream::connect(address).expect("failed to connect to the server"))
    }

    pub(crate) fn new(stream: TcpStream) -> Self {
        stream.set_nonblocking(true).expect("failed to set non-blocking mode");
        // Both calls fail if the connection is already closed. Zero linger keeps closed connections from exhausting the
        // ephemeral ports.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
        Self {
            stream,
            received: Vec::new(),
            is_closed: false,
        }
    }

    /// Sends as much of `bytes` as the socket accepts and drops the rest.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Shuts down the write half.
    pub(crate) fn finish(&self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Appends all available input to `received`.
    pub(crate) fn receive(&mut self) {
        let read = self.stream.read_to_end(&mut self.received);
        self.is_closed |= !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    }

    /// Shuts down the write half and reads until EOF. Panics if the server never closes its side.
    pub(crate) async fn close(&mut self) {
        self.finish();
        let mut backoff = Backoff::default();
        self.receive();
        while !self.is_closed {
            backoff.wait("server did not close the connection after EOF").await;
            self.receive();
        }
    }
}
