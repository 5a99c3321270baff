//! Connections of chat clients over HTTP. The limits on connections are those of all chat clients.

use std::{
    convert::Infallible,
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
use transport::{Accepted, ConnectionPermit, Io, Listener, Network, Refusal, TlsInfo, TlsServer, limit_unsent_bytes};

use super::{
    ClientPages,
    metered_io::{MeteredIo, ReadMeter},
};
use crate::{forwarded, joined_body::JoinedBody, sandbox};

/// Timeout for the head of a request. Also closes connections on which no next request comes.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest head of a request in bytes.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Age at which a connection gets no further request. Clients open a new one. A WebSocket has no such limit.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(600);
/// Time for the last response of such a connection: an upload or a download may take an hour.
const LAST_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3600);
/// Time for the last response when the server stops, in addition to the longest wait of a BOSH request.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A listener for chat clients over HTTP.
pub struct ClientListener {
    /// Listening socket, with its limits on connections.
    pub listener: Listener,
    /// TLS, if connections use it. It must offer the application protocol `http/1.1` and request no client
    /// certificates: browsers would ask their users for one.
    pub tls: Option<TlsServer>,
}

/// Client that sent a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct HttpClient {
    /// Its own address, also behind a proxy. Then the port is unknown, and 0.
    pub(super) address: SocketAddr,
    /// Whether nobody can read the request on its way to this machine.
    pub(super) is_encrypted: bool,
    /// Whether the TLS connection ends in this process.
    pub(super) is_tls: bool,
}

impl HttpClient {
    /// Whether the client is behind a proxy.
    pub(super) fn is_forwarded(&self) -> bool {
        self.address.port() == 0
    }
}

/// The connection of a request. A WebSocket takes it over.
pub(super) struct Socket {
    pub(super) meter: Arc<ReadMeter>,
    /// Closes the connection at once, unless it has become a WebSocket.
    pub(super) closing: CancellationToken,
    owned: Mutex<Option<Owned>>,
}

/// Permit and TLS parameters of a connection. The stream on its WebSocket takes them.
pub(super) struct Owned {
    pub(super) permit: ConnectionPermit,
    pub(super) tls: Option<TlsInfo>,
}

impl Socket {
    /// Returns the permit and the TLS parameters; `None` from the second call on.
    pub(super) fn take(&self) -> Option<Owned> {
        self.owned.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// Everything that the connections of a listener share.
#[derive(Clone)]
struct Server {
    tls: Option<TlsServer>,
    router: Router,
    pages: ClientPages,
    stop: CancellationToken,
}

/// Serves chat clients until `stop`, then finishes open requests.
#[crate::boxed]
pub async fn serve_clients(listener: ClientListener, pages: ClientPages, stop: CancellationToken) {
    let socket = match listener.tls {
        Some(_) => listener.listener,
        None => listener.listener.explaining_refusals(refusal_response),
    };
    let server = Server {
        tls: listener.tls,
        router: pages.clone().router(),
        pages,
        stop: stop.clone(),
    };
    let open = TaskTracker::new();
    let tasks = open.clone();
    let accept = move |accepted| {
        tasks.spawn(server.clone().serve(accepted));
    };
    socket.serve(stop, accept).await;
    open.close();
    open.wait().await;
}

/// The response on a connection that a limit refuses (RFC 6585 §4).
fn refusal_response(refusal: Refusal) -> String {
    let text = format!("Refused: {refusal}. Try again later.\n");
    let length = text.len();
    format!("HTTP/1.1 429 Too Many Requests\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}")
}

impl Server {
    async fn serve(self, accepted: Accepted) {
        let Accepted {
            socket, peer, permit, ..
        } = accepted;
        // Anybody can ask for large files on many connections. Stanzas for a slow WebSocket wait in its inbox.
        limit_unsent_bytes(&socket);
        let (io, tls) = match &self.tls {
            None => (Io::from(socket), None),
            Some(tls) => match tls.accept(socket).await {
                Ok((io, info)) => (io, Some(info)),
                Err(error) => {
                    tracing::debug!(target: "http", %peer, %error, "TLS handshake of a chat client failed");
                    return;
                }
            },
        };
        self.serve_http(io, peer, Owned { permit, tls }).await;
    }

    async fn serve_http(self, io: Io, peer: SocketAddr, owned: Owned) {
        let Self {
            router, pages, stop, ..
        } = self;
        let (is_tls, meter) = (owned.tls.is_some(), Arc::new(ReadMeter::default()));
        let io = MeteredIo::new(io, Arc::clone(&meter));
        let closing = CancellationToken::new();
        let socket = Arc::new(Socket {
            meter,
            closing: closing.clone(),
            owned: Mutex::new(Some(owned)),
        });
        let (router, settings) = (TowerToHyperService::new(router), Arc::clone(&pages.settings));
        let service = service_fn(move |mut request: Request<Incoming>| {
            let client = find_client(peer, is_tls, request.headers(), &settings.load().proxies);
            let response = client.map(|client| {
                request.extensions_mut().insert(client);
                request.extensions_mut().insert(Arc::clone(&socket));
                request.extensions_mut().insert(ConnectInfo(peer));
                request.extensions_mut().insert(ConnectInfo(client.address.ip()));
                let network = transport::client_network(client.address.ip());
                base::limits::with_client(network, router.call(request.map(JoinedBody::new)))
            });
            async move {
                let response = match response {
                    Some(response) => response.await?,
                    None => unknown_client(),
                };
                Ok::<_, Infallible>(sandbox::by_default(response))
            }
        });
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(HEAD_BYTES_MAX);
        let connection = http.serve_connection(TokioIo::new(io), service).with_upgrades();
        let mut connection = std::pin::pin!(connection);
        let serving = async {
            tokio::select! {
                ended = connection.as_mut() => return ended,
                _ = timeout(CONNECTION_AGE_MAX, stop.cancelled()) => {}
            }
            connection.as_mut().graceful_shutdown();
            let stopped = async {
                stop.cancelled().await;
                let wait = Duration::from_secs(pages.settings.load().bosh.max_wait_secs);
                sleep(wait + LAST_RESPONSE_TIMEOUT).await;
            };
            tokio::select! {
                ended = timeout(LAST_TRANSFER_TIMEOUT, connection) => ended.unwrap_or(Ok(())),
                () = stopped => Ok(()),
            }
        };
        if let Some(Err(error)) = closing.run_until_cancelled(serving).await {
            tracing::debug!(target: "http", %peer, %error, "HTTP connection of a chat client failed");
        }
    }
}

/// Finds the client of a request, and whether its way to this machine is encrypted. `None`: it came through a proxy
/// that does not say for whom, or is not listed.
fn find_client(peer: SocketAddr, is_tls: bool, headers: &HeaderMap, proxies: &[Network]) -> Option<HttpClient> {
    let ip = forwarded::client(peer.ip(), headers, proxies)?;
    let is_proxy = proxies.iter().any(|network| network.contains(peer.ip()));
    // Data from a program on this machine never crosses a network. A proxy uses TLS with the client, unless its header
    // says no.
    let is_trusted = is_proxy || peer.ip().to_canonical().is_loopback();
    let is_plain = headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "http");
    let is_forwarded = ip != peer.ip().to_canonical();
    Some(HttpClient {
        address: if is_forwarded { SocketAddr::new(ip, 0) } else { peer },
        is_encrypted: is_tls || (is_trusted && !is_plain),
        is_tls,
    })
}

fn unknown_client() -> Response {
    let text = "This request came through a proxy that is not listed, or that does not name your address. Run on the \
                server: hearth property set http.proxies <addresses>. The proxy must send X-Forwarded-For or \
                Forwarded, not both.\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn connections_count_as_encrypted_if_nobody_can_read_them() {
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
            // Anybody can send these headers.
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
