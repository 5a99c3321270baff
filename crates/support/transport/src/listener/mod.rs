//! Listeners: bound sockets and their accept loops.

mod accept;
mod proxy;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use socket2::{Domain, Protocol, SockRef, Type};
use tokio_util::sync::CancellationToken;

use crate::connection_limiter::{ConnectionLimiter, ConnectionPermit, Refusal};
use crate::settings::ListenerSettings;
use crate::socket::{ListenSocket, Socket};
use crate::virtual_network::installed_network;

/// An accepted connection within the limits.
#[derive(Debug)]
pub struct Accepted {
    /// The socket, with `TCP_NODELAY` set. Nothing has been read from it except a load balancer's header.
    pub socket: Socket,
    /// Address of the client; behind a listed load balancer, the one from the PROXY header.
    pub peer: SocketAddr,
    /// Local address of the connection.
    pub local: SocketAddr,
    /// Permit of the connection; keep it as long as the socket.
    pub permit: ConnectionPermit,
}

/// Reason why an address cannot be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process uses the address.
    #[error("cannot listen on {0}: another process does (`ss -ltnp` names it)")]
    InUse(SocketAddr),
    /// The port is privileged.
    #[error("cannot listen on {0}: ports below 1024 need the capability CAP_NET_BIND_SERVICE")]
    Privileged(SocketAddr),
    /// No interface has this address.
    #[error("cannot listen on {0}: no interface of this machine has that address")]
    NotAvailable(SocketAddr),
    /// Any other error of the operating system.
    #[error("cannot listen on {0}: {1}")]
    Other(SocketAddr, #[source] io::Error),
}

impl BindError {
    fn new(address: SocketAddr, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => Self::InUse(address),
            io::ErrorKind::PermissionDenied => Self::Privileged(address),
            io::ErrorKind::AddrNotAvailable => Self::NotAvailable(address),
            _ => Self::Other(address, error),
        }
    }
}

/// A bound socket that is not being served yet.
#[derive(Debug)]
pub struct Listener {
    socket: ListenSocket,
    local: SocketAddr,
    settings: Arc<ListenerSettings>,
    limiter: Arc<ConnectionLimiter>,
    explain: Option<Explain>,
}

/// Says in the protocol of a listener why a connection is refused.
type Explain = fn(Refusal) -> String;

impl Listener {
    /// Binds the socket and starts to listen; connections wait in the backlog. Needs a tokio runtime.
    ///
    /// An IPv6 address accepts IPv6 only, so that `0.0.0.0` and `[::]` can be listed side by side.
    ///
    /// # Errors
    /// The address is in use, privileged or not one of this machine: see [`BindError`].
    pub fn bind(
        address: SocketAddr,
        settings: ListenerSettings,
        limiter: Arc<ConnectionLimiter>,
    ) -> Result<Self, BindError> {
        let socket = match installed_network() {
            Some(network) => network.listen(address).map(ListenSocket::Virtual),
            None => listening(address, settings.backlog).map(ListenSocket::Tcp),
        };
        let socket = socket.map_err(|error| BindError::new(address, error))?;
        let local = socket.local_addr().map_err(|error| BindError::new(address, error))?;
        Ok(Self {
            socket,
            local,
            settings: Arc::new(settings),
            limiter,
            explain: None,
        })
    }

    /// Changes the settings. Call it before [`Listener::serve`], if they were not known yet when the address was bound.
    ///
    /// # Errors
    /// The operating system refuses the size of the backlog. The settings stay as they were.
    pub fn configure(&mut self, settings: ListenerSettings) -> io::Result<()> {
        // Linux allows this on a listening socket: it changes the size of the backlog.
        if let ListenSocket::Tcp(socket) = &self.socket {
            SockRef::from(socket).listen(i32::from(settings.backlog))?;
        }
        self.settings = Arc::new(settings);
        Ok(())
    }

    /// Sends the text of `explain` on each connection that a limit refuses. For protocols that begin without TLS: a
    /// handshake would cost more than a refusal may.
    #[must_use]
    pub fn explaining_refusals(mut self, explain: fn(Refusal) -> String) -> Self {
        self.explain = Some(explain);
        self
    }

    /// Bound address; if port 0 was requested, with the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Accepts connections until `stop` and passes each to `handler`.
    ///
    /// `handler` runs in the accept loop (behind a load balancer: in the connection's own task), so it must return
    /// quickly.
    pub async fn serve(self, stop: CancellationToken, handler: impl Fn(Accepted) + Send + Sync + 'static) {
        accept::serve(self, stop, Arc::new(handler)).await;
    }
}

/// Binds a socket whose connections count for no limits. As with [`Listener::bind`], an IPv6 address accepts IPv6 only.
///
/// # Errors
/// If the address cannot be bound.
pub fn bind_unlimited(address: SocketAddr) -> Result<tokio::net::TcpListener, BindError> {
    listening(address, ListenerSettings::default().backlog).map_err(|error| BindError::new(address, error))
}

fn listening(address: SocketAddr, backlog: u16) -> io::Result<tokio::net::TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(i32::from(backlog))?;
    tokio::net::TcpListener::from_std(socket.into())
}
