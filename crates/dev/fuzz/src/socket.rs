//! Connections to the server on the loopback interface. They never wait: let the server settle in between.

use std::{
    io::{ErrorKind, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream},
    time::Duration,
};

use socket2::SockRef;
use transport::{ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings};

use crate::runtime::Patience;

/// The other end of a connection of the server.
pub(crate) struct Socket {
    stream: TcpStream,
    /// Bytes from the server that the target has not removed yet.
    pub(crate) received: Vec<u8>,
    /// Whether the server has closed the connection.
    pub(crate) is_closed: bool,
}

/// A listener of the server on a free port.
pub(crate) fn listener(settings: ListenerSettings) -> Listener {
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), settings, limiter).expect("there is a free port")
}

impl Socket {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        Self::new(TcpStream::connect(address).expect("the server listens"))
    }

    pub(crate) fn new(stream: TcpStream) -> Self {
        stream.set_nonblocking(true).expect("a socket has this option");
        // These fail if the connection has ended already. Without the second, closed ones would use up all ports.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
        Self {
            stream,
            received: Vec::new(),
            is_closed: false,
        }
    }

    /// Sends bytes, as far as the server takes them.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Tells the server that nothing more comes.
    pub(crate) fn finish(&self) {
        let _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Adds the bytes that have arrived to `received`.
    pub(crate) fn receive(&mut self) {
        let read = self.stream.read_to_end(&mut self.received);
        self.is_closed |= !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    }

    /// Ends the connection, and reads the rest. The server must close it, too.
    pub(crate) async fn close(&mut self) {
        self.finish();
        let mut patience = Patience::default();
        self.receive();
        while !self.is_closed {
            patience.wait("the server keeps a connection that has ended").await;
            self.receive();
        }
    }
}
