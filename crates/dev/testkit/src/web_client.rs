//! HTTP test clients: plain requests, XMPP over WebSocket (RFC 7395) and BOSH (XEP-0206). Both XMPP transports are
//! exposed as an ordinary `Wire`.

use std::{future::poll_fn, io, net::SocketAddr};

use futures_util::{SinkExt, StreamExt, future::BoxFuture, stream::FuturesOrdered};
use protocol::{
    Element, ns,
    stream::{StreamHeader, tree},
};
use stream::{MemoryTransport, MessageTransport, memory_pair};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_tungstenite::{
    WebSocketStream, client_async,
    tungstenite::{Message, client::IntoClientRequest, http::HeaderValue},
};

use crate::wire::Wire;

/// Size of the buffer between a client and its relay task.
const BUFFER_BYTES: usize = 64 << 10;
/// Maximum number of concurrent requests per BOSH client.
const MAX_BOSH_REQUESTS: usize = 2;
/// Request ID (`rid`) of a BOSH client's first request.
const FIRST_RID: u64 = 1_573_741_820;

/// A minimally parsed HTTP response.
#[derive(Debug)]
pub struct HttpResponse {
    /// Status code.
    pub status: u16,
    /// Status line and headers, converted to lowercase.
    pub head: String,
    /// The body, exactly as received.
    pub body: String,
}

/// Sends an HTTP request on a new connection. `head` contains the request line and any extra headers, without a
/// trailing CRLF.
///
/// # Errors
/// If the connection fails or the response is not valid HTTP.
pub async fn http(address: SocketAddr, head: &str, body: &str) -> io::Result<HttpResponse> {
    let mut socket = TcpStream::connect(address).await?;
    let length = body.len();
    let request = format!("{head}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    socket.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    socket.read_to_string(&mut response).await?;
    let invalid = || io::Error::other(format!("invalid HTTP response: {response:?}"));
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(invalid)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    Ok(HttpResponse {
        status: status.ok_or_else(invalid)?,
        head: head.to_lowercase(),
        body: body.to_owned(),
    })
}

/// Posts `body` to the BOSH endpoint.
///
/// # Errors
/// See [`http`].
pub async fn bosh_request(address: SocketAddr, body: &str) -> io::Result<HttpResponse> {
    http(address, &format!("POST /http-bind HTTP/1.1\r\nHost: {address}"), body).await
}

/// Posts `body` to the BOSH endpoint with `X-Forwarded-Proto: http`, so that the server treats the request as
/// unencrypted. Without that header, the server treats loopback connections as encrypted.
pub async fn plaintext_bosh_request(address: SocketAddr, body: &str) -> io::Result<HttpResponse> {
    let head = format!("POST /http-bind HTTP/1.1\r\nHost: {address}\r\nX-Forwarded-Proto: http");
    http(address, &head, body).await
}

/// Opens a WebSocket with the `xmpp` subprotocol.
///
/// # Errors
/// If the connection or the handshake fails.
pub async fn open_websocket(
    address: SocketAddr,
    path: &str,
) -> Result<WebSocketStream<TcpStream>, tokio_tungstenite::tungstenite::Error> {
    let mut request = format!("ws://{address}{path}").into_client_request()?;
    let subprotocol = HeaderValue::from_static("xmpp");
    request.headers_mut().insert("sec-websocket-protocol", subprotocol);
    let socket = TcpStream::connect(address).await?;
    Ok(client_async(request, socket).await?.0)
}

/// Connects over WebSocket. Dropping the returned `Wire` closes the connection abruptly.
///
/// # Panics
/// If the server rejects the handshake.
pub async fn websocket(address: SocketAddr) -> Wire {
    try_websocket(address).await.expect("WebSocket handshake failed")
}

/// Like [`websocket`], for a server that may be down.
///
/// # Errors
/// If the connection or the handshake fails.
pub async fn try_websocket(address: SocketAddr) -> io::Result<Wire> {
    let socket = open_websocket(address, "/ws").await.map_err(io::Error::other)?;
    let (client, server) = memory_pair(BUFFER_BYTES);
    tokio::spawn(relay_websocket(socket, server));
    Ok(Wire::from_transport(client))
}

/// Connects over BOSH, distributing requests round-robin across `addresses` like a load balancer. Dropping the returned
/// `Wire` cancels outstanding requests.
#[must_use]
pub fn bosh(addresses: &[SocketAddr]) -> Wire {
    let (client, server) = memory_pair(BUFFER_BYTES);
    let session = BoshSession {
        addresses: addresses.to_vec(),
        client: server,
        rid: FIRST_RID,
        sid: None,
        needs_header: false,
        responses: FuturesOrdered::new(),
    };
    tokio::spawn(session.run());
    Wire::from_transport(client)
}

async fn receive(transport: &mut MemoryTransport) -> Option<String> {
    let message = poll_fn(|cx| transport.poll_receive(cx)).await.ok().flatten()?;
    String::from_utf8(message.to_vec()).ok()
}

async fn send(transport: &mut MemoryTransport, message: Vec<u8>) -> io::Result<()> {
    transport.queue(message);
    poll_fn(|cx| transport.poll_flush(cx)).await
}

async fn relay_websocket(mut socket: WebSocketStream<TcpStream>, mut client: MemoryTransport) {
    loop {
        tokio::select! {
            message = receive(&mut client) => {
                let Some(message) = message else { return };
                if socket.send(Message::text(message)).await.is_err() {
                    return;
                }
            }
            message = socket.next() => match message {
                Some(Ok(Message::Text(text))) => {
                    if send(&mut client, text.as_bytes().to_vec()).await.is_err() {
                        return;
                    }
                }
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
                _ => return,
            }
        }
    }
}

/// Translates between RFC 7395 messages and BOSH requests and responses.
struct BoshSession {
    addresses: Vec<SocketAddr>,
    client: MemoryTransport,
    rid: u64,
    sid: Option<String>,
    /// Whether a stream header must be synthesized before the next stream features, since BOSH sends none.
    needs_header: bool,
    responses: FuturesOrdered<BoxFuture<'static, io::Result<HttpResponse>>>,
}

impl BoshSession {
    async fn run(mut self) {
        loop {
            tokio::select! {
                message = receive(&mut self.client), if self.responses.len() < MAX_BOSH_REQUESTS => match message {
                    Some(message) => self.request(&message),
                    None => return,
                },
                Some(response) = self.responses.next() => {
                    let Ok(response) = response else { return };
                    if self.forward_response(&response.body).await.is_none() {
                        return;
                    }
                    if self.responses.is_empty() && self.sid.is_some() {
                        self.request("");
                    }
                }
            }
        }
    }

    /// Sends a message in a new request.
    fn request(&mut self, message: &str) {
        let is_open = message.starts_with("<open");
        self.needs_header |= is_open;
        let (attributes, payload) = match &self.sid {
            None => (session_creation_attributes(message), ""),
            Some(_) if is_open => ("xmlns:xmpp='urn:xmpp:xbosh' xmpp:restart='true'".to_owned(), ""),
            Some(_) if message.starts_with("<close") => ("type='terminate'".to_owned(), ""),
            Some(_) => (String::new(), message),
        };
        let sid = self.sid.iter().map(|sid| format!("sid='{sid}'")).collect::<String>();
        let rid = self.rid;
        let body = format!(
            "<body xmlns='{}' rid='{rid}' {sid} {attributes}>{payload}</body>",
            ns::BOSH
        );
        let index = usize::try_from(rid).expect("rid should fit in usize") % self.addresses.len();
        let address = self.addresses[index];
        self.rid += 1;
        self.responses
            .push_back(Box::pin(async move { bosh_request(address, &body).await }));
    }

    /// Forwards a response's payload to the client. Returns `None` if the session has ended or the client is gone.
    async fn forward_response(&mut self, body: &str) -> Option<()> {
        let body = tree::parse(body.as_bytes(), "").ok()?;
        self.sid = self.sid.take().or_else(|| body.get("sid").map(str::to_owned));
        if self.needs_header && body.elements().next().is_some() {
            self.needs_header = false;
            let header = StreamHeader {
                id: Some(FIRST_RID.to_string()),
                version: Some("1.0".to_owned()),
                ..StreamHeader::default()
            };
            send(&mut self.client, header.to_open().to_xml().into_bytes())
                .await
                .ok()?;
        }
        for element in body.elements() {
            send(&mut self.client, element.to_xml().into_bytes()).await.ok()?;
        }
        if body.get("type") == Some("terminate") {
            let close = Element::new("close", ns::FRAMING).to_xml();
            let _ = send(&mut self.client, close.into_bytes()).await;
            return None;
        }
        Some(())
    }
}

/// Builds the session creation attributes for the host named in `<open/>`.
fn session_creation_attributes(open: &str) -> String {
    let open = tree::parse(open.as_bytes(), "").expect("first message should be a stream header");
    let host = open.get("to").unwrap_or_default();
    format!("to='{host}' ver='1.11' wait='60' hold='1' xmlns:xmpp='urn:xmpp:xbosh' xmpp:version='1.0'")
}
