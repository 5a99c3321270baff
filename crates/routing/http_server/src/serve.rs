//! A general-purpose HTTP listener with limits on connections, header size and request duration.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use axum::{Router, extract::ConnectInfo};
use hyper::{
    Request,
    body::Incoming,
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    HttpSettings,
    coalesced_body::CoalescedBody,
    connection_slots::{BusyBody, ConnectionSlots, Slot},
    forwarded, security_headers,
};

/// Connection limits and timeouts for an HTTP listener.
#[derive(Debug, Clone, Copy)]
pub struct HttpLimits {
    /// Maximum number of concurrent connections. At the limit, idle connections are evicted.
    pub connections: usize,
    /// Maximum number of concurrent connections per IPv4 address or IPv6 /64. Proxies and loopback are exempt.
    pub connections_per_address: usize,
    /// Slots reserved for loopback clients, such as health checks.
    pub loopback_connections: usize,
    /// Timeout for the TLS handshake and for reading request headers. It also closes idle connections.
    pub head_timeout: Duration,
    /// Maximum connection lifetime, which cuts off slow readers and senders. Only a large download may exceed it.
    pub connection_timeout: Duration,
}

impl Default for HttpLimits {
    fn default() -> Self {
        let head_timeout = Duration::from_secs(10);
        let connection_timeout = Duration::from_secs(120);
        Self {
            connections: 256,
            connections_per_address: 64,
            loopback_connections: 16,
            head_timeout,
            connection_timeout,
        }
    }
}

/// Maximum size of the request line and headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// Response bytes that a connection must transfer per [`HttpLimits::connection_timeout`] to stay open. A large download
/// such as a backup qualifies, but a deliberately slow reader does not.
const MIN_DOWNLOAD_BYTES: u64 = 1024 * 1024;

/// Delay after a failed accept, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A bound socket, with or without TLS.
pub struct HttpListener {
    /// Listening socket.
    pub listener: TcpListener,
    /// TLS configuration, if connections use TLS.
    pub tls: Option<Arc<ServerConfig>>,
    /// Settings, which may change while the listener runs.
    pub settings: Arc<ArcSwap<HttpSettings>>,
}

/// State shared by all of a listener's connections.
#[derive(Clone)]
struct Server {
    tls: Option<TlsAcceptor>,
    routes: Router,
    limits: HttpLimits,
    settings: Arc<ArcSwap<HttpSettings>>,
    stop: CancellationToken,
}

/// Serves `routes` until `stop` is canceled, then waits for in-flight requests to finish.
///
/// Handlers receive the TCP peer as `ConnectInfo<SocketAddr>` and the client as `ConnectInfo<IpAddr>`; the two differ
/// behind a proxy. The latter is absent if the proxy does not identify the client, or runs on this machine without
/// being listed in [`HttpSettings::proxies`].
#[crate::boxed]
pub async fn serve(socket: HttpListener, routes: Router, limits: HttpLimits, stop: CancellationToken) {
    let HttpListener {
        listener,
        tls,
        settings,
    } = socket;
    let server = Server {
        tls: tls.map(TlsAcceptor::from),
        routes,
        limits,
        settings,
        stop: stop.clone(),
    };
    let slots = ConnectionSlots::new(limits);
    let connections = TaskTracker::new();
    while let Some((stream, peer)) = accept(&listener, &stop).await {
        let Some(slot) = slots.acquire(peer.ip(), server.is_proxy(peer.ip())) else {
            base::metrics::HTTP_CONNECTIONS_REJECTED.increment();
            tracing::debug!(%peer, "HTTP connection rejected: too many requests in flight");
            continue;
        };
        let server = server.clone();
        connections.spawn(async move {
            let slot = Arc::new(slot);
            let serving = server.serve_stream(stream, peer, Arc::clone(&slot));
            let with_timeout = async {
                let mut serving = std::pin::pin!(serving);
                let mut sent = 0;
                while tokio::time::timeout(limits.connection_timeout, serving.as_mut())
                    .await
                    .is_err()
                {
                    let sent_before = std::mem::replace(&mut sent, slot.sent_bytes());
                    if sent - sent_before < MIN_DOWNLOAD_BYTES {
                        return;
                    }
                }
            };
            slot.run(with_timeout).await;
        });
    }
    connections.close();
    connections.wait().await;
}

/// Accepts the next connection, or returns `None` once `stop` is canceled.
async fn accept(listener: &TcpListener, stop: &CancellationToken) -> Option<(TcpStream, SocketAddr)> {
    let accept = async {
        loop {
            match listener.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => {
                    tracing::warn!(%error, "failed to accept HTTP connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    };
    stop.run_until_cancelled(accept).await
}

impl Server {
    fn is_proxy(&self, address: IpAddr) -> bool {
        let settings = self.settings.load();
        settings.proxies.iter().any(|network| network.contains(address))
    }

    /// Serves a connection, after a TLS handshake if the listener uses TLS.
    async fn serve_stream(self, stream: TcpStream, peer: SocketAddr, slot: Arc<Slot>) {
        let Some(tls) = self.tls.clone() else {
            return self.serve_http(stream, peer, slot).await;
        };
        match tokio::time::timeout(self.limits.head_timeout, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve_http(stream, peer, slot).await,
            Ok(Err(error)) => tracing::debug!(%error, "HTTPS handshake failed"),
            Err(_) => tracing::debug!("HTTPS handshake timed out"),
        }
    }

    async fn serve_http(self, stream: impl AsyncRead + AsyncWrite + Unpin, peer: SocketAddr, slot: Arc<Slot>) {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(self.limits.head_timeout)
            .max_buf_size(MAX_HEAD_BYTES);
        let service = TowerToHyperService::new(self.routes);
        let settings = self.settings;
        let service = service_fn(move |mut request: Request<Incoming>| {
            let busy = slot.begin_request();
            let client = forwarded::client_ip(peer.ip(), request.headers(), &settings.load().proxies);
            forwarded::normalize_scheme(request.headers_mut());
            request.extensions_mut().insert(ConnectInfo(peer));
            if let Some(client) = client {
                request.extensions_mut().insert(ConnectInfo(client));
            }
            let network = transport::client_network(client.unwrap_or(peer.ip()));
            let response = base::limits::with_client(network, service.call(request.map(CoalescedBody::new)));
            async move {
                let Ok(response) = response.await;
                Ok::<_, !>(security_headers::apply_defaults(response).map(|body| BusyBody::new(body, busy)))
            }
        });
        let connection = http.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => result,
            () = self.stop.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            tracing::debug!(%error, "HTTP connection failed");
        }
    }
}
