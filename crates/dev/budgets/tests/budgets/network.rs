//! An in-memory network. Unlike with real sockets, a write wakes the reader at once, so an idle runtime has no data in
//! flight.

use std::{
    collections::BTreeMap,
    future::{poll_fn, ready},
    io,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};
use transport::{IoFuture, Socket, VirtualListener, VirtualNetwork, VirtualSocket};

const BUFFER_BYTES: usize = 16 << 20;
/// The source address of all connections.
const SOURCE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), u16::MAX);

/// Routes connections by port number.
#[derive(Default)]
pub(crate) struct Network {
    backlogs: Mutex<BTreeMap<u16, UnboundedSender<Stream>>>,
}

impl Network {
    pub(crate) fn open(&self, address: SocketAddr) -> io::Result<Stream> {
        let (near, far) = duplex(BUFFER_BYTES);
        let backlogs = self.backlogs.lock();
        let backlog = backlogs.get(&address.port()).ok_or(io::ErrorKind::ConnectionRefused)?;
        backlog
            .send(Stream::new(far, address))
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(Stream::new(near, SOURCE))
    }
}

impl VirtualNetwork for Network {
    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn VirtualListener>> {
        let (sender, receiver) = unbounded_channel();
        self.backlogs.lock().insert(address.port(), sender);
        let backlog = Mutex::new(receiver);
        Ok(Arc::new(Listener { address, backlog }))
    }

    fn connect(&self, address: SocketAddr) -> IoFuture<'_, Socket> {
        Box::pin(ready(self.open(address).map(Socket::from)))
    }
}

#[derive(Debug)]
struct Listener {
    address: SocketAddr,
    backlog: Mutex<UnboundedReceiver<Stream>>,
}

impl VirtualListener for Listener {
    fn accept(&self) -> IoFuture<'_, (Socket, SocketAddr)> {
        Box::pin(poll_fn(|context| match self.backlog.lock().poll_recv(context) {
            Poll::Ready(Some(stream)) => Poll::Ready(Ok((stream.into(), SOURCE))),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }))
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

/// One end of a connection.
#[derive(Debug)]
pub(crate) struct Stream {
    pipe: Mutex<DuplexStream>,
    address: SocketAddr,
}

impl Stream {
    fn new(pipe: DuplexStream, address: SocketAddr) -> Self {
        let pipe = Mutex::new(pipe);
        Self { pipe, address }
    }
}

impl From<Stream> for Socket {
    fn from(stream: Stream) -> Self {
        Self::Virtual(Box::new(stream))
    }
}

impl VirtualSocket for Stream {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match Pin::new(&mut *self.pipe.lock()).poll_write(&mut Context::from_waker(Waker::noop()), bytes) {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().pipe.get_mut()).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(self.get_mut().pipe.get_mut()).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().pipe.get_mut()).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.get_mut().pipe.get_mut()).poll_shutdown(context)
    }
}
