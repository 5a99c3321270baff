//! The reasons why a client fails to get a session.

use i18n::{Text, Translatable, text};

macro_rules! reasons {
    ($($(#[doc = $doc:literal])+ $variant:ident $name:literal,)+) => {
        /// The reason a login failed, at any stage from the TCP connection to the session.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum LoginFailure { $($(#[doc = $doc])+ $variant,)+ }

        impl LoginFailure {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name used in the database, the REST API and metrics. It must never change.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }
        }
    };
}

reasons! {
    /// The node is at its connection limit or out of file descriptors.
    ConnectionLimit "connection-limit",
    /// The IP address has too many connections, or opens them too quickly.
    AddressLimit "address-limit",
    /// The IP address is in a blocked network.
    NetworkBlocked "network-blocked",
    /// The IP address is not on the allowlist.
    NetworkNotAllowed "network-not-allowed",
    /// A load balancer sent no valid PROXY header.
    ProxyHeader "proxy-header",
    /// An HTTP request came through a proxy that is not trusted.
    UntrustedProxy "untrusted-proxy",
    /// The web page's origin may not connect.
    OriginNotAllowed "origin-not-allowed",
    /// An HTTP request is not a valid WebSocket handshake or BOSH request, or has the wrong path.
    BadHttpRequest "bad-http-request",
    /// The client never began a stream or an HTTP request.
    NoData "no-data",
    /// The client does not speak the port's protocol.
    WrongProtocol "wrong-protocol",
    /// The TLS handshake failed, typically for lack of a common version or cipher suite.
    TlsIncompatible "tls-incompatible",
    /// The client ended the TLS handshake, typically because it rejected the certificate.
    TlsAborted "tls-aborted",
    /// The client did not encrypt a connection that must be encrypted.
    TlsRequired "tls-required",
    /// The client asked for a domain that is not hosted here.
    UnknownHost "unknown-host",
    /// The host is disabled.
    HostDisabled "host-disabled",
    /// The client sent invalid XML, or an element that is not allowed at that point.
    ProtocolViolation "protocol-violation",
    /// The client used a `from` attribute that is not its own JID.
    InvalidFrom "invalid-from",
    /// A session exceeded a limit on the size or duration of a stanza.
    StanzaLimit "stanza-limit",
    /// The client left after the stream features, without trying to log in.
    NoLoginAttempt "no-login-attempt",
    /// The client sent a stanza instead of authenticating with SASL.
    NotAuthenticated "not-authenticated",
    /// The client used a mechanism that was not offered.
    UnsupportedMechanism "mechanism",
    /// The client aborted the SASL exchange, or did not answer a challenge.
    SaslAbandoned "sasl-abandoned",
    /// The client sent an invalid SASL message.
    SaslMalformed "sasl-malformed",
    /// The authorization identity names another account.
    InvalidAuthzid "invalid-authzid",
    /// The password was wrong.
    WrongPassword "wrong-password",
    /// The account does not exist.
    NoAccount "no-account",
    /// The account has no SCRAM keys for the requested SASL mechanism, because its password was imported from a server
    /// that used different mechanisms.
    NoKey "no-key",
    /// The account has no password.
    NoPassword "no-password",
    /// A FAST token, certificate or channel binding was rejected, or the credentials were revoked during the login.
    CredentialsRejected "credentials-rejected",
    /// A token from an external issuer was invalid.
    BadToken "bad-token",
    /// The account was locked.
    Locked "locked",
    /// The password was correct, but an administrator has not approved the registration yet.
    NotApproved "not-approved",
    /// There were too many failed logins from the client's IP address.
    Blocked "blocked",
    /// The account no longer exists in its authentication backend.
    NotInBackend "not-in-directory",
    /// The account is disabled in its authentication backend.
    DisabledInBackend "disabled-in-directory",
    /// The authentication backend did not respond.
    BackendUnavailable "directory-unavailable",
    /// A login rule or policy hook rejected the login.
    PolicyDenied "policy-denied",
    /// In-band registration was rejected.
    RegistrationRejected "registration-rejected",
    /// The client only used in-band registration.
    RegistrationOnly "registration-only",
    /// The requested resource is in use.
    ResourceConflict "resource-conflict",
    /// The account has too many sessions.
    SessionLimit "session-limit",
    /// The client authenticated, but left without binding a resource.
    NotBound "not-bound",
    /// The login took too long.
    Timeout "timeout",
    /// The stream was evicted to make room for another login.
    TooManyLogins "too-many-logins",
    /// The node was overloaded, fenced, shutting down or without its database.
    Unavailable "unavailable",
    /// No reason was recorded, or it was written by a newer version.
    Unknown "unknown",
}

impl LoginFailure {
    /// Looks up a reason by its [name](Self::as_str).
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.as_str() == name)
    }

    /// Returns whether a healthy server sees this all the time, for example from health checks and port scanners.
    #[must_use]
    pub fn is_routine(self) -> bool {
        matches!(self, Self::NoData | Self::WrongProtocol | Self::RegistrationOnly)
    }
}

impl Translatable for LoginFailure {
    fn text(&self) -> Text {
        match self {
            Self::ConnectionLimit => text!("the node is at its connection limit"),
            Self::AddressLimit => text!("too many connections from one IP address"),
            Self::NetworkBlocked => text!("the client's network is blocked"),
            Self::NetworkNotAllowed => text!("the client's network is not on the allowlist"),
            Self::ProxyHeader => text!("the load balancer sent no valid PROXY header"),
            Self::UntrustedProxy => text!("the HTTP proxy is not trusted or did not identify the client"),
            Self::OriginNotAllowed => text!("the web page's origin is not allowed"),
            Self::BadHttpRequest => text!("the request is not valid for WebSocket or BOSH"),
            Self::NoData => text!("the client connected but sent no request"),
            Self::WrongProtocol => text!("the client used the wrong protocol for this port"),
            Self::TlsIncompatible => text!("the client's TLS implementation is incompatible"),
            Self::TlsAborted => text!("the client aborted the TLS handshake"),
            Self::TlsRequired => text!("the client did not use TLS"),
            Self::UnknownHost => text!("the client asked for a domain that is not hosted here"),
            Self::HostDisabled => text!("the host is disabled"),
            Self::ProtocolViolation => text!("the client violated the XMPP protocol"),
            Self::InvalidFrom => text!("the client used a sender JID that is not its own"),
            Self::StanzaLimit => text!("a stanza was too large or arrived too slowly"),
            Self::NoLoginAttempt => text!("the client left without trying any of the login mechanisms"),
            Self::NotAuthenticated => text!("the client sent a stanza without logging in"),
            Self::UnsupportedMechanism => text!("the client used a login mechanism that this server does not offer"),
            Self::SaslAbandoned => text!("the client gave up during authentication"),
            Self::SaslMalformed => text!("the client sent an invalid SASL message"),
            Self::InvalidAuthzid => text!("the client asked to act as another account"),
            Self::WrongPassword => text!("wrong password"),
            Self::NoAccount => text!("no such account"),
            Self::NoKey => text!("no key for this login mechanism: set the password again"),
            Self::NoPassword => text!("the account has no password"),
            Self::CredentialsRejected => {
                text!("the client's token, certificate or channel binding was rejected, or its login was revoked")
            }
            Self::BadToken => text!("the issuer's token is invalid"),
            Self::Locked => text!("the account is locked"),
            Self::NotApproved => text!("the account is waiting for approval"),
            Self::Blocked => text!("too many failed logins from this IP address"),
            Self::NotInBackend => text!(
                "the account no longer exists in its authentication backend, or needs relinking: see `hearth \
                 auth-backend show`"
            ),
            Self::DisabledInBackend => text!("the account is disabled in its authentication backend"),
            Self::BackendUnavailable => text!("the authentication backend did not respond"),
            Self::PolicyDenied => text!("a login rule or policy hook rejected the login"),
            Self::RegistrationRejected => text!("the client's registration was rejected"),
            Self::RegistrationOnly => text!("the client connected only to register"),
            Self::ResourceConflict => text!("the client's resource is already in use"),
            Self::SessionLimit => text!("the account has too many sessions"),
            Self::NotBound => text!("the client authenticated but left without binding a resource"),
            Self::Timeout => text!("the login timed out"),
            Self::TooManyLogins => text!("too many clients were logging in at once"),
            Self::Unavailable => text!("the node was temporarily unable to accept logins"),
            Self::Unknown => text!("unknown"),
        }
    }
}

i18n::impl_display!(LoginFailure);

#[cfg(test)]
mod tests {
    use super::LoginFailure;

    #[test]
    fn names_are_unique() {
        for reason in LoginFailure::ALL {
            assert_eq!(LoginFailure::from_name(reason.as_str()), Some(*reason));
        }
    }
}
