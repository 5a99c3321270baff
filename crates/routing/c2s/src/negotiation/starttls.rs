//! STARTTLS (RFC 6120 §5) and direct TLS (XEP-0368).

use std::io;

use auth::ConnectionStage;
use protocol::{Element, Jid, ns, sasl::payload};
use storage::LoginFailure;
use stream::{Connection, ConnectionError, starttls};

use super::{LoginStep, Negotiation, Step, user_agent::UserAgent};
use crate::{Encryption, Protection};

impl Negotiation {
    /// Returns whether the client may send `<starttls/>`.
    pub(super) fn can_start_tls(&self) -> bool {
        let connection = self.connection.as_deref();
        !self.peer.is_encrypted() && connection.is_some_and(Connection::can_start_tls)
    }

    /// Returns whether the client must encrypt the stream before it can log in.
    pub(super) fn must_start_tls(&self) -> bool {
        self.settings.is_tls_required && self.protection() == Protection::None
    }

    /// Returns whether the stream may carry a password.
    pub(super) fn may_send_password(&self) -> bool {
        self.protection() != Protection::None
    }

    pub(super) fn protection(&self) -> Protection {
        self.settings
            .protection(self.peer.is_encrypted(), self.peer.address.ip())
    }

    /// Handles `<starttls/>` by upgrading the connection and restarting the stream.
    pub(super) async fn starttls(&mut self) -> Result<Step, ConnectionError> {
        self.attempt.advance(ConnectionStage::Tls);
        starttls::proceed(self.connection()).await?;
        self.encrypt().await?;

        // RFC 6120 §5.4.3.3: forget what was received in plaintext, since an on-path attacker may have injected it.
        self.invitation = None;
        self.user_agent = UserAgent::default();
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
                self.attempt.fail_tls(&error);
                io::Error::from(io::ErrorKind::ConnectionAborted)
            })?;
        self.attempt.advance(ConnectionStage::Stream);
        self.peer.encryption = Encryption::Tls(Box::new(info));
        self.connection = Some(connection);
        Ok(())
    }

    /// Rejects `<auth/>` on a stream that must be encrypted first (RFC 6120 §6.5.4).
    pub(super) async fn reject_unencrypted(&mut self, auth: &Element) {
        // Tell administrators whose client this is, at the cost of at most one query per connection.
        if !self.attempt.has_failed() {
            self.attempt.fail(LoginFailure::TlsRequired);
            let connection = self.connection_info();
            let mechanism = auth.get("mechanism").unwrap_or_default();
            let initial = payload::decode(&auth.own_text()).unwrap_or_default();
            let authenticator = self.server.authenticator.clone();
            let lookup = authenticator.note_named_account(&connection, mechanism, initial.as_deref());
            self.with_admission(LoginStep::Authenticate, lookup).await;
        }

        let failure = Element::new("failure", ns::SASL).child(Element::new("encryption-required", ns::SASL));
        self.connection().write_element(&failure);
    }
}
