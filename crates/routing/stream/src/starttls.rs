//! The accepting side of STARTTLS (RFC 6120 §5) and of direct TLS (XEP-0368).

use std::io;

use protocol::{Element, ns, stream::Limits};
use transport::{TlsError, TlsInfo, TlsServer};

use crate::{Connection, ConnectionError, SocketConnection};

/// Answers `<starttls/>` with `<proceed/>`. [`encrypt`] must follow.
///
/// # Errors
/// The end of the connection. Also if anything but white space followed `<starttls/>`: those bytes were not encrypted,
/// and must never count as if they were (RFC 6120 §5.4.3.3).
pub async fn proceed(connection: &mut dyn Connection) -> Result<(), ConnectionError> {
    // RFC 6120 §5.3.3 forbids white space, too. COMPAT(go-sendxmpp, 0.5): it sends a line feed.
    connection.discard_white_space();
    if connection.has_unread() {
        let text = "nothing may follow <starttls/> before the TLS handshake";
        return Err(ConnectionError::policy_violation(text));
    }
    connection.write_element(&Element::new("proceed", ns::TLS));
    connection.flush().await?;
    Ok(())
}

/// Performs the TLS handshake and returns the connection for the new stream. `host` is the stream's `to`, for peers
/// that send no SNI.
///
/// # Errors
/// A failed handshake; the connection is closed.
pub async fn encrypt(
    connection: Box<dyn Connection>,
    tls: &TlsServer,
    host: Option<&str>,
    content_ns: &'static str,
) -> Result<(Box<dyn Connection>, TlsInfo), TlsError> {
    let io = connection
        .into_io()
        .ok_or_else(|| TlsError::Socket(io::ErrorKind::Unsupported.into()))?;
    let (io, info) = tls.start_tls(io, &[], host).await?;
    let connection = SocketConnection::new(io, content_ns, Limits::before_authentication());
    Ok((Box::new(connection), info))
}
