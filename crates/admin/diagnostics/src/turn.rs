//! A minimal STUN (RFC 8489) and TURN (RFC 8656) client that can allocate a relay, probe its permissions and release
//! it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use protocol::xep::external_services::{Credentials, Transport};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};
use turn_types::{
    attribute::{Lifetime, RequestedTransport, XorPeerAddress, XorRelayedAddress},
    message::{ALLOCATE, CREATE_PERMISSION, REFRESH},
    stun::{
        attribute::{AttributeWrite, ErrorCode, Nonce, Realm, Username, XorMappedAddress},
        message::{
            BINDING, IntegrityAlgorithm, LongTermKeyCredentials, Message, MessageClass, MessageHeader, MessageType,
            MessageWrite as _, MessageWriteExt as _, MessageWriteVec, Method, TransactionId,
        },
    },
};

/// Timeout for connecting and for each request.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);
/// Retransmission interval for UDP requests.
const RESEND_AFTER: Duration = Duration::from_secs(1);
const HEADER_BYTES: usize = 20;
/// Maximum size of a UDP response.
const MAX_DATAGRAM_BYTES: usize = 2048;

/// A connection to a STUN or TURN server.
pub(super) struct Client {
    socket: Socket,
    /// Set once the server has challenged the client for credentials.
    login: Option<Login>,
}

enum Socket {
    Udp(UdpSocket),
    Tcp(TcpStream),
}

/// State of the long-term credential mechanism.
struct Login {
    key: LongTermKeyCredentials,
    nonce: Nonce,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TurnError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timeout")]
    Timeout,
    /// An error response, with its code and reason.
    #[error("{0} {1:?}")]
    Rejected(u16, String),
    #[error("invalid STUN message")]
    Invalid,
}

impl Client {
    pub(super) async fn connect(address: SocketAddr, transport: Transport) -> Result<Self, TurnError> {
        let socket = match transport {
            Transport::Udp => {
                let any: IpAddr = match address {
                    SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                    SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
                };
                let socket = UdpSocket::bind((any, 0)).await?;
                socket.connect(address).await?;
                Socket::Udp(socket)
            }
            Transport::Tcp => {
                let connected = timeout(TIMEOUT, TcpStream::connect(address)).await;
                Socket::Tcp(connected.map_err(|_| TurnError::Timeout)??)
            }
        };
        Ok(Self { socket, login: None })
    }

    /// Sends a Binding request and returns this client's server-reflexive address (RFC 8489 §3).
    pub(super) async fn bind(&mut self) -> Result<SocketAddr, TurnError> {
        let id = TransactionId::generate();
        let response = self.request(BINDING, id, None).await?;
        let response = parse_response(&response)?;
        Ok(response.attribute::<XorMappedAddress>().map_err(invalid)?.addr(id))
    }

    /// Creates an allocation and returns its relayed address (RFC 8656 §7.1). Credentials are sent only if the server
    /// asks for them.
    pub(super) async fn allocate(&mut self, credentials: Option<&Credentials>) -> Result<SocketAddr, TurnError> {
        let udp = RequestedTransport::new(RequestedTransport::UDP);
        let mut response = self.request(ALLOCATE, TransactionId::generate(), Some(&udp)).await?;
        if let (Err(TurnError::Rejected(ErrorCode::UNAUTHORIZED, _)), Some(credentials)) =
            (parse_response(&response), credentials)
        {
            self.login = Some(Login::from_challenge(&response, credentials)?);
            response = self.request(ALLOCATE, TransactionId::generate(), Some(&udp)).await?;
        }
        let response = parse_response(&response)?;
        let relayed = response.attribute::<XorRelayedAddress>().map_err(invalid)?;
        Ok(relayed.addr(response.transaction_id()))
    }

    /// Returns whether the server asked for credentials.
    pub(super) fn was_challenged(&self) -> bool {
        self.login.is_some()
    }

    /// Requests permission to relay to `peer` (RFC 8656 §10.1) and returns whether it was granted. No traffic is sent
    /// to `peer`.
    pub(super) async fn create_permission(&mut self, peer: IpAddr) -> Result<bool, TurnError> {
        let id = TransactionId::generate();
        // Permissions apply to an IP address, so the port is arbitrary.
        let peer = XorPeerAddress::new(SocketAddr::new(peer, 9), id);
        match parse_response(&self.request(CREATE_PERMISSION, id, Some(&peer)).await?) {
            Ok(_) => Ok(true),
            Err(TurnError::Rejected(ErrorCode::FORBIDDEN | ErrorCode::PEER_ADDRESS_FAMILY_MISMATCH, _)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the allocation (RFC 8656 §8.1). Errors are ignored, because it expires within minutes anyway.
    pub(super) async fn release(mut self) {
        let lifetime = Lifetime::new(0);
        let _ = self.request(REFRESH, TransactionId::generate(), Some(&lifetime)).await;
    }

    /// Sends a request, signed if the server has issued a challenge, and returns the raw response.
    async fn request(
        &mut self,
        method: Method,
        id: TransactionId,
        attribute: Option<&dyn AttributeWrite>,
    ) -> Result<Vec<u8>, TurnError> {
        let kind = MessageType::from_class_method(MessageClass::Request, method);
        let mut message = Message::builder(kind, id, MessageWriteVec::new());
        if let Some(attribute) = attribute {
            message.add_attribute(attribute).map_err(invalid)?;
        }
        if let Some(login) = &self.login {
            login.sign(&mut message)?;
        }
        let message = message.finish();
        let response = timeout(TIMEOUT, self.socket.exchange(&message, id)).await;
        response.map_err(|_| TurnError::Timeout)?
    }
}

impl Socket {
    async fn exchange(&mut self, request: &[u8], id: TransactionId) -> Result<Vec<u8>, TurnError> {
        match self {
            Self::Udp(socket) => loop {
                socket.send(request).await?;
                if let Ok(response) = timeout(RESEND_AFTER, receive(socket, id)).await {
                    return Ok(response?);
                }
            },
            Self::Tcp(stream) => {
                stream.write_all(request).await?;
                let mut response = vec![0; HEADER_BYTES];
                stream.read_exact(&mut response).await?;
                let length = MessageHeader::from_bytes(&response).map_err(invalid)?.data_length();
                response.resize(HEADER_BYTES + usize::from(length), 0);
                stream.read_exact(&mut response[HEADER_BYTES..]).await?;
                Ok(response)
            }
        }
    }
}

/// Waits for the response to transaction `id`, discarding any late responses to earlier transactions.
async fn receive(socket: &UdpSocket, id: TransactionId) -> io::Result<Vec<u8>> {
    loop {
        let mut datagram = Vec::with_capacity(MAX_DATAGRAM_BYTES);
        socket.recv_buf(&mut datagram).await?;
        if MessageHeader::from_bytes(&datagram).is_ok_and(|header| header.transaction_id() == id) {
            return Ok(datagram);
        }
    }
}

impl Login {
    /// Extracts the realm and nonce from the server's initial 401 response (RFC 8489 §9.2.3.2).
    fn from_challenge(response: &[u8], credentials: &Credentials) -> Result<Self, TurnError> {
        let response = Message::from_bytes(response).map_err(invalid)?;
        let realm = response.attribute::<Realm>().map_err(invalid)?.realm().to_owned();
        Ok(Self {
            key: LongTermKeyCredentials::new(credentials.username.clone(), credentials.password.clone(), realm),
            nonce: response.attribute().map_err(invalid)?,
        })
    }

    fn sign(&self, message: &mut MessageWriteVec) -> Result<(), TurnError> {
        let username = Username::new(self.key.username()).map_err(invalid)?;
        let realm = Realm::new(self.key.realm()).map_err(invalid)?;
        for attribute in [&username as &dyn AttributeWrite, &realm, &self.nonce] {
            message.add_attribute(attribute).map_err(invalid)?;
        }
        let signed = message.add_message_integrity(&self.key.clone().into(), IntegrityAlgorithm::Sha1);
        signed.map_err(invalid)
    }
}

/// Parses a response, converting a STUN error response into `Err`.
fn parse_response(response: &[u8]) -> Result<Message<'_>, TurnError> {
    let response = Message::from_bytes(response).map_err(invalid)?;
    if response.has_class(MessageClass::Success) {
        return Ok(response);
    }
    let error = response.attribute::<ErrorCode>().map_err(invalid)?;
    let reason = error.reason().trim_end_matches('\0').to_owned();
    Err(TurnError::Rejected(error.code(), reason))
}

fn invalid<E>(_: E) -> TurnError {
    TurnError::Invalid
}
