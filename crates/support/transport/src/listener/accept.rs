//! The accept loop, which enforces the accept rate, backs off after errors and never blocks on a client.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{AcceptedConnection, Listener, RejectionFormatter, proxy};
use crate::connection_limiter::{ConnectionRejection, Slot};
use crate::socket::{ListenSocket, Socket};

/// Initial backoff after `accept` fails for lack of file descriptors or memory. Doubles up to `MAX_RETRY_DELAY`.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

type Handler = dyn Fn(AcceptedConnection) + Send + Sync;

pub(super) async fn serve(listener: Listener, stop: CancellationToken, handler: Arc<Handler>) {
    let mut accept_loop = AcceptLoop {
        listener,
        stop: stop.clone(),
        handler,
        spare: spare_descriptor(),
        retry_delay: MIN_RETRY_DELAY,
    };
    // Cancellation is safe: connections that have not been accepted remain in the backlog.
    stop.run_until_cancelled(accept_loop.run()).await;
}

struct AcceptLoop {
    listener: Listener,
    stop: CancellationToken,
    handler: Arc<Handler>,
    /// A file descriptor held in reserve for rejecting a connection when the process has run out.
    spare: Option<File>,
    retry_delay: Duration,
}

impl AcceptLoop {
    async fn run(&mut self) {
        loop {
            match self.listener.socket.accept().await {
                Ok((socket, peer)) => {
                    self.retry_delay = MIN_RETRY_DELAY;
                    self.on_accepted(socket, peer);
                    self.wait_for_rate().await;
                }
                Err(error) => self.on_error(&error).await,
            }
        }
    }

    async fn wait_for_rate(&self) {
        let delay = self.listener.limiter.accept_delay(Instant::now().into_std());
        if !delay.is_zero() {
            sleep(delay).await;
        }
    }

    fn on_accepted(&self, socket: Socket, peer: SocketAddr) {
        let slot = match self.listener.limiter.reserve() {
            Ok(slot) => slot,
            Err(rejection) => {
                send_reason(&socket, self.listener.format_rejection, rejection);
                return self.record_rejection(peer, rejection);
            }
        };
        let connection = PendingConnection {
            socket,
            peer,
            slot,
            format_rejection: self.listener.format_rejection,
        };
        if self
            .listener
            .settings
            .balancers
            .iter()
            .any(|network| network.contains(peer.ip()))
        {
            self.read_proxy_header(connection);
        } else if let Err(rejection) = connection.admit(peer, self.handler.as_ref()) {
            self.record_rejection(peer, rejection);
        }
    }

    /// Reads the PROXY header in a separate task, so that a slow load balancer cannot delay other connections.
    fn read_proxy_header(&self, mut connection: PendingConnection) {
        let stop = self.stop.clone();
        let handler = Arc::clone(&self.handler);
        let limiter = Arc::clone(&self.listener.limiter);
        let observer = self.listener.observer.clone();
        let header_timeout = self.listener.settings.proxy_timeout;
        tokio::spawn(stop.run_until_cancelled_owned(async move {
            let balancer = connection.peer;
            let admitted = match timeout(header_timeout, proxy::read(&mut connection.socket)).await {
                Ok(Ok(source)) => {
                    let peer = source.unwrap_or(balancer);
                    connection
                        .admit(peer, handler.as_ref())
                        .map_err(|rejection| (peer, rejection))
                }
                Ok(Err(error)) => {
                    tracing::debug!(target: "transport", %balancer, "invalid PROXY header: {error}");
                    Err((balancer, ConnectionRejection::Proxy))
                }
                Err(_) => Err((balancer, ConnectionRejection::Proxy)),
            };
            if let Err((peer, rejection)) = admitted {
                limiter.record_rejection(peer.ip(), rejection, Instant::now().into_std());
                observer.0(peer.ip(), rejection);
            }
        }));
    }

    fn record_rejection(&self, peer: SocketAddr, rejection: ConnectionRejection) {
        self.listener
            .limiter
            .record_rejection(peer.ip(), rejection, Instant::now().into_std());
        self.listener.observer.0(peer.ip(), rejection);
    }

    async fn on_error(&mut self, error: &io::Error) {
        match error.raw_os_error().map(Errno::from_raw) {
            Some(Errno::EMFILE | Errno::ENFILE) => {
                base::metrics::ACCEPT_ERRORS.with("descriptors").increment();
                self.shed_connection();
                self.back_off(error).await;
            }
            // These errors affect only one connection, so there is no need to back off.
            Some(Errno::ECONNABORTED | Errno::EINTR | Errno::EPROTO | Errno::EPERM) => {
                base::metrics::ACCEPT_ERRORS.with("gone").increment();
            }
            _ => {
                base::metrics::ACCEPT_ERRORS.with("other").increment();
                self.back_off(error).await;
            }
        }
    }

    /// Uses the spare descriptor to accept and close the oldest queued connection, so that its client fails fast
    /// instead of hanging in a stalled backlog.
    fn shed_connection(&mut self) {
        if self.spare.take().is_some()
            && let Ok((socket, peer)) = self.accept_now()
        {
            drop(socket);
            self.record_rejection(peer, ConnectionRejection::Descriptors);
        }
        self.spare = spare_descriptor();
    }

    fn accept_now(&self) -> io::Result<(socket2::Socket, SocketAddr)> {
        let ListenSocket::Tcp(listener) = &self.listener.socket else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        let (socket, peer) = socket2::SockRef::from(listener).accept()?;
        let peer = peer.as_socket().ok_or(io::ErrorKind::InvalidData)?;
        Ok((socket, peer))
    }

    async fn back_off(&mut self, error: &io::Error) {
        if self.retry_delay == MIN_RETRY_DELAY {
            let local = self.listener.local;
            tracing::error!(target: "transport", %local, "failed to accept connections; retrying: {error}");
        }
        sleep(self.retry_delay).await;
        self.retry_delay = (self.retry_delay * 2).min(MAX_RETRY_DELAY);
    }
}

/// A connection that holds a slot but has not yet passed the per-IP limits.
struct PendingConnection {
    socket: Socket,
    peer: SocketAddr,
    slot: Slot,
    format_rejection: Option<RejectionFormatter>,
}

impl PendingConnection {
    fn admit(self, peer: SocketAddr, handler: &Handler) -> Result<(), ConnectionRejection> {
        let permit = self.slot.admit(peer.ip(), Instant::now().into_std());
        let permit = permit.inspect_err(|rejection| send_reason(&self.socket, self.format_rejection, *rejection))?;
        // Both calls fail only on a dead connection, which the session will detect on its first read.
        let _ = self.socket.set_nodelay(true);
        let local = self.socket.local_addr().unwrap_or(peer);
        handler(AcceptedConnection {
            socket: self.socket,
            peer,
            local,
            permit,
        });
        Ok(())
    }
}

/// Sends the rejection reason to the client without blocking. Blocked networks get no explanation.
fn send_reason(socket: &Socket, format_rejection: Option<RejectionFormatter>, rejection: ConnectionRejection) {
    if rejection != ConnectionRejection::Blocked
        && let Some(format_rejection) = format_rejection
    {
        // A new socket's send buffer has room, and errors are irrelevant if the client is already gone.
        let reason = format_rejection(rejection);
        let _ = match socket {
            Socket::Tcp(socket) => socket2::SockRef::from(socket).send(reason.as_bytes()),
            Socket::Virtual(socket) => socket.try_write(reason.as_bytes()),
        };
    }
}

fn spare_descriptor() -> Option<File> {
    File::open("/dev/null").ok()
}
