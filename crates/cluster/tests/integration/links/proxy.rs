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
    pub(crate) made: Arc<AtomicUsize>,
    whole: Arc<AtomicBool>,
}

impl Proxy {
    /// Starts a proxy that drops each connection after a varying number of bytes in either direction, until
    /// [`Proxy::mend`] is called.
    pub(crate) async fn cutting(to: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (made, whole) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
        let (count, mended) = (Arc::clone(&made), Arc::clone(&whole));
        tokio::spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let nth = count.fetch_add(1, Ordering::Relaxed);
                // Some connections are cut during the handshake, most during the stream.
                let limit = 3_500 + (nth * 7_919) % 30_000;
                tokio::spawn(forward(near, to, limit, Arc::clone(&mended)));
            }
        });
        Self { address, made, whole }
    }

    /// Stops dropping connections.
    pub(crate) fn mend(&self) {
        self.whole.store(true, Ordering::Relaxed);
    }
}

async fn forward(near: TcpStream, to: SocketAddr, limit: usize, whole: Arc<AtomicBool>) {
    let Ok(far) = TcpStream::connect(to).await else { return };
    for socket in [&near, &far] {
        socket.set_nodelay(true).unwrap();
    }
    let (near_reader, near_writer) = split(near);
    let (far_reader, far_writer) = split(far);
    tokio::select! {
        () = one_way(near_reader, far_writer, limit, &whole) => {}
        () = one_way(far_reader, near_writer, limit, &whole) => {}
    }
}

async fn one_way(mut from: ReadHalf<TcpStream>, mut to: WriteHalf<TcpStream>, mut limit: usize, whole: &AtomicBool) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        let passed = if whole.load(Ordering::Relaxed) {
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
