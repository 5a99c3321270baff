//! The HTTP listener for XMPP clients. It shares its connection limits with the other client listeners.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use axum::{
    Router,
    extract::ConnectInfo,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use c2s::{ClientTransport, ConnectionAttempt, LoginFailure};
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
use tokio::time::{sleep, timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use transport::{
    AcceptedConnection, ConnectionPermit, ConnectionRejection, Io, Listener, Network, TlsInfo, TlsServer,
    limit_unsent_bytes,
};

use super::{
    ClientHttpState,
    metered_io::{MeteredIo, ReadMeter},
};
use crate::{coalesced_body::CoalescedBody, forwarded, security_headers};

/// Timeout for reading request headers, which also closes idle keep-alive connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of the request line and headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// Age at which a connection stops accepting requests, forcing the client to reconnect. WebSockets are exempt.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(600);
/// Time allowed for the final request on an expired connection. An upload or download can take up to an hour.
const LAST_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time allowed for the final response at shutdown, on top of the maximum BOSH wait.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP or HTTPS listener for XMPP clients.
pub struct ClientListener {
    /// The listening socket and its connection limits.
    pub listener: Listener,
    /// TLS configuration, or `None` for plain HTTP. It must offer `http/1.1` via ALPN and must not request client
    /// certificates, since browsers would prompt the user for one.
    pub tls: Option<TlsServer>,
}

/// Client that sent a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct HttpClient {
    /// The client's own socket address. Behind a proxy, the port is unknown and set to 0.
    pub(super) address: SocketAddr,
    /// Whether the request was protected from eavesdropping in transit to this machine.
    pub(super) is_encrypted: bool,
    /// Whether TLS terminates in this process.
    pub(super) is_tls: bool,
}

impl HttpClient {
    /// Returns whether the client is behind a proxy.
    pub(super) fn is_forwarded(&self) -> bool {
        self.address.port() == 0
    }
}

/// Per-connection state that is available to request handlers.
pub(super) struct Socket {
    pub(super) meter: Arc<ReadMeter>,
    /// Closes the connection immediately, unless it has been upgraded to a WebSocket.
    pub(super) closing: CancellationToken,
    upgrade_parts: Mutex<Option<UpgradeParts>>,
}

/// State that moves from the HTTP connection to the XMPP stream on a WebSocket upgrade.
pub(super) struct UpgradeParts {
    pub(super) permit: ConnectionPermit,
    pub(super) tls: Option<TlsInfo>,
}

impl Socket {
    /// Takes the permit and TLS parameters. Returns `None` if they have already been taken.
    pub(super) fn take_upgrade_parts(&self) -> Option<UpgradeParts> {
        self.upgrade_parts.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// State shared by all of a listener's connections.
#[derive(Clone)]
struct Server {
    tls: Option<TlsServer>,
    router: Router,
    state: ClientHttpState,
    stop: CancellationToken,
}

/// Serves clients until `stop` is canceled, then waits for in-flight requests to finish.
#[crate::boxed]
pub async fn serve_clients(listener: ClientListener, state: ClientHttpState, stop: CancellationToken) {
    let socket = match listener.tls {
        Some(_) => listener.listener,
        None => listener.listener.with_rejection_message(rejection_response),
    };
    let socket = state.clients.record_rejections(socket, ClientTransport::Http);
    let server = Server {
        tls: listener.tls,
        router: state.clone().router(),
        state,
        stop: stop.clone(),
    };
    let connections = TaskTracker::new();
    let tasks = connections.clone();
    let accept = move |accepted| {
        tasks.spawn(server.clone().serve(accepted));
    };
    socket.serve(stop, accept).await;
    connections.close();
    connections.wait().await;
}

/// Builds the raw 429 response for a connection that exceeds a limit (RFC 6585 §4).
fn rejection_response(rejection: ConnectionRejection) -> String {
    let text = format!("Connection rejected: {rejection}. Try again later.\n");
    let length = text.len();
    format!("HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}")
}

impl Server {
    async fn serve(self, accepted: AcceptedConnection) {
        let AcceptedConnection {
            socket, peer, permit, ..
        } = accepted;
        // Cap the kernel send buffer, or anyone could tie up memory by requesting large files on many connections and
        // not reading them. As a side effect, stanzas for a slow WebSocket client wait in its session's queue rather
        // than in the kernel.
        limit_unsent_bytes(&socket);
        let attempt = self.state.clients.begin_connection(ClientTransport::Http, peer.ip());
        let (io, tls) = match &self.tls {
            None => (Io::from(socket), None),
            Some(tls) => match tls.accept(socket).await {
                Ok((io, info)) => (io, Some(info)),
                Err(error) => {
                    tracing::debug!(target: "http", %peer, %error, "client TLS handshake failed");
                    attempt.fail_tls(&error);
                    return;
                }
            },
        };
        self.serve_http(io, peer, UpgradeParts { permit, tls }, attempt).await;
    }

    async fn serve_http(self, io: Io, peer: SocketAddr, parts: UpgradeParts, attempt: ConnectionAttempt) {
        let Self {
            router, state, stop, ..
        } = self;
        let is_tls = parts.tls.is_some();
        let meter = Arc::new(ReadMeter::default());
        let io = MeteredIo::new(io, Arc::clone(&meter));
        let closing = CancellationToken::new();
        let socket = Arc::new(Socket {
            meter,
            closing: closing.clone(),
            upgrade_parts: Mutex::new(Some(parts)),
        });

        let router = TowerToHyperService::new(router);
        let settings = Arc::clone(&state.settings);
        let clients = Arc::clone(&state.clients);
        // From the first request on, each handler records its own failures.
        let attempt = Arc::new(Mutex::new(Some(attempt)));
        let take_attempt = move || attempt.lock().unwrap_or_else(PoisonError::into_inner).take();
        let take_unused_attempt = take_attempt.clone();
        let service = service_fn(move |mut request: Request<Incoming>| {
            if let Some(attempt) = take_attempt() {
                attempt.dismiss();
            }
            let client = find_client(peer, is_tls, request.headers(), &settings.load().proxies);
            if client.is_none() {
                let attempt = clients.begin_connection(ClientTransport::Http, peer.ip());
                attempt.fail(LoginFailure::UntrustedProxy);
            }
            let response = client.map(|client| {
                forwarded::normalize_scheme(request.headers_mut());
                request.extensions_mut().insert(client);
                request.extensions_mut().insert(Arc::clone(&socket));
                request.extensions_mut().insert(ConnectInfo(peer));
                request.extensions_mut().insert(ConnectInfo(client.address.ip()));
                let network = transport::client_network(client.address.ip());
                base::limits::with_client(network, router.call(request.map(CoalescedBody::new)))
            });
            async move {
                let response = match response {
                    Some(response) => response.await?,
                    None => unknown_client(),
                };
                Ok::<_, !>(security_headers::apply_defaults(response))
            }
        });

        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(MAX_HEAD_BYTES);
        let connection = http.serve_connection(TokioIo::new(io), service).with_upgrades();
        let mut connection = std::pin::pin!(connection);
        let serving = async {
            tokio::select! {
                result = connection.as_mut() => return result,
                _ = timeout(MAX_CONNECTION_AGE, stop.cancelled()) => {}
            }
            connection.as_mut().graceful_shutdown();
            let stopped = async {
                stop.cancelled().await;
                let wait = Duration::from_secs(state.settings.load().bosh.max_wait_secs);
                sleep(wait + LAST_RESPONSE_TIMEOUT).await;
            };
            tokio::select! {
                result = timeout(LAST_TRANSFER_TIMEOUT, connection) => result.unwrap_or(Ok(())),
                () = stopped => Ok(()),
            }
        };
        let error = closing.run_until_cancelled(serving).await.and_then(Result::err);
        if let Some(error) = &error {
            tracing::debug!(target: "http", %peer, %error, "client HTTP connection failed");
        }
        if let Some(attempt) = take_unused_attempt() {
            match error {
                Some(error) if error.is_parse() => attempt.fail_with(LoginFailure::WrongProtocol, error),
                _ => attempt.fail(LoginFailure::NoData),
            }
        }
    }
}

/// Identifies the client behind a request and determines whether its connection is secure.
///
/// Returns `None` if the request came through a proxy that is not trusted or does not identify the client.
fn find_client(peer: SocketAddr, is_tls: bool, headers: &HeaderMap, proxies: &[Network]) -> Option<HttpClient> {
    let ip = forwarded::client_ip(peer.ip(), headers, proxies)?;
    let is_proxy = proxies.iter().any(|network| network.contains(peer.ip()));
    // Loopback traffic never crosses a network, so it counts as encrypted. A trusted proxy is assumed to terminate the
    // client's TLS unless its forwarding headers say otherwise. In that case the request counts as unencrypted, even if
    // the proxy itself connects over TLS.
    let is_trusted = is_proxy || peer.ip().to_canonical().is_loopback();
    let is_plain = forwarded::is_plaintext(headers);
    let is_forwarded = ip != peer.ip().to_canonical();
    Some(HttpClient {
        address: if is_forwarded { SocketAddr::new(ip, 0) } else { peer },
        is_encrypted: if is_trusted { !is_plain } else { is_tls },
        is_tls,
    })
}

fn unknown_client() -> Response {
    let text = "This request came through a proxy that is not trusted or did not report your IP address. To trust it, run \
         on the server: hearth property set http.proxies <addresses>. The proxy must send X-Forwarded-For or \
         Forwarded, not both.\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn tls_loopback_and_trusted_proxies_count_as_encrypted() {
        const NONE: &[(&str, &str)] = &[];
        let proxies = ["10.0.0.1".parse().unwrap()];
        for (peer, is_tls, headers, expected) in [
            ("198.51.100.1:5", false, NONE, Some(("198.51.100.1:5", false))),
            ("198.51.100.1:5", true, NONE, Some(("198.51.100.1:5", true))),
            ("127.0.0.1:5", false, NONE, Some(("127.0.0.1:5", true))),
            ("[::1]:5", false, NONE, Some(("[::1]:5", true))),
            ("127.0.0.1:5", false, &[("x-forwarded-for", "192.0.2.1")], None),
            (
                "10.0.0.1:5",
                false,
                &[("x-forwarded-for", "192.0.2.1")],
                Some(("192.0.2.1:0", true)),
            ),
            (
                "10.0.0.1:5",
                false,
                &[("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", "http")],
                Some(("192.0.2.1:0", false)),
            ),
            (
                "10.0.0.1:5",
                true,
                &[("x-forwarded-for", "192.0.2.1"), ("x-forwarded-proto", "http")],
                Some(("192.0.2.1:0", false)),
            ),
            // These headers are ignored from an untrusted source, since anyone can forge them.
            (
                "198.51.100.1:5",
                true,
                &[("x-forwarded-proto", "http")],
                Some(("198.51.100.1:5", true)),
            ),
            (
                "198.51.100.1:5",
                false,
                &[("x-forwarded-for", "10.0.0.1"), ("x-forwarded-proto", "https")],
                Some(("198.51.100.1:5", false)),
            ),
        ] {
            let headers: HeaderMap = headers
                .iter()
                .map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value)))
                .collect();
            let client = find_client(peer.parse().unwrap(), is_tls, &headers, &proxies);
            let client = client.map(|client| (client.address, client.is_encrypted));
            let expected = expected.map(|(address, is_encrypted)| (address.parse().unwrap(), is_encrypted));
            assert_eq!(client, expected, "{peer} {headers:?}");
        }
    }
}
