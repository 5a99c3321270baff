//! Wraps the unbuffered rustls API so that all connections on a thread share their TLS buffers.

use super::scratch::Scratch;
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};
use rustls::{ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use std::sync::Arc;

/// Per-record overhead: header, content type and authentication tag.
const RECORD_OVERHEAD: usize = 5 + 1 + 16;
const RECORD_LENGTH: usize = 16 << 10;
/// Buffer space reserved for one outgoing handshake record.
const HANDSHAKE_SPACE: usize = 18 << 10;

/// TLS state of a connection.
pub enum Tls {
    /// Server side, for the relay.
    Server(Box<UnbufferedServerConnection>),
    /// Client side, for the load generator.
    Client(Box<UnbufferedClientConnection>),
}

/// Result of processing input.
pub(super) struct ReceiveOutcome {
    /// Bytes consumed. The remainder is an incomplete record.
    pub(super) consumed: usize,
    /// Whether the peer has closed the TLS connection.
    pub(super) closed: bool,
}

impl Tls {
    /// Creates the server side.
    pub fn server(config: &Arc<ServerConfig>) -> Result<Self, rustls::Error> {
        let connection = UnbufferedServerConnection::new(Arc::clone(config))?;
        Ok(Self::Server(Box::new(connection)))
    }

    /// Creates the client side.
    pub fn client(config: &Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, rustls::Error> {
        let connection = UnbufferedClientConnection::new(Arc::clone(config), name)?;
        Ok(Self::Client(Box::new(connection)))
    }

    pub(super) fn is_handshaking(&self) -> bool {
        match self {
            Self::Server(connection) => connection.is_handshaking(),
            Self::Client(connection) => connection.is_handshaking(),
        }
    }

    /// Decrypts `input`, passing application data to `on_plaintext` and writing handshake messages to `output`.
    pub(super) fn receive(
        &mut self,
        input: &mut [u8],
        output: &mut Scratch,
        on_plaintext: impl FnMut(&[u8]),
    ) -> Result<ReceiveOutcome, rustls::Error> {
        match self {
            Self::Server(connection) => receive(connection.as_mut(), input, output, on_plaintext),
            Self::Client(connection) => receive(connection.as_mut(), input, output, on_plaintext),
        }
    }

    /// Writes any pending handshake messages to `output`, followed by the encryption of `plaintext`.
    pub(super) fn send(&mut self, plaintext: &[u8], output: &mut Scratch) -> Result<(), rustls::Error> {
        match self {
            Self::Server(connection) => send(connection.as_mut(), plaintext, output),
            Self::Client(connection) => send(connection.as_mut(), plaintext, output),
        }
    }
}

/// Abstracts over client and server connections, since rustls has no shared trait for `process_tls_records`.
trait ProcessRecords {
    type Data;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
}

impl ProcessRecords for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }
}

impl ProcessRecords for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }
}

fn receive<R: ProcessRecords>(
    records: &mut R,
    input: &mut [u8],
    output: &mut Scratch,
    mut on_plaintext: impl FnMut(&[u8]),
) -> Result<ReceiveOutcome, rustls::Error> {
    let mut consumed = 0;
    loop {
        let UnbufferedStatus { mut discard, state } = records.process(&mut input[consumed..]);
        // `None` if processing should continue; otherwise, whether the connection has been closed.
        let end_of_input = match state? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record?;
                    discard += record.discard;
                    on_plaintext(record.payload);
                }
                None
            }
            ConnectionState::EncodeTlsData(mut handshake) => {
                map_encode_error(output.fill(HANDSHAKE_SPACE, |space| handshake.encode(space)))?;
                None
            }
            ConnectionState::TransmitTlsData(transmit) => {
                transmit.done();
                None
            }
            ConnectionState::PeerClosed | ConnectionState::Closed => Some(true),
            _ => Some(false),
        };
        consumed += discard;
        if let Some(closed) = end_of_input {
            return Ok(ReceiveOutcome { consumed, closed });
        }
    }
}

fn send<R: ProcessRecords>(records: &mut R, plaintext: &[u8], output: &mut Scratch) -> Result<(), rustls::Error> {
    loop {
        match records.process(&mut []).state? {
            ConnectionState::EncodeTlsData(mut handshake) => {
                map_encode_error(output.fill(HANDSHAKE_SPACE, |space| handshake.encode(space)))?;
            }
            ConnectionState::TransmitTlsData(transmit) => transmit.done(),
            ConnectionState::WriteTraffic(mut traffic) => {
                let records = plaintext.len() / RECORD_LENGTH + 1;
                let space = plaintext.len() + records * RECORD_OVERHEAD;
                return output
                    .fill(space, |space| traffic.encrypt(plaintext, space))
                    .map_err(|error| rustls::Error::General(format!("{error:?}")));
            }
            _ => return Ok(()),
        }
    }
}

fn map_encode_error(result: Result<(), EncodeError>) -> Result<(), rustls::Error> {
    result.map_err(|error| rustls::Error::General(error.to_string()))
}
