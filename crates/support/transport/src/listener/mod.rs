//! Listeners: bound sockets and their accept loops.

mod accept;
mod proxy;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};

use socket2::{Domain, Protocol, SockRef, Type};
use tokio_util::sync::CancellationToken;

use crate::connection_limiter::{ConnectionLimiter, ConnectionPermit, ConnectionRejection};
use crate::settings::ListenerSettings;
use crate::socket::{ListenSocket, Socket};
use crate::virtual_network::installed_network;

/// An incoming connection that has passed admission control.
#[derive(Debug)]
pub struct AcceptedConnection {
    /// The socket, with `TCP_NODELAY` set. Nothing has been read from it except the PROXY header, if any.
    pub socket: Socket,
    /// The client's socket address, taken from the PROXY header when behind a trusted load balancer.
    pub peer: SocketAddr,
    /// The local socket address.
    pub local: SocketAddr,
    /// Must be held for as long as the socket is open.
    pub permit: ConnectionPermit,
}

/// An error binding a listener.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process is using the socket address.
    #[error("cannot listen on {0}: address already in use (run `ss -ltnp` to find the process)")]
    InUse(SocketAddr),
    /// The port is privileged.
    #[error("cannot listen on {0}: ports below 1024 require the CAP_NET_BIND_SERVICE capability")]
    Privileged(SocketAddr),
    /// The IP address is not assigned to a local interface.
    #[error("cannot listen on {0}: the IP address is not assigned to any local interface")]
    NotAvailable(SocketAddr),
    /// Any other OS error.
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
    format_rejection: Option<RejectionFormatter>,
    observer: RejectionObserver,
}

/// Is told about every rejected connection.
#[derive(Clone)]
struct RejectionObserver(Arc<dyn Fn(IpAddr, ConnectionRejection) + Send + Sync>);

impl fmt::Debug for RejectionObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RejectionObserver")
    }
}

/// Renders a rejection as an error message in the listener's protocol.
type RejectionFormatter = fn(ConnectionRejection) -> String;

impl Listener {
    /// Binds the socket and starts listening. Connections wait in the backlog until `serve` is called. Requires a Tokio
    /// runtime.
    ///
    /// IPv6 sockets are IPv6-only, so that `0.0.0.0` and `[::]` can both be bound.
    ///
    /// # Errors
    /// Returns a [`BindError`] if `address` is in use, privileged or not local.
    pub fn bind(
        address: SocketAddr,
        settings: ListenerSettings,
        limiter: Arc<ConnectionLimiter>,
    ) -> Result<Self, BindError> {
        let socket = match installed_network() {
            Some(network) => network.listen(address).map(ListenSocket::Virtual),
            None => listen_tcp(address, settings.backlog).map(ListenSocket::Tcp),
        };
        let socket = socket.map_err(|error| BindError::new(address, error))?;
        let local = socket.local_addr().map_err(|error| BindError::new(address, error))?;
        Ok(Self {
            socket,
            local,
            settings: Arc::new(settings),
            limiter,
            format_rejection: None,
            observer: RejectionObserver(Arc::new(|_, _| {})),
        })
    }

    /// Applies settings that were not yet known at bind time. Call this before [`Listener::serve`].
    ///
    /// # Errors
    /// Fails if the OS rejects the backlog size, leaving the settings unchanged.
    pub fn configure(&mut self, settings: ListenerSettings) -> io::Result<()> {
        // On Linux, calling `listen` again resizes the backlog.
        if let ListenSocket::Tcp(socket) = &self.socket {
            SockRef::from(socket).listen(i32::from(settings.backlog))?;
        }
        self.settings = Arc::new(settings);
        Ok(())
    }

    /// Sends the output of `format_rejection` to each client that a limit rejects.
    ///
    /// Only use this for protocols that start in plaintext, since a TLS handshake would make rejections too expensive.
    #[must_use]
    pub fn with_rejection_message(mut self, format_rejection: fn(ConnectionRejection) -> String) -> Self {
        self.format_rejection = Some(format_rejection);
        self
    }

    /// Calls `observer` for each rejected connection. It must return quickly because it runs in the accept loop.
    #[must_use]
    pub fn with_rejection_observer(
        mut self,
        observer: impl Fn(IpAddr, ConnectionRejection) + Send + Sync + 'static,
    ) -> Self {
        self.observer = RejectionObserver(Arc::new(observer));
        self
    }

    /// Returns the bound socket address, including the assigned port if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Passes each accepted connection to `handler` until `stop` is canceled.
    ///
    /// `handler` must return quickly because it runs in the accept loop. Only connections from a load balancer get a
    /// task of their own.
    pub async fn serve(self, stop: CancellationToken, handler: impl Fn(AcceptedConnection) + Send + Sync + 'static) {
        accept::serve(self, stop, Arc::new(handler)).await;
    }
}

/// Binds a socket that is exempt from connection limits. As with [`Listener::bind`], IPv6 sockets are IPv6-only.
///
/// # Errors
/// Fails if `address` cannot be bound.
pub fn bind_unlimited(address: SocketAddr) -> Result<tokio::net::TcpListener, BindError> {
    listen_tcp(address, ListenerSettings::default().backlog).map_err(|error| BindError::new(address, error))
}

fn listen_tcp(address: SocketAddr, backlog: u16) -> io::Result<tokio::net::TcpListener> {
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
