//! The interface through which tests and simulations replace TCP.

use std::cell::RefCell;
use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::socket::Socket;

/// The future returned by virtual network operations.
pub type IoFuture<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// A replacement for the operating system's TCP stack.
pub trait VirtualNetwork: Send + Sync {
    /// Listens until the listener is dropped. Port 0 selects a free port.
    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn VirtualListener>>;

    /// Connects to a listener. The cluster treats `ConnectionRefused` as proof that a node is dead, so a network
    /// partition must cause a timeout or a different error.
    fn connect(&self, address: SocketAddr) -> IoFuture<'_, Socket>;
}

/// A listening socket on a [`VirtualNetwork`].
pub trait VirtualListener: Debug + Send + Sync {
    /// Returns the next connection and its remote socket address. Must be cancel safe.
    fn accept(&self) -> IoFuture<'_, (Socket, SocketAddr)>;

    /// Returns the bound socket address.
    fn local_addr(&self) -> SocketAddr;
}

/// A connection on a [`VirtualNetwork`]. As with TCP, writes must be delivered without an explicit flush.
pub trait VirtualSocket: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    /// Writes without blocking, or fails with `WouldBlock`.
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize>;

    /// Returns the local socket address.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

thread_local! {
    static SUBSTITUTE: RefCell<Option<Arc<dyn VirtualNetwork>>> = const { RefCell::new(None) };
}

/// Replaces TCP for new sockets on this thread; `None` restores it. Tests call this through `assembly::Platform`.
pub fn substitute_network(network: Option<Arc<dyn VirtualNetwork>>) {
    SUBSTITUTE.set(network);
}

/// Returns this thread's virtual network, which is always `None` in production.
pub fn installed_network() -> Option<Arc<dyn VirtualNetwork>> {
    SUBSTITUTE.with_borrow(Clone::clone)
}
