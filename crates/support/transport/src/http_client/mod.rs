//! The client for all outgoing HTTP. It keeps connections open for further requests, and follows no redirects.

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

/// Time for which an unused connection stays open. Most servers wait longer, so a request seldom meets one that closes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Unused connections to one server.
const IDLE_MAX: usize = 16;
/// Bytes of a response that a connection holds. There may be thousands of slow downloads.
const BUFFER_BYTES: usize = 16 * 1024;

/// Returns the TLS settings for a new connection, or the reason why there are none.
pub type TlsSource = Arc<dyn Fn() -> Result<Arc<ClientConfig>, String> + Send + Sync>;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// An HTTP client. Clones share its connections.
#[derive(Clone)]
pub struct Client(legacy::Client<Connector, UnsyncBoxBody<Bytes, Cause>>);

/// Reason why a request has no response. `server` is host and port, as the URL has them.
#[derive(Debug)]
#[allow(missing_docs, reason = "all variants have the same fields")]
pub enum Error {
    /// DNS, TCP or TLS has failed. Nothing was sent.
    Connect { server: String, why: String },
    /// The connection has ended early, or the response is not valid or too large.
    Response { server: String, why: String },
    /// The time is over.
    Timeout { server: String, limit: Duration },
}

impl Translatable for Error {
    fn text(&self) -> Text {
        match self {
            Self::Connect { server, why } => text!("cannot connect to {server}: {why}"),
            Self::Response { server, why } => text!("no complete response from {server}: {why}"),
            Self::Timeout { server, limit } => {
                text!("{server} did not answer within {secs} s", secs = limit.as_secs_f32())
            }
        }
    }
}

i18n::impl_display!(Error);

impl std::error::Error for Error {}

impl Client {
    /// A client for `http` and `https`.
    #[must_use]
    pub fn new(tls: TlsSource) -> Self {
        Self::with(Connector {
            tls,
            resolver: Resolver::new(|_| true),
            refusal_of_others: None,
        })
    }

    /// A client for addresses that somebody else chooses. It connects only to IP addresses that `is_public`, whatever the
    /// DNS answers.
    #[must_use]
    pub fn for_the_internet(tls: TlsSource, is_public: fn(IpAddr) -> bool) -> Self {
        Self::with(Connector {
            tls,
            resolver: Resolver::new(is_public),
            refusal_of_others: None,
        })
    }

    /// A client for `http` that talks only to this machine. For other addresses, its error has `refusal` as the reason.
    #[must_use]
    pub fn for_this_machine(refusal: &'static str) -> Self {
        Self::with(Connector {
            tls: Arc::new(move || Err(refusal.to_owned())),
            resolver: Resolver::new(|_| true),
            refusal_of_others: Some(refusal),
        })
    }

    fn with(connector: Connector) -> Self {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_MAX);
        Self(builder.http1_max_buf_size(BUFFER_BYTES).build(connector))
    }

    /// Sends a request with an absolute URL, and waits for the head of the response.
    ///
    /// # Errors
    /// If it does not come within `limit`.
    pub async fn send<B>(&self, request: Request<B>, limit: Duration) -> Result<Response<Incoming>, Error>
    where
        B: Body<Data = Bytes, Error: Into<Cause>> + Send + 'static,
    {
        let server = server_of(request.uri());
        match timeout(limit, self.0.request(request.map(boxed))).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) if error.is_connect() => Err(Error::Connect {
                server,
                why: first_cause(&error),
            }),
            Ok(Err(error)) => Err(Error::Response {
                server,
                why: first_cause(&error),
            }),
            Err(_) => Err(Error::Timeout { server, limit }),
        }
    }

    /// Sends a request with an absolute URL, and reads the whole response.
    ///
    /// # Errors
    /// If it does not come within `limit`, or its body is larger than `max_bytes`.
    pub async fn fetch<B>(
        &self,
        request: Request<B>,
        limit: Duration,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, Error>
    where
        B: Body<Data = Bytes, Error: Into<Cause>> + Send + 'static,
    {
        let (server, started) = (server_of(request.uri()), tokio::time::Instant::now());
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
                why: first_cause(&*error),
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

fn boxed(body: impl Body<Data = Bytes, Error: Into<Cause>> + Send + 'static) -> UnsyncBoxBody<Bytes, Cause> {
    body.map_err(Into::into).boxed_unsync()
}

fn server_of(url: &Uri) -> String {
    url.authority()
        .map_or("(no host)", |authority| authority.as_str())
        .to_owned()
}

/// The innermost error. Those around it only name the step that has failed.
fn first_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), first_cause)
}

/// Opens connections. Each gets the TLS settings of its time, because the trusted authorities can change.
#[derive(Clone)]
struct Connector {
    tls: TlsSource,
    resolver: Resolver,
    /// If set, connections to other machines are refused with this reason.
    refusal_of_others: Option<&'static str>,
}

impl Service<Uri> for Connector {
    type Response = MaybeHttpsStream<TokioIo<TcpStream>>;
    type Error = Cause;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Cause>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let Self {
            tls,
            resolver,
            refusal_of_others,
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
            match refusal_of_others {
                Some(why) if !stream.inner().peer_addr()?.ip().to_canonical().is_loopback() => Err(why.into()),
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

    /// A server that accepts one connection, and answers each request on it with five bytes.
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
    async fn requests_share_a_connection_and_responses_are_limited() {
        let (address, client) = (server().await, Client::for_this_machine("elsewhere"));
        let url = format!("http://{address}/");
        for _ in 0..3 {
            assert_eq!(get(&client, &url, 5).await, Ok((302, "hello".into())));
            // The connection's task gives it back.
            tokio::task::yield_now().await;
        }
        let too_large = format!("no complete response from {address}: length limit exceeded");
        assert_eq!(get(&client, &url, 4).await, Err(too_large));
    }

    #[tokio::test]
    async fn without_tls_settings_nothing_is_sent_in_plain_text() {
        let (address, client) = (
            server().await,
            Client::new(Arc::new(|| Err("no authorities".to_owned()))),
        );
        let refused = format!("cannot connect to {address}: no authorities");
        assert_eq!(get(&client, &format!("https://{address}/"), 5).await, Err(refused));
    }
}
