//! The client for all outbound HTTP requests. It pools connections and does not follow redirects.

mod resolver;

use std::{
    fmt,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Limited, combinators::UnsyncBoxBody};
use hyper::{
    Request, Response, Uri,
    body::{Body, Incoming},
};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use i18n::{Text, Translatable, text};
use rustls::ClientConfig;
use tokio::{net::TcpStream, time::timeout};
use tower_service::Service;

use resolver::Resolver;

/// Idle timeout for pooled connections. It is shorter than most servers' so that requests rarely race with a close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of idle connections per server.
const MAX_IDLE: usize = 16;
/// Per-connection buffer size, kept small because there may be thousands of slow downloads.
const BUFFER_BYTES: usize = 16 * 1024;

/// Provides the TLS configuration for a new connection, or an error message if none is available.
pub type TlsSource = Arc<dyn Fn() -> Result<Arc<ClientConfig>, String> + Send + Sync>;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP client. Clones share the connection pool.
#[derive(Clone)]
pub struct Client(legacy::Client<Connector, UnsyncBoxBody<Bytes, BoxError>>);

/// A failed HTTP request. `server` is the hostname and port from the URL.
#[derive(Debug)]
#[allow(missing_docs, reason = "all variants have the same fields")]
pub enum Error {
    /// DNS resolution, the TCP connection or the TLS handshake failed, so the request was not sent.
    Connect { server: String, reason: String },
    /// The connection closed early, or the response was invalid or too large.
    Response { server: String, reason: String },
    /// The request timed out.
    Timeout { server: String, limit: Duration },
}

impl Translatable for Error {
    fn text(&self) -> Text {
        match self {
            Self::Connect { server, reason } => text!("failed to connect to {server}: {reason}"),
            Self::Response { server, reason } => text!("failed to read the response from {server}: {reason}"),
            Self::Timeout { server, limit } => {
                text!("{server} did not respond within {secs} s", secs = limit.as_secs_f32())
            }
        }
    }
}

i18n::impl_display!(Error);

impl std::error::Error for Error {}

impl Client {
    /// Creates a client for any `http` or `https` URL.
    #[must_use]
    pub fn new(tls: TlsSource) -> Self {
        Self::from_connector(Connector {
            tls,
            resolver: Resolver::new(|_| true),
            non_loopback_error: None,
        })
    }

    /// Creates a client for untrusted URLs. To prevent SSRF, it only connects to IP addresses that satisfy `is_public`,
    /// regardless of what DNS returns.
    #[must_use]
    pub fn public_only(tls: TlsSource, is_public: fn(IpAddr) -> bool) -> Self {
        Self::from_connector(Connector {
            tls,
            resolver: Resolver::new(is_public),
            non_loopback_error: None,
        })
    }

    /// Creates a plaintext client restricted to loopback. Other requests fail with the given message.
    #[must_use]
    pub fn loopback_only(rejection: &'static str) -> Self {
        Self::from_connector(Connector {
            tls: Arc::new(move || Err(rejection.to_owned())),
            resolver: Resolver::new(|_| true),
            non_loopback_error: Some(rejection),
        })
    }

    fn from_connector(connector: Connector) -> Self {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(MAX_IDLE);
        Self(builder.http1_max_buf_size(BUFFER_BYTES).build(connector))
    }

    /// Sends a request with an absolute URL and waits for the response headers.
    ///
    /// # Errors
    /// Fails if the connection fails or the headers do not arrive within `limit`.
    pub async fn send<B>(&self, request: Request<B>, limit: Duration) -> Result<Response<Incoming>, Error>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let server = host_and_port(request.uri());
        match timeout(limit, self.0.request(request.map(boxed))).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if error.is_connect() => Err(Error::Connect {
                server,
                reason: root_cause(&error),
            }),
            Ok(Err(error)) => Err(Error::Response {
                server,
                reason: root_cause(&error),
            }),
            Err(_) => Err(Error::Timeout { server, limit }),
        }
    }

    /// Sends a request with an absolute URL and reads the entire response.
    ///
    /// # Errors
    /// Fails if the complete response does not arrive within `limit`, or its body exceeds `max_bytes`.
    pub async fn fetch<B>(
        &self,
        request: Request<B>,
        limit: Duration,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, Error>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let server = host_and_port(request.uri());
        let started = tokio::time::Instant::now();
        let (head, body) = self.send(request, limit).await?.into_parts();
        match timeout(
            limit.saturating_sub(started.elapsed()),
            Limited::new(body, max_bytes).collect(),
        )
        .await
        {
            Ok(Ok(body)) => Ok(Response::from_parts(head, body.to_bytes())),
            Ok(Err(error)) => Err(Error::Response {
                server,
                reason: root_cause(&*error),
            }),
            Err(_) => Err(Error::Timeout { server, limit }),
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

fn boxed(body: impl Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static) -> UnsyncBoxBody<Bytes, BoxError> {
    body.map_err(Into::into).boxed_unsync()
}

fn host_and_port(url: &Uri) -> String {
    url.authority()
        .map_or("(no host)", |authority| authority.as_str())
        .to_owned()
}

/// Returns the innermost error's message. The outer errors only name the step that failed.
fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// Opens connections, fetching the TLS configuration each time because the trusted CAs can change.
#[derive(Clone)]
struct Connector {
    tls: TlsSource,
    resolver: Resolver,
    /// If set, non-loopback connections fail with this message.
    non_loopback_error: Option<&'static str>,
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self {
            tls,
            resolver,
            non_loopback_error,
        } = self.clone();
        let mut tcp = HttpConnector::new_with_resolver(resolver.clone());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Box::pin(async move {
            resolver.check_literal(url.host().unwrap_or_default())?;
            if url.scheme_str() != Some("http") {
                let mut connector = HttpsConnector::from((tcp, tls()?));
                return connector.call(url).await;
            }
            let stream = tcp.call(url).await?;
            match non_loopback_error {
                Some(message) if !stream.inner().peer_addr()?.ip().to_canonical().is_loopback() => Err(message.into()),
                _ => Ok(MaybeHttpsStream::Http(stream)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    const LIMIT: Duration = Duration::from_secs(60);

    /// Starts a server that accepts a single connection and responds to each request with a five-byte body.
    async fn server() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            drop(listener);
            while let Ok(Some(line)) = lines.next_line().await {
                if line.is_empty() {
                    let response = b"HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Length: 5\r\n\r\nhello";
                    lines.get_mut().write_all(response).await.unwrap();
                }
            }
        });
        address
    }

    async fn get(client: &Client, url: &str, max_bytes: usize) -> Result<(u16, Bytes), String> {
        let response = client
            .fetch(Request::get(url).body(String::new()).unwrap(), LIMIT, max_bytes)
            .await;
        response
            .map(|it| (it.status().as_u16(), it.into_body()))
            .map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn connection_is_reused_and_response_size_is_limited() {
        let address = server().await;
        let client = Client::loopback_only("elsewhere");
        let url = format!("http://{address}/");
        for _ in 0..3 {
            assert_eq!(get(&client, &url, 5).await, Ok((302, "hello".into())));
            // Let the connection's task return it to the pool.
            tokio::task::yield_now().await;
        }
        let too_large = format!("failed to read the response from {address}: length limit exceeded");
        assert_eq!(get(&client, &url, 4).await, Err(too_large));
    }

    #[tokio::test]
    async fn missing_tls_config_does_not_fall_back_to_plaintext() {
        let address = server().await;
        let client = Client::new(Arc::new(|| Err("no authorities".to_owned())));
        let rejected = format!("failed to connect to {address}: no authorities");
        assert_eq!(get(&client, &format!("https://{address}/"), 5).await, Err(rejected));
    }
}
