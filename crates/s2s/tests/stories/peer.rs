//! The other end of a stream, played by the test.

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

/// Beginning of a stream header. The attributes `to`, `from` and `version` follow.
pub(crate) const HEADER: &str = "<stream:stream xmlns='jabber:server' xmlns:db='jabber:server:dialback' \
    xmlns:stream='http://etherx.jabber.org/streams'";
/// Features of a server with dialback.
const FEATURES: &str = "<stream:features><dialback xmlns='urn:xmpp:features:dialback'/></stream:features>";
/// The stream feature for acknowledgements.
pub(crate) const ACKS: &str = "<sm xmlns='urn:xmpp:sm:3'/>";
/// Timeout for every step. Generous, because the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(20);

/// An unencrypted connection.
pub(crate) struct Peer(Box<dyn Connection>);

impl Peer {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.unwrap())
    }

    pub(crate) async fn accept(listener: &TcpListener) -> Self {
        Self::over(listener.accept().await.unwrap().0)
    }

    /// Connects from another address of the loopback network, such as `[127, 0, 1, 1]`.
    pub(crate) async fn connect_from(source: [u8; 4], address: SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((source, 0).into()).unwrap();
        Self::over(socket.connect(address).await.unwrap())
    }

    /// Accepts a stream with these features and with any dialback key, up to its first stanza.
    pub(crate) async fn accept_stream(listener: &TcpListener, features: &str) -> Self {
        let mut peer = Self::accept(listener).await;
        peer.next().await.unwrap();
        peer.send(&format!(
            "{HEADER} id='x' version='1.0'><stream:features>{features}</stream:features>"
        ))
        .await;
        let Some(Dialback::Claim { domains, .. }) = Dialback::parse(&peer.element().await) else {
            panic!("expected a claim");
        };
        let (domains, outcome) = (domains.reversed(), Outcome::Valid);
        let answer = Dialback::ClaimAnswer { domains, outcome }.to_xml();
        peer.send(std::str::from_utf8(&answer).unwrap()).await;
        if features.contains(ACKS) {
            assert!(peer.element().await.is("enable", ns::STREAM_MANAGEMENT));
            peer.send("<enabled xmlns='urn:xmpp:sm:3'/>").await;
        }
        peer
    }

    fn over(socket: TcpStream) -> Self {
        Self(Box::new(SocketConnection::new(
            Io::from(socket),
            ns::SERVER,
            Limits::server(),
        )))
    }

    pub(crate) async fn send(&mut self, xml: &str) {
        self.0.write_xml(xml.as_bytes());
        // The other end may have closed the connection. What it has sent before can still be read.
        let _ = self.0.flush().await;
    }

    /// The next frame, or the end of the connection.
    pub(crate) async fn next(&mut self) -> io::Result<Frame> {
        let frame = timeout(DEADLINE, self.0.next_frame()).await;
        match frame.expect("something comes in time") {
            Ok(frame) => Ok(frame),
            Err(ConnectionError::Lost(error)) => Err(error),
            Err(ConnectionError::Stream(error)) => panic!("invalid XML: {error:?}"),
        }
    }

    pub(crate) async fn element(&mut self) -> Element {
        match self.next().await.unwrap() {
            Frame::Element(element) => element,
            other => panic!("expected an element and received {other:?}"),
        }
    }

    /// Opens a stream as this domain. Returns the features.
    pub(crate) async fn open(&mut self, from: &str, to: &str) -> Element {
        self.send(&format!("{HEADER} from='{from}' to='{to}' version='1.0'>"))
            .await;
        assert!(matches!(self.next().await.unwrap(), Frame::Open(_)));
        self.element().await
    }

    /// Answers the header of a server that has connected.
    pub(crate) async fn answer_header(&mut self) {
        assert!(matches!(self.next().await.unwrap(), Frame::Open(_)));
        self.send(&format!("{HEADER} id='x' version='1.0'>{FEATURES}")).await;
    }

    /// Condition of the error that ends the stream.
    pub(crate) async fn stream_error(&mut self) -> StreamCondition {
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

/// Starts a server that confirms every dialback key, as one does that belongs to an attacker.
pub(crate) async fn confirming_server() -> SocketAddr {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        loop {
            let mut peer = Peer::accept(&listener).await;
            peer.answer_header().await;
            let Some(Dialback::Verify { domains, id, .. }) = Dialback::parse(&peer.element().await) else {
                panic!("expected a verification of a key");
            };
            let (domains, outcome) = (domains.reversed(), Outcome::Valid);
            let answer = Dialback::VerifyAnswer { domains, id, outcome }.to_xml();
            peer.send(std::str::from_utf8(&answer).unwrap()).await;
            let _ = peer.next().await;
        }
    });
    address
}

pub(crate) async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}
