//! A single-machine virtual network built from Unix socket pairs, so that no TCP ports are opened.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::UnixStream,
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};
use transport::{IoFuture, Socket, VirtualListener, VirtualNetwork, VirtualSocket};

/// A network that routes connections by port number and ignores IP addresses.
#[derive(Default)]
pub struct LocalNetwork {
    ports: Mutex<HashMap<u16, UnboundedSender<Socket>>>,
}

impl VirtualNetwork for LocalNetwork {
    fn listen(&self, mut address: SocketAddr) -> io::Result<Arc<dyn VirtualListener>> {
        let mut ports = self.ports.lock();
        ports.retain(|_, backlog| !backlog.is_closed());
        let mut candidates = match address.port() {
            0 => 1..=u16::MAX,
            port => port..=port,
        };
        let free = candidates.find(|port| !ports.contains_key(port));
        address.set_port(free.ok_or(io::ErrorKind::AddrInUse)?);

        let (sender, receiver) = unbounded_channel();
        ports.insert(address.port(), sender);
        let backlog = Mutex::new(receiver);
        Ok(Arc::new(LocalListener { address, backlog }))
    }

    fn connect(&self, address: SocketAddr) -> IoFuture<'_, Socket> {
        Box::pin(std::future::ready(self.connect_now(address)))
    }
}

impl LocalNetwork {
    fn connect_now(&self, address: SocketAddr) -> io::Result<Socket> {
        let ports = self.ports.lock();
        let backlog = ports.get(&address.port()).ok_or(io::ErrorKind::ConnectionRefused)?;
        let (client, server) = UnixStream::pair()?;
        backlog
            .send(socket(server, address))
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(socket(client, client_address()))
    }
}

fn socket(stream: UnixStream, address: SocketAddr) -> Socket {
    Socket::Virtual(Box::new(LocalSocket { stream, address }))
}

fn client_address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, u16::MAX))
}

#[derive(Debug)]
struct LocalListener {
    address: SocketAddr,
    backlog: Mutex<UnboundedReceiver<Socket>>,
}

impl LocalListener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Socket, SocketAddr)>> {
        match self.backlog.lock().poll_recv(cx) {
            Poll::Ready(Some(socket)) => Poll::Ready(Ok((socket, client_address()))),
            // No connections can arrive once the network is dropped. Stay pending, because an error would make accept
            // loops spin.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

impl VirtualListener for LocalListener {
    fn accept(&self) -> IoFuture<'_, (Socket, SocketAddr)> {
        Box::pin(std::future::poll_fn(move |cx| self.poll_accept(cx)))
    }

    fn local_addr(&self) -> SocketAddr {
        self.address
    }
}

#[derive(Debug)]
struct LocalSocket {
    stream: UnixStream,
    address: SocketAddr,
}

impl VirtualSocket for LocalSocket {
    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.try_write(bytes)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

impl AsyncRead for LocalSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for LocalSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
