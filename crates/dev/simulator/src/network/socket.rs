//! Presents `turmoil-net`'s sockets as a `VirtualNetwork`, and closes them when their process dies.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::{IoFuture, Socket, VirtualListener, VirtualNetwork, VirtualSocket};
use turmoil_net::shim::tokio::net::{TcpListener, TcpStream};

use super::ip_address;
use crate::environment::Environment;

/// The sockets of all machines. Each method acts on the machine that is running, unless it takes an address.
pub(crate) struct Sockets {
    environment: Environment,
    descriptors: Mutex<BTreeMap<IpAddr, Arc<Descriptors>>>,
    ports: Mutex<BTreeMap<SocketAddr, Port>>,
    /// The number of refused connection attempts, by source and destination.
    refusals: Mutex<BTreeMap<(IpAddr, SocketAddr), u64>>,
}

/// COMPAT(turmoil-net, 0.1.0): without `SO_REUSEADDR`, old connections would keep a restarted server from binding its
/// port. The port therefore stays bound, and the network refuses connections while nobody owns it.
struct Port {
    bound: Arc<TcpListener>,
    owner: Weak<Listener>,
}

/// One machine's connections.
#[derive(Debug, Default)]
struct Descriptors(Mutex<Vec<Weak<Mutex<Option<TcpStream>>>>>);

impl Sockets {
    pub(super) fn new(environment: &Environment) -> Self {
        Self {
            environment: environment.clone(),
            descriptors: Mutex::default(),
            ports: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    /// Closes every socket, as the kernel does when a process exits. Destructors cannot send anything afterwards.
    pub(crate) fn close_all(&self) {
        for stream in self
            .descriptors()
            .0
            .lock()
            .drain(..)
            .filter_map(|stream| stream.upgrade())
        {
            stream.lock().take();
        }
        for (address, port) in self.ports.lock().iter_mut() {
            if address.ip() == self.local_ip() {
                port.owner = Weak::new();
                close_backlog(&port.bound);
            }
        }
    }

    /// Decides whether a connection attempt is refused, and if so, records that.
    pub(super) fn refuses(&self, from: IpAddr, to: SocketAddr) -> bool {
        let is_closed = self
            .ports
            .lock()
            .get(&to)
            .is_none_or(|port| port.owner.strong_count() == 0);
        if is_closed {
            *self.refusals.lock().entry((from, to)).or_default() += 1;
        }
        is_closed
    }

    fn descriptors(&self) -> Arc<Descriptors> {
        Arc::clone(self.descriptors.lock().entry(self.local_ip()).or_default())
    }

    fn local_ip(&self) -> IpAddr {
        ip_address(self.environment.lock().machine)
    }
}

impl VirtualNetwork for Sockets {
    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn VirtualListener>> {
        let mut ports = self.ports.lock();
        let port = match ports.entry(SocketAddr::new(self.local_ip(), address.port())) {
            Entry::Occupied(port) if port.get().owner.strong_count() > 0 => return Err(io::ErrorKind::AddrInUse.into()),
            Entry::Occupied(port) => port.into_mut(),
            Entry::Vacant(port) => port.insert(Port {
                bound: Arc::new(
                    TcpListener::bind(address)
                        .now_or_never()
                        .expect("binding never waits")?,
                ),
                owner: Weak::new(),
            }),
        };
        let listener = Arc::new(Listener {
            address,
            bound: Arc::clone(&port.bound),
            descriptors: self.descriptors(),
        });
        port.owner = Arc::downgrade(&listener);
        Ok(listener)
    }

    fn connect(&self, address: SocketAddr) -> IoFuture<'_, Socket> {
        Box::pin(async move {
            let refusals = || self.refusals.lock().get(&(self.local_ip(), address)).copied();
            let earlier_refusals = refusals();
            match TcpStream::connect(address).await {
                Ok(stream) => Ok(self.descriptors().register(stream)),
                // COMPAT(turmoil-net, 0.1.0): a connection that was accepted and closed while this process was paused
                // is reported as refused, which the cluster would take as proof of death.
                Err(_) if refusals() == earlier_refusals => Err(io::ErrorKind::ConnectionReset.into()),
                Err(error) => Err(error),
            }
        })
    }
}

impl Descriptors {
    fn register(&self, stream: TcpStream) -> Socket {
        let stream = Arc::new(Mutex::new(Some(stream)));
        self.0.lock().push(Arc::downgrade(&stream));
        Socket::Virtual(Box::new(Stream(stream)))
    }
}

#[derive(Debug)]
struct Listener {
    address: SocketAddr,
    bound: Arc<TcpListener>,
    descriptors: Arc<Descriptors>,
}

impl VirtualListener for Listener {
    fn accept(&self) -> IoFuture<'_, (Socket, SocketAddr)> {
        Box::pin(async {
            let (stream, peer) = self.bound.accept().await?;
            Ok((self.descriptors.register(stream), peer))
        })
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        close_backlog(&self.bound);
    }
}

fn close_backlog(listener: &TcpListener) {
    while let Some(Ok(_)) = listener.accept().now_or_never() {}
}

/// A connection, or `None` once its process has died.
#[derive(Debug)]
struct Stream(Arc<Mutex<Option<TcpStream>>>);

impl Stream {
    fn with<T>(&self, operation: impl FnOnce(Pin<&mut TcpStream>) -> T) -> io::Result<T> {
        let mut stream = self.0.lock();
        Ok(operation(Pin::new(stream.as_mut().ok_or(io::ErrorKind::NotConnected)?)))
    }
}

impl VirtualSocket for Stream {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.with(|stream| stream.try_write(bytes))?
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.with(|stream| stream.local_addr())?
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_read(context, buffer))?
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(context, bytes))?
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_flush(context))?
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_shutdown(context))?
    }
}
