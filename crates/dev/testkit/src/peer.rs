//! A scripted remote server for s2s stream tests. Every step panics on failure.

#![allow(clippy::unwrap_used, reason = "a failed step should fail the test")]

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use protocol::{
    Element, StreamCondition, StreamError, ns,
    stream::{Frame, Limits},
    xep::dialback::{Dialback, Outcome},
};
use stream::{Connection, ConnectionError, SocketConnection};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};
use transport::Io;

/// An unterminated stream header, to which callers append the `to`, `from` and `version` attributes.
pub const HEADER: &str = "<stream:stream xmlns='jabber:server' xmlns:db='jabber:server:dialback' \
    xmlns:stream='http://etherx.jabber.org/streams'";
/// Stream features that advertise dialback.
const FEATURES: &str = "<stream:features><dialback xmlns='urn:xmpp:features:dialback'/></stream:features>";
/// The stream feature that advertises stream management.
pub const SM_FEATURE: &str = "<sm xmlns='urn:xmpp:sm:3'/>";
/// Timeout for every step. Generous, because the machine may be busy.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// The remote end of an unencrypted s2s connection.
pub struct Peer(Box<dyn Connection>);

impl Peer {
    /// Connects to a server.
    pub async fn connect(address: SocketAddr) -> Self {
        Self::from_socket(TcpStream::connect(address).await.unwrap())
    }

    /// Accepts the next connection.
    pub async fn accept(listener: &TcpListener) -> Self {
        Self::from_socket(listener.accept().await.unwrap().0)
    }

    /// Connects from a specific loopback IP address, such as `[127, 0, 1, 1]`.
    pub async fn connect_from(source: [u8; 4], address: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((source, 0).into()).unwrap();
        Self::from_socket(socket.connect(address).await.unwrap())
    }

    /// Accepts a connection and negotiates the stream until it is ready for stanzas, advertising `features` and
    /// accepting any dialback key.
    pub async fn accept_stream(listener: &TcpListener, features: &str) -> Self {
        let mut peer = Self::accept(listener).await;
        peer.next().await.unwrap();
        peer.send(&format!(
            "{HEADER} id='x' version='1.0'><stream:features>{features}</stream:features>"
        ))
        .await;
        let Some(Dialback::Claim { domains, .. }) = Dialback::parse(&peer.element().await) else {
            panic!("expected a dialback request");
        };
        let domains = domains.reversed();
        let outcome = Outcome::Valid;
        let response = Dialback::ClaimResponse { domains, outcome }.to_xml();
        peer.send(std::str::from_utf8(&response).unwrap()).await;
        if features.contains(SM_FEATURE) {
            assert!(peer.element().await.is("enable", ns::STREAM_MANAGEMENT));
            peer.send("<enabled xmlns='urn:xmpp:sm:3'/>").await;
        }
        peer
    }

    fn from_socket(socket: TcpStream) -> Self {
        Self(Box::new(SocketConnection::new(
            Io::from(socket),
            ns::SERVER,
            Limits::server(),
        )))
    }

    /// Sends raw XML.
    pub async fn send(&mut self, xml: &str) {
        self.0.write_xml(xml.as_bytes());
        // Ignore write errors: if the server has closed the connection, its earlier output can still be read.
        let _ = self.0.flush().await;
    }

    /// Receives the next frame, or returns an error if the connection has closed.
    pub async fn next(&mut self) -> io::Result<Frame> {
        let frame = timeout(STEP_TIMEOUT, self.next_without_timeout()).await;
        frame.expect("timed out waiting for a frame")
    }

    /// Like [`Self::next`], but never times out. Use this for streams that may stay idle.
    pub async fn next_without_timeout(&mut self) -> io::Result<Frame> {
        match self.0.next_frame().await {
            Ok(frame) => Ok(frame),
            Err(ConnectionError::Lost(error)) => Err(error),
            Err(ConnectionError::Stream(error)) => panic!("invalid XML: {error:?}"),
        }
    }

    /// Receives the next frame, which must be a non-stanza element.
    pub async fn element(&mut self) -> Element {
        match self.next().await.unwrap() {
            Frame::Element(element) => element,
            other => panic!("expected an element, got {other:?}"),
        }
    }

    /// Opens a stream between the given domains and returns the stream features.
    pub async fn open(&mut self, from: &str, to: &str) -> Element {
        self.send(&format!("{HEADER} from='{from}' to='{to}' version='1.0'>"))
            .await;
        assert!(matches!(self.next().await.unwrap(), Frame::Open(_)));
        self.element().await
    }

    /// Reads the connecting server's stream header and responds with a header and the dialback feature.
    pub async fn respond_to_header(&mut self) {
        assert!(matches!(self.next().await.unwrap(), Frame::Open(_)));
        self.send(&format!("{HEADER} id='x' version='1.0'>{FEATURES}")).await;
    }

    /// Reads until a stream error arrives and returns its condition.
    pub async fn stream_error(&mut self) -> StreamCondition {
        loop {
            match self.next().await.unwrap() {
                Frame::Element(element) if element.is("error", ns::STREAM) => {
                    return StreamError::parse(&element).condition;
                }
                Frame::Close => panic!("the stream ended without an error"),
                _ => {}
            }
        }
    }
}

/// Starts a server that confirms every dialback key, as an attacker's server would.
pub async fn confirming_server() -> SocketAddr {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        loop {
            let mut peer = Peer::accept(&listener).await;
            peer.respond_to_header().await;
            let Some(Dialback::Verify { domains, id, .. }) = Dialback::parse(&peer.element().await) else {
                panic!("expected a dialback verification request");
            };
            let domains = domains.reversed();
            let outcome = Outcome::Valid;
            let response = Dialback::VerifyResponse { domains, id, outcome }.to_xml();
            peer.send(std::str::from_utf8(&response).unwrap()).await;
            let _ = peer.next().await;
        }
    });
    address
}

/// Binds a listener to a free loopback port and returns it with its socket address.
pub async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}
