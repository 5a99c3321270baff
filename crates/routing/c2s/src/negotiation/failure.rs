//! Works out why a negotiation ended, for the list of failed connections (see [`auth::ConnectionAttempt`]).

use auth::{ClientTransport, ConnectionStage};
use protocol::{Condition, StanzaError, StreamCondition, StreamError};
use storage::LoginFailure;
use stream::ConnectionError;

use super::Negotiation;
use crate::{failures::describe, resume::stale_login_error};

impl Negotiation {
    /// Notes the start of a SASL exchange, which may be for another account than the last one.
    pub(super) fn note_authentication(&self) {
        self.attempt.advance(ConnectionStage::Authentication);
        self.attempt.set_account(None);
    }

    /// Notes a rejected bind request.
    pub(super) fn note_bind_error(&self, error: &StanzaError) {
        let reason = match error.condition {
            Condition::Conflict => LoginFailure::ResourceConflict,
            // A cluster timeout has the same condition, but no `<resource-limit-exceeded/>` (XEP-0205 §4.4).
            Condition::ResourceConstraint if error.application.is_some() => LoginFailure::SessionLimit,
            Condition::BadRequest => LoginFailure::ProtocolViolation,
            _ => LoginFailure::Unavailable,
        };
        self.attempt.advance(ConnectionStage::Bind);
        self.attempt
            .fail_with(reason, error.text.as_deref().unwrap_or_default());
    }

    /// Notes the error that ends the negotiation, unless an earlier rejection explains it.
    pub(super) fn note_failure(&mut self, error: &ConnectionError) {
        match error {
            ConnectionError::Stream(error) => self.attempt.fail_with(self.stream_error_reason(error), describe(error)),
            ConnectionError::Lost(_) => {
                let reason = self.disconnect_reason();
                self.attempt.fail(reason);
            }
        }
    }

    /// Returns why a client that left without being rejected has given up.
    fn disconnect_reason(&mut self) -> LoginFailure {
        match self.attempt.stage() {
            ConnectionStage::Connect | ConnectionStage::Stream => {
                let bytes = self
                    .connection
                    .as_mut()
                    .map_or(0, |connection| connection.take_bytes_read());
                if bytes > 0 && self.host.is_none() {
                    LoginFailure::WrongProtocol
                } else {
                    LoginFailure::NoData
                }
            }
            ConnectionStage::Tls => LoginFailure::TlsAborted,
            ConnectionStage::Features if self.must_start_tls() => LoginFailure::TlsRequired,
            ConnectionStage::Features if self.is_registering() => LoginFailure::RegistrationOnly,
            ConnectionStage::Features => LoginFailure::NoLoginAttempt,
            ConnectionStage::Authentication => LoginFailure::SaslAbandoned,
            ConnectionStage::Bind | ConnectionStage::Session => LoginFailure::NotBound,
        }
    }

    fn stream_error_reason(&self, error: &StreamError) -> LoginFailure {
        match error.condition {
            // Libraries often give up without closing the connection, or send `</stream:stream>` instead of a response.
            StreamCondition::ConnectionTimeout | StreamCondition::PolicyViolation if self.is_awaiting_sasl_response => {
                LoginFailure::SaslAbandoned
            }
            StreamCondition::ConnectionTimeout => self.timeout_reason(),
            StreamCondition::HostUnknown | StreamCondition::HostGone | StreamCondition::ImproperAddressing => {
                LoginFailure::UnknownHost
            }
            StreamCondition::InvalidFrom => LoginFailure::InvalidFrom,
            StreamCondition::Conflict => LoginFailure::ResourceConflict,
            StreamCondition::NotAuthorized if *error == stale_login_error() => LoginFailure::CredentialsRejected,
            StreamCondition::Reset => LoginFailure::CredentialsRejected,
            StreamCondition::NotAuthorized => self.premature_stanza_reason(),
            StreamCondition::BadFormat
            | StreamCondition::BadNamespacePrefix
            | StreamCondition::InvalidNamespace
            | StreamCondition::InvalidXml
            | StreamCondition::NotWellFormed
            | StreamCondition::RestrictedXml
            | StreamCondition::UnsupportedEncoding => match self.peer.transport {
                ClientTransport::Tcp | ClientTransport::DirectTls if self.host.is_none() => LoginFailure::WrongProtocol,
                _ => LoginFailure::ProtocolViolation,
            },
            StreamCondition::PolicyViolation
            | StreamCondition::UndefinedCondition
            | StreamCondition::UnsupportedFeature
            | StreamCondition::UnsupportedStanzaType
            | StreamCondition::UnsupportedVersion => LoginFailure::ProtocolViolation,
            StreamCondition::InternalServerError
            | StreamCondition::RemoteConnectionFailed
            | StreamCondition::ResourceConstraint
            | StreamCondition::SeeOtherHost
            | StreamCondition::SystemShutdown => LoginFailure::Unavailable,
        }
    }

    /// Returns the reason to record if the deadline passes now.
    pub(super) fn timeout_reason(&self) -> LoginFailure {
        match self.attempt.stage() {
            ConnectionStage::Connect => LoginFailure::NoData,
            ConnectionStage::Features if self.must_start_tls() => LoginFailure::TlsRequired,
            ConnectionStage::Features if self.is_registering() => LoginFailure::RegistrationOnly,
            _ => LoginFailure::Timeout,
        }
    }

    /// Returns the reason to record for a stanza that requires a session.
    pub(super) fn premature_stanza_reason(&self) -> LoginFailure {
        if self.authenticated.is_some() {
            LoginFailure::ProtocolViolation
        } else if self.must_start_tls() {
            LoginFailure::TlsRequired
        } else {
            LoginFailure::NotAuthenticated
        }
    }

    fn is_registering(&self) -> bool {
        self.has_requested_form || self.has_registered || self.invitation.is_some()
    }
}
