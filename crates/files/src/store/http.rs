//! HTTP client for a server with the protocol of S3. It connects only to the address in the settings, and follows no
//! redirects.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use http_body_util::BodyExt;
use hyper::{
    Uri,
    body::Incoming,
    client::conn::http1,
    header::{HOST, HeaderValue},
    http::uri::PathAndQuery,
};
use hyper_util::rt::TokioIo;
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use rustls_pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::READ_BYTES;
use crate::TlsSource;

/// Time for a request, until the head of the response. A part of a file is sent in it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates clients for `object_store`.
pub(super) struct Connector(pub(super) TlsSource);

/// A client with a connection for each request: the parts of files are large, so that costs little.
struct Client(TlsSource);

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Client(Arc::clone(&self.0))))
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match timeout(REQUEST_TIMEOUT, self.send(request)).await {
            Ok(response) => response,
            Err(late) => Err(HttpError::new(HttpErrorKind::Timeout, late)),
        }
    }
}

impl Client {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri().clone();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_encrypted = uri.scheme_str() != Some("http");
        let port = uri.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 });
        let connected = TcpStream::connect((host.as_str(), port)).await;
        let stream = connected.map_err(|error| HttpError::new(HttpErrorKind::Connect, error))?;
        if !is_encrypted {
            return exchange(stream, request).await;
        }
        let failed = |why: String| HttpError::new_boxed(HttpErrorKind::Connect, why.into());
        let tls = (self.0)().map_err(failed)?;
        let name = ServerName::try_from(host).map_err(|error| failed(error.to_string()))?;
        let stream = TlsConnector::from(tls).connect(name, stream).await;
        exchange(stream.map_err(|error| failed(error.to_string()))?, request).await
    }
}

/// Sends a request on a new connection. The response's body is read while a task drives the connection.
async fn exchange<S>(stream: S, mut request: HttpRequest) -> Result<HttpResponse, HttpError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let failed = |error: hyper::Error| HttpError::new(HttpErrorKind::Request, error);
    let authority = request.uri().authority().map_or("", |authority| authority.as_str());
    let host = HeaderValue::from_str(authority).map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
    let path = request.uri().path_and_query().cloned();
    *request.uri_mut() = Uri::from(path.unwrap_or_else(|| PathAndQuery::from_static("/")));
    request.headers_mut().insert(HOST, host);
    let (mut sender, connection) = http1::Builder::new()
        .max_buf_size(READ_BYTES)
        .handshake::<_, HttpRequestBody>(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    tokio::spawn(connection);
    let response = sender.send_request(request).await.map_err(failed)?;
    // The connection lives as long as `sender`: until the response's body was read, or dropped.
    tokio::spawn(async move { sender.ready().await });
    Ok(response.map(|body: Incoming| {
        HttpResponseBody::new(body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)))
    }))
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}
