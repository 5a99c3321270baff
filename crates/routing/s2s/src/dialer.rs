//! Connects to a remote server using staggered, concurrent attempts (Happy Eyeballs, RFC 8305 §5).

use std::{collections::VecDeque, io, time::Duration};

use futures_util::{
    StreamExt,
    future::{BoxFuture, FutureExt},
    stream::FuturesUnordered,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::time::{Instant, sleep_until};
use transport::Socket;

use crate::dns::Address;

/// Delay between connection attempts. It applies even after "connection refused", so that timing does not reveal which
/// ports are closed.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Time after which the kernel drops a connection whose data remains unacknowledged.
#[cfg(target_os = "linux")]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(120);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Yields connections to a list of candidate addresses, trying each one once.
pub(crate) struct Dialer {
    remaining: VecDeque<Address>,
    attempts: FuturesUnordered<BoxFuture<'static, (Address, io::Result<Socket>)>>,
    /// Earliest time for the next attempt.
    next_at: Instant,
    error: Option<String>,
}

impl Dialer {
    /// Creates a dialer for `addresses`, which must be in order of preference.
    pub(crate) fn new(addresses: Vec<Address>) -> Self {
        Self {
            remaining: addresses.into(),
            attempts: FuturesUnordered::new(),
            next_at: Instant::now(),
            error: None,
        }
    }

    /// Returns the next established connection, or `None` once all candidates are exhausted.
    pub(crate) async fn next(&mut self) -> Option<(Address, Socket)> {
        loop {
            tokio::select! {
                biased;
                Some((address, result)) = self.attempts.next() => match result {
                    Ok(socket) => return Some((address, socket)),
                    Err(error) => self.error = Some(format!("{}: {error}", address.socket)),
                },
                () = sleep_until(self.next_at), if !self.remaining.is_empty() => self.start_attempt(),
                else => return None,
            }
        }
    }

    /// Returns the error from the most recent failed attempt.
    pub(crate) fn last_error(&self) -> &str {
        self.error.as_deref().unwrap_or("no IP address responded")
    }

    fn start_attempt(&mut self) {
        let Some(address) = self.remaining.pop_front() else {
            return;
        };
        self.next_at = Instant::now() + ATTEMPT_DELAY;
        self.attempts
            .push(connect(address).map(move |socket| (address, socket)).boxed());
    }
}

/// Connects to a single address and configures the socket.
pub(crate) async fn connect(address: Address) -> io::Result<Socket> {
    let socket = Socket::connect(address.socket).await?;
    socket.set_nodelay(true)?;
    // Cap the kernel send buffer, since one user can trigger connections to many servers that never read.
    transport::limit_unsent_bytes(&socket);
    detect_dead_peer(&socket)?;
    Ok(socket)
}

/// Enables TCP keepalive and, on Linux, a timeout for unacknowledged data. A read timeout could not detect dead
/// connections, because a healthy s2s stream can be idle for hours.
pub(crate) fn detect_dead_peer(socket: &Socket) -> io::Result<()> {
    let Some(socket) = socket.as_tcp() else { return Ok(()) };
    let options = SockRef::from(socket);
    #[cfg(target_os = "linux")]
    options.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER);
    options.set_tcp_keepalive(&keepalive.with_interval(KEEPALIVE_INTERVAL))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::{net::SocketAddr, sync::Arc};

    use testkit::virtual_network::LocalNetwork;
    use tokio::net::TcpListener;
    use transport::VirtualNetwork;

    use super::*;

    async fn listener() -> (TcpListener, Address) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = address(listener.local_addr().unwrap());
        (listener, address)
    }

    fn address(socket: SocketAddr) -> Address {
        Address {
            socket,
            is_direct_tls: false,
        }
    }

    #[tokio::test]
    async fn tries_each_address_once_and_skips_dead_ones() {
        let (closed, dead) = listener().await;
        let (_first_listener, first) = listener().await;
        let (_second_listener, second) = listener().await;
        // Close this listener last, so that the others cannot reuse its port.
        drop(closed);
        let mut dialer = Dialer::new(vec![dead, first, second]);
        let mut reached = Vec::new();
        while let Some((address, _socket)) = dialer.next().await {
            reached.push(address);
        }
        assert_eq!(reached, [first, second]);
        assert!(dialer.last_error().starts_with(&dead.socket.to_string()));
        assert!(Dialer::new(Vec::new()).next().await.is_none());
    }

    #[tokio::test]
    async fn dialer_uses_substituted_network() {
        let network = LocalNetwork::default();
        let remote = network.listen("192.0.2.1:5269".parse().unwrap()).unwrap();
        transport::substitute_network(Some(Arc::new(network)));

        let (_, socket) = Dialer::new(vec![address(remote.local_addr())]).next().await.unwrap();
        assert!(socket.as_tcp().is_none());
        transport::substitute_network(None);
    }
}
