//! What an administrator can do about each kind of failed connection.

use i18n::{Text, text};
use storage::LoginFailure;

/// Returns the advice for `reason`, and the properties that it names.
#[must_use]
pub fn advice_for(reason: LoginFailure) -> (Text, &'static [&'static str]) {
    match reason {
        LoginFailure::ConnectionLimit => (
            text!("raise connections.max and the file descriptor limit (LimitNOFILE), or add a node"),
            &["connections.max"],
        ),
        LoginFailure::AddressLimit => (
            text!(
                "add an office or gateway to connections.trusted, or raise connections.max_per_ip or \
                 connections.accepts_per_second"
            ),
            &[
                "connections.trusted",
                "connections.max_per_ip",
                "connections.accepts_per_second",
            ],
        ),
        LoginFailure::NetworkBlocked => (
            text!("if the client should have access, remove its network from connections.blocked"),
            &["connections.blocked"],
        ),
        LoginFailure::NetworkNotAllowed => (
            text!("if the client should have access, add its network to c2s.allowed"),
            &["c2s.allowed"],
        ),
        LoginFailure::ProxyHeader => (
            text!(
                "enable the PROXY protocol on the load balancer, for its health checks too, or remove it from \
                 proxy_protocol.balancers"
            ),
            &["proxy_protocol.balancers"],
        ),
        LoginFailure::UntrustedProxy => (
            text!("add your proxy to http.proxies, and have it send either X-Forwarded-For or Forwarded"),
            &["http.proxies"],
        ),
        LoginFailure::OriginNotAllowed => (
            text!("if you trust the web page, add its origin to http.origins"),
            &["http.origins"],
        ),
        LoginFailure::BadHttpRequest => (
            text!(
                "point the client to /ws (WebSocket, with the xmpp subprotocol) or /http-bind (BOSH), and check \
                 that your proxy forwards the Upgrade header"
            ),
            &[],
        ),
        LoginFailure::NoData => (
            text!(
                "this is normal for health checks, port scanners and the self-test; a real client that leaves \
                 after the TLS handshake has probably rejected the certificate (hearth certificate list)"
            ),
            &[],
        ),
        LoginFailure::WrongProtocol => (
            text!(
                "this is normal for port scanners; a real client needs the port that matches its mode (STARTTLS, \
                 direct TLS, HTTP or HTTPS), and a load balancer that sends PROXY headers must be in \
                 proxy_protocol.balancers"
            ),
            &["proxy_protocol.balancers"],
        ),
        LoginFailure::TlsIncompatible => (
            text!(
                "check tls.min_version; a client without TLS 1.2 needs an update, or must connect without TLS \
                 from a network in c2s.plaintext_networks"
            ),
            &["tls.min_version", "c2s.plaintext_networks"],
        ),
        LoginFailure::TlsAborted => (
            text!(
                "check that the certificate covers the domain and that the client trusts its CA (hearth \
                 certificate list)"
            ),
            &[],
        ),
        LoginFailure::TlsRequired => (
            text!(
                "enable TLS in the client; if that is impossible and you trust its network, add the network to \
                 c2s.plaintext_networks"
            ),
            &["c2s.plaintext_networks"],
        ),
        LoginFailure::UnknownHost => (
            text!(
                "correct the domain in the client, add it (hearth host add), or list a host in \
                 compat.openfire_hosts to serve such clients as Openfire does"
            ),
            &["compat.openfire_hosts"],
        ),
        LoginFailure::HostDisabled => (text!("enable the host (hearth host enable)"), &[]),
        LoginFailure::ProtocolViolation => (
            text!(
                "fix or update the client; if it works with Openfire, try adding its host to \
                 compat.openfire_hosts"
            ),
            &["compat.openfire_hosts"],
        ),
        LoginFailure::InvalidFrom => (
            text!(
                "have the client omit the from attribute, or add its host to compat.openfire_hosts, which \
                 corrects the attribute in stanzas"
            ),
            &["compat.openfire_hosts"],
        ),
        LoginFailure::StanzaLimit => (
            text!("have the client send smaller stanzas, or raise c2s.stanza_bytes or c2s.stanza_timeout_secs"),
            &["c2s.stanza_bytes", "c2s.stanza_timeout_secs"],
        ),
        LoginFailure::NotAuthenticated => (
            text!(
                "enable SASL in the client; old clients fall back to non-SASL login (XEP-0078) if PLAIN is not \
                 offered, so check sasl.plain and c2s.plaintext_networks"
            ),
            &["sasl.plain", "c2s.plaintext_networks"],
        ),
        LoginFailure::NoLoginAttempt => (
            text!(
                "old clients need PLAIN (sasl.plain) or SCRAM-SHA-1 (sasl.scram_sha_1); without TLS, PLAIN is \
                 offered only to c2s.plaintext_networks"
            ),
            &["sasl.plain", "sasl.scram_sha_1", "c2s.plaintext_networks"],
        ),
        LoginFailure::UnsupportedMechanism => (
            text!(
                "have the client use PLAIN (sasl.plain) or SCRAM-SHA-1 (sasl.scram_sha_1); without TLS, PLAIN is \
                 offered only to c2s.plaintext_networks; a name in lowercase requires compat.openfire_hosts"
            ),
            &[
                "sasl.plain",
                "sasl.scram_sha_1",
                "c2s.plaintext_networks",
                "compat.openfire_hosts",
            ],
        ),
        LoginFailure::SaslAbandoned => (
            text!(
                "if this happens at every attempt, the client probably rejects the SCRAM challenge: update it, or \
                 set sasl.downgrade_protection to never"
            ),
            &["sasl.downgrade_protection"],
        ),
        LoginFailure::SaslMalformed => (
            text!(
                "update the client or have it use another mechanism; if it works with Openfire, try adding its host \
                 to compat.openfire_hosts"
            ),
            &["compat.openfire_hosts"],
        ),
        LoginFailure::InvalidAuthzid => (
            text!(
                "clear the authorization identity (authzid) in the client, or set it to the account's own JID; if the \
                 client has no such setting, give it the account's domain instead of an IP address or hostname"
            ),
            &[],
        ),
        LoginFailure::WrongPassword => (
            text!("correct the password in the client, or reset it (hearth account password)"),
            &[],
        ),
        LoginFailure::NoAccount => (
            text!("correct the username in the client, or create the account (hearth account add)"),
            &[],
        ),
        LoginFailure::NoKey => (
            text!("for imported accounts, add the host to sasl.scram_sha_1_hosts"),
            &["sasl.scram_sha_1_hosts"],
        ),
        LoginFailure::NoPassword => (text!("set a password (hearth account password)"), &[]),
        LoginFailure::CredentialsRejected => (
            text!("have the user log in with the password again; tokens expire after fast.lifetime_secs"),
            &["fast.lifetime_secs"],
        ),
        LoginFailure::Locked => (
            text!("if the user should have access, unlock the account (hearth account unlock)"),
            &[],
        ),
        LoginFailure::NotApproved => (text!("approve the registration (hearth registration approve)"), &[]),
        LoginFailure::Blocked => (
            text!("lift the lockout (hearth lockout clear), and add your own networks to lockout.exempt"),
            &["lockout.exempt"],
        ),
        LoginFailure::BadToken
        | LoginFailure::NotInBackend
        | LoginFailure::DisabledInBackend
        | LoginFailure::BackendUnavailable => (
            text!("check the authentication backend and the user's entry in it (hearth auth-backend test)"),
            &[],
        ),
        LoginFailure::PolicyDenied => (
            text!("review your rules and hooks (hearth rule list, hearth hook list)"),
            &[],
        ),
        LoginFailure::RegistrationRejected => (
            text!("if registration is closed, send an invitation (hearth invite) or set registration.enabled"),
            &["registration.enabled"],
        ),
        LoginFailure::RegistrationOnly => (
            text!("this is normal: clients log in on a new connection after registering"),
            &[],
        ),
        LoginFailure::ResourceConflict => (
            text!("give each client its own resource, or set c2s.conflict_policy to 0 to replace the old session"),
            &["c2s.conflict_policy"],
        ),
        LoginFailure::SessionLimit => (
            text!("close some sessions (hearth session close), or raise sessions.max_per_account"),
            &["sessions.max_per_account"],
        ),
        LoginFailure::NotBound => (
            text!(
                "this is normal for password checks and unreliable networks; if it happens at every attempt, \
                 check the client's log"
            ),
            &[],
        ),
        LoginFailure::Timeout => (
            text!(
                "raise c2s.negotiation_secs for slow clients; a client that always stops at the same stage has \
                 given up, so check its log"
            ),
            &["c2s.negotiation_secs"],
        ),
        LoginFailure::TooManyLogins => (
            text!("raise c2s.max_pending_logins, or add a flooding network to connections.blocked"),
            &["c2s.max_pending_logins", "connections.blocked"],
        ),
        LoginFailure::Unavailable => (
            text!(
                "clients retry by themselves; if this persists, check the node and its database (hearth warning \
                 list)"
            ),
            &[],
        ),
        LoginFailure::Unknown => (text!("look for errors in the log (hearth log --level warn)"), &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_exactly_its_properties() {
        for reason in LoginFailure::ALL {
            let (advice, properties) = advice_for(*reason);
            let advice = advice.to_string();
            let words = advice.split([' ', ',', ';', '(', ')']);
            let is_property = |word: &&str| word.contains('.') && word.starts_with(char::is_lowercase);
            let mut named: Vec<_> = words.filter(is_property).collect();
            named.dedup();
            assert_eq!(named, properties, "{reason:?}");
        }
    }

    #[test]
    fn failures_that_openfire_compatibility_can_fix_recommend_it() {
        for reason in [
            LoginFailure::UnknownHost,
            LoginFailure::ProtocolViolation,
            LoginFailure::InvalidFrom,
            LoginFailure::UnsupportedMechanism,
            LoginFailure::SaslMalformed,
        ] {
            let (_, properties) = advice_for(reason);
            assert!(properties.contains(&"compat.openfire_hosts"), "{reason:?}");
        }
    }
}
