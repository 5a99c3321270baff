//! The server side of STARTTLS (RFC 6120 §5) and direct TLS (XEP-0368).

use std::io;

use protocol::{Element, ns, stream::Limits};
use transport::{TlsError, TlsInfo, TlsServer};

use crate::{Connection, ConnectionError, SocketConnection};

/// Responds to `<starttls/>` with `<proceed/>`. The caller must then call [`encrypt`].
///
/// # Errors
///
/// Fails if the connection is lost, or if anything other than whitespace followed `<starttls/>`. Such plaintext must
/// never be mistaken for encrypted data (RFC 6120 §5.4.3.3).
pub async fn proceed(connection: &mut dyn Connection) -> Result<(), ConnectionError> {
    // COMPAT(go-sendxmpp, 0.5): the client sends a newline, even though RFC 6120 §5.3.3 forbids whitespace here.
    connection.discard_whitespace();
    if connection.has_unread() {
        let text = "unexpected data between <starttls/> and the TLS handshake";
        return Err(ConnectionError::policy_violation(text));
    }
    connection.write_element(&Element::new("proceed", ns::TLS));
    connection.flush().await?;
    Ok(())
}

/// Performs the TLS handshake and returns the encrypted connection. `host` is the stream's `to`, used if the peer sends
/// no SNI.
///
/// # Errors
///
/// Closes the connection and returns an error if the handshake fails.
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
