//! Entry points for recording failed connections. Negotiations have their own in `negotiation::failure`.

use std::{net::IpAddr, sync::Arc};

use auth::{ClientTransport, ConnectionAttempt, ConnectionStage};
use protocol::{Jid, StreamCondition, StreamError, stream::StreamHeader};
use router::Session;
use storage::LoginFailure;
use transport::Listener;

use crate::Server;

impl Server {
    /// Starts tracking a client that has no stream yet. Dismiss the attempt before calling [`Self::serve_connection`].
    pub fn begin_connection(&self, transport: ClientTransport, address: IpAddr) -> ConnectionAttempt {
        self.authenticator.begin_connection(transport, address)
    }

    /// Makes a listener record the connections that its limits reject.
    #[must_use]
    pub fn record_rejections(self: &Arc<Self>, listener: Listener, transport: ClientTransport) -> Listener {
        let server = Arc::clone(self);
        listener.with_rejection_observer(move |address, rejection| {
            server.begin_connection(transport, address).fail_limit(rejection);
        })
    }

    /// Notes that a stream header names no served host. Only the domain is kept, in case the rest is a credential.
    pub fn note_unserved_host(&self, attempt: &ConnectionAttempt, header: &StreamHeader) {
        match header.to.as_deref().and_then(|to| to.parse::<Jid>().ok()) {
            Some(to) if self.authenticator.is_host_disabled(to.domain()) => {
                attempt.set_host(to.to_domain());
                attempt.fail(LoginFailure::HostDisabled);
            }
            to => attempt.fail_with(LoginFailure::UnknownHost, to.as_ref().map_or("", Jid::domain)),
        }
    }

    /// Records a session that a stream error ends, if its client is at fault. Scripts rarely report such errors, so
    /// their messages would otherwise disappear unnoticed.
    pub(crate) fn record_session_error(&self, session: &Session, transport: ClientTransport, error: SessionError<'_>) {
        let (reason, error) = match error {
            SessionError::LimitExceeded(error) => (LoginFailure::StanzaLimit, error),
            SessionError::Closed(error) => match error.condition {
                StreamCondition::InvalidFrom => (LoginFailure::InvalidFrom, error),
                StreamCondition::BadFormat
                | StreamCondition::BadNamespacePrefix
                | StreamCondition::InvalidNamespace
                | StreamCondition::InvalidXml
                | StreamCondition::NotWellFormed
                | StreamCondition::RestrictedXml
                | StreamCondition::UndefinedCondition
                | StreamCondition::UnsupportedEncoding
                | StreamCondition::UnsupportedStanzaType => (LoginFailure::ProtocolViolation, error),
                _ => return,
            },
        };

        let account = &session.account;
        let attempt = self.begin_connection(transport, session.address().ip());
        attempt.advance(ConnectionStage::Session);
        attempt.set_host(account.jid.to_domain());
        if !account.is_anonymous {
            attempt.set_account(Some((account.id, account.jid.clone())));
        }
        attempt.set_software(session.latest_client().software.as_deref());
        attempt.fail_with(reason, describe(error));
    }
}

/// A stream error that detaches a session from its connection.
#[derive(Clone, Copy)]
pub(crate) enum SessionError<'a> {
    Closed(&'a StreamError),
    LimitExceeded(&'a StreamError),
}

pub(crate) fn describe(error: &StreamError) -> String {
    let condition = error.condition.as_str();
    match &error.text {
        Some(text) => format!("{condition}: {text}"),
        None => condition.to_owned(),
    }
}
