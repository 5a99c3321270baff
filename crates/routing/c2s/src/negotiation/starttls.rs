//! STARTTLS (RFC 6120 §5) and direct TLS (XEP-0368).

use std::io;

use protocol::{Element, Jid, ns};
use stream::{Connection, ConnectionError, starttls};

use super::{LoginStep, Negotiation, Step};
use crate::Encryption;

impl Negotiation {
    /// Returns whether the client may send `<starttls/>`.
    pub(super) fn can_start_tls(&self) -> bool {
        let connection = self.connection.as_deref();
        !self.peer.is_encrypted() && connection.is_some_and(Connection::can_start_tls)
    }

    /// Handles `<starttls/>` by upgrading the connection and restarting the stream.
    pub(super) async fn starttls(&mut self) -> Result<Step, ConnectionError> {
        starttls::proceed(self.connection()).await?;
        self.encrypt().await?;
        Ok(Step::Restart)
    }

    /// Performs the TLS handshake. If it fails, the connection is closed.
    pub(super) async fn encrypt(&mut self) -> Result<(), ConnectionError> {
        let connection = self.connection.take().ok_or(io::ErrorKind::NotConnected);
        let connection = connection.map_err(io::Error::from)?;
        let host = self.host.as_ref().map(Jid::domain);
        let handshake = starttls::encrypt(connection, &self.server.tls, host, ns::CLIENT);
        let (connection, info) = self
            .with_admission(LoginStep::Handshake, handshake)
            .await
            .map_err(|error| {
                tracing::debug!(target: "c2s", %error, "TLS handshake failed");
                io::Error::from(io::ErrorKind::ConnectionAborted)
            })?;
        self.peer.encryption = Encryption::Tls(Box::new(info));
        self.connection = Some(connection);
        Ok(())
    }

    /// Rejects `<auth/>` on a stream that must be encrypted first (RFC 6120 §6.5.4).
    pub(super) fn reject_unencrypted(&mut self) {
        let failure = Element::new("failure", ns::SASL).child(Element::new("encryption-required", ns::SASL));
        self.connection().write_element(&failure);
    }
}
