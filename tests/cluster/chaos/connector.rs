//! Connects the model clients over direct TLS, WebSocket and BOSH in rotation, so that sessions are also resumed across
//! transports.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use anyhow::{Context as _, Result, ensure};
use protocol::{
    Element, ns,
    stream::{Frame, Limits, Tokenizer},
};
use sim::{Connector, DOMAIN, Node};
use testkit::{
    insecure_tls, web_client,
    wire::{self, Wire, WireEvent},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;

use crate::{TIMEOUT, fleet::Fleet};

const BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(super) struct MixedTransports {
    listeners: Vec<Listeners>,
    tls: TlsConnector,
    attempts: Arc<AtomicUsize>,
    websocket_messages: Arc<AtomicUsize>,
    bosh_messages: Arc<AtomicUsize>,
}

#[derive(Clone, Copy)]
struct Listeners {
    direct_tls: SocketAddr,
    http: SocketAddr,
}

impl MixedTransports {
    pub(super) fn new(fleet: &Fleet) -> Result<Self> {
        let mut listeners = Vec::new();
        for node in 1..=fleet.size() {
            let addresses = fleet.server(node)?.addresses();
            listeners.push(Listeners {
                direct_tls: addresses.c2s_tls,
                http: addresses.http.context("node is not listening for HTTP")?,
            });
        }
        Ok(Self {
            listeners,
            tls: Arc::new(insecure_tls::client_config()).into(),
            attempts: Arc::default(),
            websocket_messages: Arc::default(),
            bosh_messages: Arc::default(),
        })
    }

    /// Fails if a web transport carried no messages, which the clients would otherwise mask by retrying over TLS.
    pub(super) fn ensure_web_coverage(&self) -> Result<()> {
        for (transport, messages) in [("WebSocket", &self.websocket_messages), ("BOSH", &self.bosh_messages)] {
            let count = messages.load(Ordering::Relaxed);
            println!("{count} messages received over {transport}");
            ensure!(count > 0, "the run had no messages over {transport}");
        }
        Ok(())
    }
}

impl Connector for MixedTransports {
    type Stream = Either<TlsStream<TcpStream>, DuplexStream>;

    fn nodes(&self) -> usize {
        self.listeners.len()
    }

    async fn connect(&self, node: Node) -> io::Result<Self::Stream> {
        let Listeners { direct_tls, http } = self.listeners[node - 1];
        let (server, messages) = match self.attempts.fetch_add(1, Ordering::Relaxed) % 3 {
            0 => (web_client::try_websocket(http).await?, &self.websocket_messages),
            1 => (web_client::bosh(&[http]), &self.bosh_messages),
            _ => {
                let socket = TcpStream::connect(direct_tls).await?;
                socket.set_nodelay(true)?;
                let name = DOMAIN.try_into().map_err(io::Error::other)?;
                return Ok(Either::Left(self.tls.connect(name, socket).await?));
            }
        };

        let (stream, client) = duplex(BUFFER_BYTES);
        tokio::spawn(relay(client, server, Arc::clone(messages)));
        Ok(Either::Right(stream))
    }
}

/// Translates between the client's XML stream (RFC 6120) and framed messages (RFC 7395) until either side disconnects.
async fn relay(mut client: DuplexStream, mut server: Wire, messages: Arc<AtomicUsize>) {
    let mut tokenizer = new_tokenizer();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        tokio::select! {
            read = client.read(&mut buffer) => {
                let Ok(count @ 1..) = read else { return };
                forward_to_server(&buffer[..count], &mut tokenizer, &mut server).await;
            }
            event = server.read() => {
                let xml = match event {
                    WireEvent::Open(_) => wire::header(DOMAIN),
                    WireEvent::Element(element) => {
                        // RFC 6120 §6.4.6: the client restarts the stream after authenticating.
                        if element.is("success", ns::SASL) {
                            tokenizer = new_tokenizer();
                        }
                        if element.is("message", ns::CLIENT) {
                            messages.fetch_add(1, Ordering::Relaxed);
                        }
                        element.to_xml()
                    }
                    WireEvent::Close | WireEvent::Disconnected | WireEvent::ErrorWithoutId => return,
                };
                // Even if the client is gone, its last output has yet to be forwarded.
                let _ = client.write_all(xml.as_bytes()).await;
            }
        }
    }
}

async fn forward_to_server(mut input: &[u8], tokenizer: &mut Tokenizer, server: &mut Wire) {
    while let Some(frame) = tokenizer.next(&mut input).expect("the model client sends valid XML") {
        let xml = match frame {
            Frame::Open(header) => header.to_open().to_xml(),
            Frame::Stanza(stanza) => stanza.to_xml(),
            Frame::Element(element) => element.to_xml(),
            Frame::Malformed(malformed) => panic!("the model client sent {malformed:?}"),
            Frame::Close => return log_out(server).await,
        };
        server.send(xml).await;
    }
}

/// Waits for the server's confirmation, because dropping a BOSH client would cancel its terminate request.
async fn log_out(server: &mut Wire) {
    server.send(Element::new("close", ns::FRAMING).to_xml()).await;
    let closed = async { while !matches!(server.read().await, WireEvent::Close | WireEvent::Disconnected) {} };
    let _ = timeout(TIMEOUT, closed).await;
}

fn new_tokenizer() -> Tokenizer {
    Tokenizer::new(ns::CLIENT, Limits::client())
}
