//! Stream headers (RFC 6120 §4.7).

use auth::{ConnectionStage, admission::EntryPoint};
use protocol::{
    Jid, StreamCondition, StreamError,
    stream::{Frame, Limits, StreamHeader},
};
use storage::LoginFailure;
use stream::{ConnectionError, header};

use super::Negotiation;

impl Negotiation {
    /// Reads the client's stream header and responds with our header and stream features.
    pub(super) async fn open(&mut self) -> Result<(), ConnectionError> {
        let Frame::Open(header) = self.next_frame().await? else {
            return Err(StreamError::new(StreamCondition::BadFormat).into());
        };
        self.advance_unless_authenticated(ConnectionStage::Stream);
        let from = header.from.as_deref().and_then(|from| from.parse::<Jid>().ok());
        self.check_header(&header, from.as_ref())?;
        self.write_header(from.as_ref());
        self.server.router.membership().check_accepting_clients()?;
        self.check_network()?;
        self.check_encryption()?;
        self.set_limits(Limits::before_authentication());
        self.write_features();
        self.advance_unless_authenticated(ConnectionStage::Features);
        Ok(())
    }

    /// The restart after authentication belongs to the bind stage.
    fn advance_unless_authenticated(&self, stage: ConnectionStage) {
        if self.authenticated.is_none() {
            self.attempt.advance(stage);
        }
    }

    /// Sets the parser's limits, and its tolerance for the requested host.
    pub(super) fn set_limits(&mut self, limits: Limits) {
        let limits = Limits {
            repairs_stanzas: self.is_openfire_compatible(),
            ..limits
        };
        self.connection().set_limits(limits);
    }

    fn check_network(&self) -> Result<(), StreamError> {
        if self
            .server
            .authenticator
            .is_network_allowed(EntryPoint::Xmpp, self.peer.address.ip())
        {
            return Ok(());
        }
        self.attempt.fail(LoginFailure::NetworkNotAllowed);
        let text = "logins from your network are not allowed";
        Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }

    /// Rejects an unencrypted HTTP connection if TLS is required.
    ///
    /// Such a connection cannot be upgraded (RFC 7395 §3.9), so the client would otherwise be left with no way to log
    /// in and no explanation.
    fn check_encryption(&self) -> Result<(), StreamError> {
        if !self.must_start_tls() || self.can_start_tls() {
            return Ok(());
        }
        self.attempt.fail(LoginFailure::TlsRequired);
        let text = "this connection is not encrypted; use a wss:// or https:// URL";
        Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }

    fn check_header(&mut self, header: &StreamHeader, from: Option<&Jid>) -> Result<(), StreamError> {
        header::check_version(header)?;
        let host = match &self.host {
            None => {
                let requested = self.server.requested_host(header);
                requested.inspect_err(|_| self.server.note_unserved_host(&self.attempt, header))?
            }
            Some(previous) => {
                let fallback = || self.is_openfire_compatible().then(|| previous.clone());
                self.server.requested_host_or(header, fallback)?
            }
        };
        if self.host.as_ref().is_some_and(|previous| *previous != host) {
            let text = "the host must not change on stream restart";
            return Err(StreamError::with_text(StreamCondition::HostUnknown, text));
        }
        self.attempt.set_host(host.clone());
        self.host = Some(host);
        match (&self.authenticated, from) {
            (Some(authenticated), Some(from)) if self.names_other_account(from, &authenticated.jid) => {
                Err(StreamError::with_text(
                    StreamCondition::InvalidFrom,
                    "the from attribute does not match the authenticated JID",
                ))
            }
            _ => Ok(()),
        }
    }

    /// Returns whether a header's `from` claims a local account other than `own` (RFC 6120 §4.7.1). To prevent account
    /// enumeration, the answer does not depend on whether that account exists.
    ///
    /// COMPAT(sendxmpp, 1.24): its library sends `from='localhost'`. Nothing relies on this attribute, so a value that
    /// cannot be a local account is ignored.
    /// COMPAT(Openfire, 5.1): it ignores every value.
    fn names_other_account(&self, from: &Jid, own: &Jid) -> bool {
        let is_account = from.local().is_some() && self.server.serves(from.domain());
        is_account && from.to_bare() != *own && !self.is_openfire_compatible()
    }

    /// Writes our stream header, falling back to the first virtual host if the client has not requested a valid one.
    pub(super) fn write_header(&mut self, to: Option<&Jid>) {
        let from = match &self.host {
            Some(host) => host.domain().to_owned(),
            None => self.server.router.hosts().list().into_iter().next().unwrap_or_default(),
        };
        self.connection().write_header(&header::response(from, to));
        self.has_sent_header = true;
    }
}
