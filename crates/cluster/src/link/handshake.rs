//! The link handshake.
//!
//! 1. Both sides authenticate with mutual TLS and check that the other's key is registered.
//! 2. The initiator sends a `Hello`, and the responder replies with its own.
//! 3. The responder accepts the connection with `Welcome`, or rejects it with a reason.
//!
//! **Invariant:** a node sends its `Hello` only to an authenticated peer, and accepts one only if the node ID in it
//! matches the peer's certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::CertificateDer;
use tokio::io::{ReadHalf, WriteHalf, split};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::core::Core;
use super::frame::{FrameReader, HANDSHAKE_VERSION, Header, MAX_HANDSHAKE_BYTES, invalid_data};
use super::hello::{Hello, Purpose, Rejection, send_frame};
use super::identity::{cluster_server_name, is_issued_for};
use super::socket::Socket;
use crate::NodeId;

/// Timeout for the whole handshake, which normally takes milliseconds. Shorter than the failure detection timeout.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The read half of a connection.
pub(crate) type Reader = FrameReader<ReadHalf<TlsStream<Socket>>>;
pub(crate) type Writer = WriteHalf<TlsStream<Socket>>;

/// An authenticated connection, with the peer's `Hello` and the negotiated version.
pub(crate) struct CompletedHandshake {
    pub(crate) frames: Reader,
    pub(crate) writer: Writer,
    pub(crate) hello: Hello,
    pub(crate) version: u16,
}

impl CompletedHandshake {
    /// Moves the connection to the current runtime.
    pub(crate) fn move_to_current_runtime(self) -> io::Result<Self> {
        let (reader, buffer) = self.frames.into_parts();
        let mut stream = reader.unsplit(self.writer);
        stream.get_mut().0.move_to_current_runtime()?;
        let (reader, writer) = split(stream);
        let frames = FrameReader::resume(reader, buffer);
        Ok(Self { frames, writer, ..self })
    }
}

/// Reasons why a handshake can fail.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The TCP connection was refused, which shows that no node is running at that socket address.
    #[error("connection refused")]
    ConnectionRefused,
    /// An unexpected node responded.
    #[error("reached {} instead of the expected node", storage::node_name(.0.node.0))]
    UnexpectedNode(Box<Hello>),
    /// The connection was rejected at the link protocol level.
    #[error("connection rejected: {0}")]
    Rejected(#[from] Rejection),
    /// A TCP or TLS error, an invalid frame, an unregistered peer or a timeout.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Connects to `address` and performs the initiator's side of the handshake.
pub(crate) async fn initiate(
    core: &Core,
    address: SocketAddr,
    purpose: Purpose,
    expected_peer: Option<NodeId>,
) -> Result<CompletedHandshake, HandshakeError> {
    let handshake = async {
        let stream = transport::Socket::connect(address)
            .await
            .map_err(|error| match error.kind() {
                io::ErrorKind::ConnectionRefused => HandshakeError::ConnectionRefused,
                _ => HandshakeError::Io(error),
            })?;
        set_socket_options(&stream)?;
        let connector = TlsConnector::from(Arc::clone(&core.identity.tls_configs().client));
        let stream = connector.connect(cluster_server_name(), Socket::new(stream)).await?;
        exchange_hellos(core, stream.into(), purpose, expected_peer).await
    };
    let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await;
    let result = result.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()));
    if let (Err(HandshakeError::Rejected(Rejection::NotRegistered)), Some(keys)) =
        (&result, core.identity.registered_keys())
    {
        keys.on_rejected_by(address);
    }
    result
}

/// Disables Nagle's algorithm and, on Linux, makes TCP retransmit lost packets every 200 ms. With TCP's usual
/// exponential backoff, a node could stay silent long enough to be declared dead even though the network had already
/// recovered.
fn set_socket_options(stream: &transport::Socket) -> io::Result<()> {
    let Some(stream) = stream.as_tcp() else { return Ok(()) };
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_thin_linear_timeouts(true)?;
    stream.set_nodelay(true)
}

async fn exchange_hellos(
    core: &Core,
    stream: TlsStream<Socket>,
    purpose: Purpose,
    expected_peer: Option<NodeId>,
) -> Result<CompletedHandshake, HandshakeError> {
    let (mut halves, certificates) = split_stream(stream);
    if !core.identity.trusts(&certificates).await? {
        return Err(invalid_data("peer is not registered in this node's database").into());
    }
    send_frame(&mut halves.1, &Header::Hello(core.hello(purpose, expected_peer))).await?;
    let hello = read_hello(&mut halves.0, &certificates).await?;
    if hello.node == core.node() {
        return Err(Rejection::SelfConnection.into());
    }
    if expected_peer.is_some_and(|expected| expected != hello.node) {
        return Err(HandshakeError::UnexpectedNode(Box::new(hello)));
    }
    match halves.0.next(HANDSHAKE_VERSION, MAX_HANDSHAKE_BYTES).await?.0 {
        Header::Welcome => check_hello(core, halves, hello).map_err(HandshakeError::from),
        Header::Rejected(rejection) => Err(rejection.into()),
        _ => Err(invalid_data("expected a handshake response").into()),
    }
}

/// Performs the responder's side of the handshake, up to the exchange of `Hello`s. On success, the caller must still
/// accept or reject the connection.
pub(crate) async fn respond(core: &Core, stream: transport::Socket) -> Result<CompletedHandshake, HandshakeError> {
    let exchange = async {
        set_socket_options(&stream)?;
        let acceptor = TlsAcceptor::from(Arc::clone(&core.identity.tls_configs().server));
        let (mut halves, certificates) = split_stream(acceptor.accept(Socket::new(stream)).await?.into());
        if !core.identity.trusts(&certificates).await? {
            // Read the pending `Hello` first. Closing with unread data would make the kernel discard our rejection.
            let _ = read_hello(&mut halves.0, &certificates).await;
            let _ = send_frame(&mut halves.1, &Header::Rejected(Rejection::NotRegistered)).await;
            return Err(Rejection::NotRegistered.into());
        }
        let hello = read_hello(&mut halves.0, &certificates).await?;
        send_frame(&mut halves.1, &Header::Hello(core.reply_hello(&hello))).await?;
        match check_hello(core, halves, hello) {
            Ok(handshake) => Ok(handshake),
            Err(RejectedHandshake(rejection, mut writer)) => {
                send_frame(&mut writer, &Header::Rejected(rejection)).await?;
                Err(rejection.into())
            }
        }
    };
    let result = tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await;
    result.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

type Halves = (Reader, Writer);
type Certificates = Vec<CertificateDer<'static>>;

fn split_stream(stream: TlsStream<Socket>) -> (Halves, Certificates) {
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let (reader, writer) = split(stream);
    ((FrameReader::new(reader), writer), certificates)
}

/// Reads the peer's `Hello` and verifies that its node ID matches the certificate.
async fn read_hello(frames: &mut Reader, certificates: &Certificates) -> Result<Hello, HandshakeError> {
    let hello = match frames.next(HANDSHAKE_VERSION, MAX_HANDSHAKE_BYTES).await?.0 {
        Header::Hello(hello) => hello,
        // A peer that does not find this node in its database rejects it without sending a `Hello`.
        Header::Rejected(rejection) => return Err(rejection.into()),
        _ => return Err(invalid_data("expected a hello frame").into()),
    };
    if !is_issued_for(certificates.first(), hello.node) {
        return Err(invalid_data("node ID does not match the certificate").into());
    }
    Ok(hello)
}

/// A rejection, with the writer needed to send it to the peer.
struct RejectedHandshake(Rejection, Writer);

impl From<RejectedHandshake> for HandshakeError {
    fn from(rejected: RejectedHandshake) -> Self {
        Self::Rejected(rejected.0)
    }
}

fn check_hello(core: &Core, (frames, writer): Halves, hello: Hello) -> Result<CompletedHandshake, RejectedHandshake> {
    let rejection = if hello.node == core.node() {
        Rejection::SelfConnection
    } else if hello.to.is_some_and(|to| to != core.node()) {
        Rejection::WrongNode
    } else if let Some(version) = core.settings.protocol.negotiate(hello.protocol) {
        return Ok(CompletedHandshake {
            frames,
            writer,
            hello,
            version,
        });
    } else {
        Rejection::Protocol
    };
    Err(RejectedHandshake(rejection, writer))
}
