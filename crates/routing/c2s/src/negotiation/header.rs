//! Stream headers (RFC 6120 §4.7).

use auth::admission::EntryPoint;
use protocol::{
    Jid, StreamCondition, StreamError,
    stream::{Frame, StreamHeader},
};
use stream::{ConnectionError, header};

use super::Negotiation;

impl Negotiation {
    /// Reads the client's stream header and responds with our header and stream features.
    pub(super) async fn open(&mut self) -> Result<(), ConnectionError> {
        let Frame::Open(header) = self.next_frame().await? else {
            return Err(StreamError::new(StreamCondition::BadFormat).into());
        };
        let from = header.from.as_deref().and_then(|from| from.parse::<Jid>().ok());
        self.check_header(&header, from.as_ref())?;
        self.write_header(from.as_ref());
        self.server.router.membership().check_accepting_clients()?;
        self.check_network()?;
        self.check_encryption()?;
        self.write_features();
        Ok(())
    }

    fn check_network(&self) -> Result<(), StreamError> {
        if self
            .server
            .authenticator
            .is_network_allowed(EntryPoint::Xmpp, self.peer.address.ip())
        {
            return Ok(());
        }
        let text = "logins from your network are not allowed";
        Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }

    /// Rejects an unencrypted HTTP connection if TLS is required.
    ///
    /// Such a connection cannot be upgraded (RFC 7395 §3.9), so the client would otherwise be left with no way to log
    /// in and no explanation.
    fn check_encryption(&self) -> Result<(), StreamError> {
        if self.peer.is_encrypted() || !self.settings.is_tls_required || self.can_start_tls() {
            return Ok(());
        }
        let text = "this connection is not encrypted; use a wss:// or https:// URL";
        Err(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }

    fn check_header(&mut self, header: &StreamHeader, from: Option<&Jid>) -> Result<(), StreamError> {
        header::check_version(header)?;
        let host = header::requested_host(header, |domain| self.server.router.hosts().contains(domain))?;
        if self.host.as_ref().is_some_and(|previous| *previous != host) {
            let text = "the host must not change on stream restart";
            return Err(StreamError::with_text(StreamCondition::HostUnknown, text));
        }
        self.host = Some(host);
        match (&self.authenticated, from) {
            (Some(authenticated), Some(from)) if from.to_bare() != authenticated.jid => Err(StreamError::with_text(
                StreamCondition::InvalidFrom,
                "the from attribute does not match the authenticated JID",
            )),
            _ => Ok(()),
        }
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
