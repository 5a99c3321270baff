//! A TCP proxy that drops each connection after forwarding a limited number of bytes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::net::{TcpListener, TcpStream};

/// Forwards connections to a fixed socket address.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    /// Number of connections accepted so far.
    pub(crate) accepted: Arc<AtomicUsize>,
    is_healed: Arc<AtomicBool>,
}

impl Proxy {
    /// Starts a proxy that drops each connection after a varying number of bytes in either direction, until
    /// [`Proxy::heal`] is called.
    pub(crate) async fn start(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let accepted = Arc::new(AtomicUsize::new(0));
        let is_healed = Arc::new(AtomicBool::new(false));
        let count = Arc::clone(&accepted);
        let healed = Arc::clone(&is_healed);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let nth = count.fetch_add(1, Ordering::Relaxed);
                // Some connections are cut during the handshake, most during the stream.
                let limit = 3_500 + (nth * 7_919) % 30_000;
                tokio::spawn(forward(client, to, limit, Arc::clone(&healed)));
            }
        });
        Self {
            address,
            accepted,
            is_healed,
        }
    }

    /// Stops dropping connections.
    pub(crate) fn heal(&self) {
        self.is_healed.store(true, Ordering::Relaxed);
    }
}

async fn forward(client: TcpStream, to: SocketAddr, limit: usize, is_healed: Arc<AtomicBool>) {
    let Ok(server) = TcpStream::connect(to).await else {
        return;
    };
    for socket in [&client, &server] {
        socket.set_nodelay(true).unwrap();
    }
    let (client_reader, client_writer) = split(client);
    let (server_reader, server_writer) = split(server);
    tokio::select! {
        () = pipe(client_reader, server_writer, limit, &is_healed) => {}
        () = pipe(server_reader, client_writer, limit, &is_healed) => {}
    }
}

async fn pipe(mut from: ReadHalf<TcpStream>, mut to: WriteHalf<TcpStream>, mut limit: usize, is_healed: &AtomicBool) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let passed = if is_healed.load(Ordering::Relaxed) {
            count
        } else {
            count.min(limit)
        };
        if to.write_all(&buffer[..passed]).await.is_err() || passed < count {
            return;
        }
        limit = limit.saturating_sub(passed);
    }
}
