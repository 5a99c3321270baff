//! A low-level test connection that sends raw bytes and receives parsed frames, with a timeout on each operation.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use protocol::{
    Element, IqType, Kind, ns,
    stream::{Frame, Limits, Tokenizer, tree},
};
use rustls::pki_types::ServerName;
use stream::{Connection, ConnectionError, MessageConnection, MessageTransport};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::insecure_tls::client_config;

/// Timeout for every step. Generous, because the machine may be busy.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// Data or an event from the server.
#[derive(Debug, Clone, PartialEq)]
pub enum WireEvent {
    /// A stream header, with the stream ID.
    Open(Option<String>),
    /// A stanza or other element.
    Element(Element),
    /// The stream's closing tag.
    Close,
    /// The connection was closed.
    Disconnected,
    /// An IQ error without an ID, sent in response to a request that lacked one.
    ErrorWithoutId,
}

/// A connection to a server.
pub struct Wire {
    stream: Stream,
    tokenizer: Tokenizer,
    unread: Vec<u8>,
}

/// The underlying transport.
enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    /// RFC 7395 framing.
    Messages(Box<dyn Connection>),
    /// Placeholder during a TLS upgrade, or after a failed one.
    Detached,
}

impl Wire {
    /// Connects without encryption.
    pub async fn plain(address: SocketAddr) -> io::Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self::from_stream(Stream::Plain(socket)))
    }

    /// Connects with direct TLS.
    pub async fn tls(address: SocketAddr, host: &str) -> io::Result<Self> {
        let mut wire = Self::plain(address).await?;
        wire.encrypt(host).await?;
        Ok(wire)
    }

    /// Wraps a message-based transport that uses RFC 7395 framing.
    #[must_use]
    pub fn from_transport(transport: impl MessageTransport) -> Self {
        Self::from_stream(Stream::Messages(Box::new(MessageConnection::new(transport, limits()))))
    }

    fn from_stream(stream: Stream) -> Self {
        Self {
            stream,
            tokenizer: new_tokenizer(),
            unread: Vec::new(),
        }
    }

    /// Performs the TLS handshake on a plain connection. Accepts any certificate: the client is not under test.
    pub async fn encrypt(&mut self, host: &str) -> io::Result<()> {
        let Stream::Plain(socket) = std::mem::replace(&mut self.stream, Stream::Detached) else {
            return Err(io::Error::other("already encrypted"));
        };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(Arc::new(client_config())).connect(name, socket);
        let stream = with_deadline(handshake).await??;
        *self = Self::from_stream(Stream::Tls(Box::new(stream)));
        Ok(())
    }

    /// Returns whether the connection uses TLS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    /// Returns the `tls-exporter` channel binding data for SCRAM-PLUS (RFC 9266), or `None` without TLS.
    #[must_use]
    pub fn tls_exporter(&self) -> Option<[u8; 32]> {
        match &self.stream {
            Stream::Tls(tls) => tls
                .get_ref()
                .1
                .export_keying_material([0; 32], b"EXPORTER-Channel-Binding", Some(b""))
                .ok(),
            _ => None,
        }
    }

    /// Sends raw bytes. Write errors are ignored: data that the server sent before closing can still be read.
    ///
    /// On a message-based transport, `bytes` must contain exactly one element.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        if let Stream::Messages(connection) = &mut self.stream {
            connection.write_xml(&with_content_namespace(bytes.as_ref()));
            let _ = with_deadline(connection.flush()).await;
            return;
        }
        let writing = async {
            self.stream.write_all(bytes.as_ref()).await?;
            self.stream.flush().await
        };
        let _ = with_deadline(writing).await;
    }

    /// Shuts down the write half of the connection.
    pub async fn finish(&mut self) {
        let _ = with_deadline(self.stream.shutdown()).await;
    }

    /// Prepares for a new stream header from the server.
    pub fn restart(&mut self) {
        self.tokenizer = new_tokenizer();
    }

    /// Receives the next frame or event.
    ///
    /// # Panics
    /// If the read times out or the server sends invalid XML.
    pub async fn next(&mut self) -> WireEvent {
        match with_deadline(self.read()).await {
            Ok(event) => event,
            Err(_) => panic!("the server sent nothing for {DEADLINE:?}"),
        }
    }

    /// Receives the next frame or event, without a deadline. Cancel safe: partial input is kept.
    ///
    /// # Panics
    /// If the server sends invalid XML.
    pub async fn read(&mut self) -> WireEvent {
        if let Stream::Messages(connection) = &mut self.stream {
            return match connection.next_frame().await {
                Ok(frame) => event_from(frame),
                Err(ConnectionError::Lost(_)) => WireEvent::Disconnected,
                Err(ConnectionError::Stream(error)) => panic!("invalid XML from the server: {error:?}"),
            };
        }
        loop {
            let mut input = &self.unread[..];
            let before = input.len();
            let frame = self.tokenizer.next(&mut input);
            let consumed = before - input.len();
            self.unread.drain(..consumed);
            match frame {
                Ok(Some(frame)) => return event_from(frame),
                Ok(None) => {}
                Err(error) => panic!("invalid XML from the server: {error:?}"),
            }
            // Heap-allocated, because an inline array would bloat the future of every test that awaits this method.
            let mut buffer = vec![0; 16 * 1024];
            match self.stream.read(&mut buffer).await {
                Ok(0) | Err(_) => return WireEvent::Disconnected,
                Ok(count) => self.unread.extend_from_slice(&buffer[..count]),
            }
        }
    }

    /// Opens a stream to `host`. Returns the stream features.
    pub async fn open(&mut self, host: &str) -> Element {
        self.restart();
        let header = match self.stream {
            Stream::Messages(_) => format!("<open xmlns='{}' to='{host}' version='1.0'/>", ns::FRAMING),
            _ => header(host),
        };
        self.send(header).await;
        match self.next().await {
            WireEvent::Open(_) => {}
            other => panic!("expected a stream header, got {other:?}"),
        }
        self.element().await
    }

    /// Receives the next element.
    ///
    /// # Panics
    /// If the next event is not an element.
    pub async fn element(&mut self) -> Element {
        match self.next().await {
            WireEvent::Element(element) => element,
            other => panic!("expected an element, got {other:?}"),
        }
    }
}

/// Builds a c2s stream header addressed to `host`.
#[must_use]
pub fn header(host: &str) -> String {
    format!(
        "<?xml version='1.0'?><stream:stream to='{host}' version='1.0' xmlns='jabber:client' \
         xmlns:stream='http://etherx.jabber.org/streams'>"
    )
}

fn new_tokenizer() -> Tokenizer {
    Tokenizer::new(ns::CLIENT, limits())
}

fn limits() -> Limits {
    Limits {
        stanza_bytes: 4 << 20,
        ..Limits::client()
    }
}

/// Adds `xmlns='jabber:client'` to a stanza, since RFC 7395 messages have no stream header to inherit it from.
fn with_content_namespace(element: &[u8]) -> Vec<u8> {
    let is_stanza = |name: &&&[u8]| {
        element
            .strip_prefix(**name)
            .is_some_and(|rest| !rest.starts_with(b" xmlns="))
    };
    let names: [&[u8]; 3] = [b"<message", b"<presence", b"<iq"];
    let tag = names.iter().find(is_stanza).copied().unwrap_or_default();
    let declaration: &[u8] = if tag.is_empty() { b"" } else { b" xmlns='jabber:client'" };
    [tag, declaration, &element[tag.len()..]].concat()
}

fn event_from(frame: Frame) -> WireEvent {
    match frame {
        Frame::Open(header) => WireEvent::Open(header.id),
        Frame::Stanza(stanza) => {
            let element = tree::parse(stanza.to_xml().as_bytes(), ns::CLIENT).expect("serialized stanza should parse");
            WireEvent::Element(element)
        }
        Frame::Malformed(malformed)
            if malformed.stanza.id.is_none() && malformed.stanza.kind == Kind::Iq(IqType::Error) =>
        {
            WireEvent::ErrorWithoutId
        }
        Frame::Malformed(malformed) => panic!("the server sent a malformed stanza: {malformed:?}"),
        Frame::Element(element) => WireEvent::Element(element),
        Frame::Close => WireEvent::Close,
    }
}

async fn with_deadline<T>(work: impl Future<Output = T>) -> io::Result<T> {
    tokio::time::timeout(DEADLINE, work)
        .await
        .map_err(|_| io::ErrorKind::TimedOut.into())
}

impl AsyncRead for Stream {
    fn poll_read(
        self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => std::pin::Pin::new(socket).poll_read(cx, buffer),
            Self::Tls(tls) => std::pin::Pin::new(tls).poll_read(cx, buffer),
            Self::Messages(_) | Self::Detached => std::task::Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
        bytes: &[u8],
    ) -> std::task::Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(socket) => std::pin::Pin::new(socket).poll_write(cx, bytes),
            Self::Tls(tls) => std::pin::Pin::new(tls).poll_write(cx, bytes),
            Self::Messages(_) | Self::Detached => std::task::Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_flush(self: std::pin::Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> std::task::Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => std::pin::Pin::new(socket).poll_flush(cx),
            Self::Tls(tls) => std::pin::Pin::new(tls).poll_flush(cx),
            Self::Messages(_) | Self::Detached => std::task::Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(
        self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(socket) => std::pin::Pin::new(socket).poll_shutdown(cx),
            Self::Tls(tls) => std::pin::Pin::new(tls).poll_shutdown(cx),
            Self::Messages(_) | Self::Detached => std::task::Poll::Ready(Ok(())),
        }
    }
}
