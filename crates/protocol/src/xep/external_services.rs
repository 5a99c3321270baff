//! XEP-0215: External Service Discovery, which gives clients the STUN and TURN servers and credentials they need for
//! calls.

use std::{fmt, net::Ipv6Addr, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;

use crate::{Element, sasl::scram::Hash};

/// A STUN or TURN server. Its string form is an RFC 7064 or RFC 7065 URI, such as
/// `turn:turn.example.org:3478?transport=udp`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalService {
    /// The protocol that the server speaks.
    pub kind: ServiceKind,
    /// Domain name or IP address.
    pub host: String,
    /// Port number, which defaults to 3478, or 5349 with TLS.
    pub port: u16,
    /// The underlying transport protocol.
    pub transport: Transport,
}

/// Protocol of an external service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceKind {
    /// Lets a client discover its public IP address (RFC 8489).
    Stun,
    /// STUN over TLS or DTLS.
    Stuns,
    /// Relays call media (RFC 8656).
    Turn,
    /// TURN over TLS or DTLS.
    Turns,
}

/// Transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// The default for `stun` and `turn`.
    Udp,
    /// The default for `stuns` and `turns`.
    Tcp,
}

/// The error returned for an invalid STUN or TURN URI.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid URI {0:?}: expected \"turn:<host>[:<port>][?transport=udp]\" (or turns:, stun:, stuns:)")]
pub struct InvalidServiceUri(String);

/// Credentials for TURN servers that share a secret with this server.
#[derive(Clone)]
pub struct Credentials {
    /// `<expiry>:<account>`.
    pub username: String,
    /// Base64-encoded HMAC of the username.
    pub password: String,
    /// When the credentials expire.
    pub expires: Timestamp,
}

impl ExternalService {
    /// Returns whether this is a TURN server, which requires credentials if a shared secret is configured.
    #[must_use]
    pub fn is_relay(&self) -> bool {
        matches!(self.kind, ServiceKind::Turn | ServiceKind::Turns)
    }

    /// Builds the `<service/>` element. `namespace` should match that of the request.
    #[must_use]
    pub fn to_element(&self, namespace: &str) -> Element {
        Element::new("service", namespace)
            .attr("type", self.kind.as_str())
            .attr("host", &self.host)
            .attr("port", self.port.to_string())
            .attr("transport", self.transport.as_str())
    }
}

impl ServiceKind {
    const ALL: [Self; 4] = [Self::Stun, Self::Stuns, Self::Turn, Self::Turns];

    /// Returns the URI scheme, which is also the XML `type` attribute.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stun => "stun",
            Self::Stuns => "stuns",
            Self::Turn => "turn",
            Self::Turns => "turns",
        }
    }

    /// Returns the default port and transport for this scheme.
    fn defaults(self) -> (u16, Transport) {
        match self {
            Self::Stun | Self::Turn => (3478, Transport::Udp),
            Self::Stuns | Self::Turns => (5349, Transport::Tcp),
        }
    }
}

impl Transport {
    /// Returns the name used in XML and in URIs.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
        }
    }
}

impl Credentials {
    /// Issues credentials for `account` that are valid until `expires`. A TURN server verifies them with the shared
    /// secret, without contacting us (draft-uberti-behave-turn-rest-00 §2.2).
    #[must_use]
    pub fn new(secret: &str, account: &str, expires: Timestamp) -> Self {
        let username = format!("{}:{account}", expires.as_second());
        let signature = Hash::Sha1.hmac(secret.as_bytes(), &[username.as_bytes()]);
        Self {
            password: STANDARD.encode(&*signature),
            username,
            expires,
        }
    }

    /// Adds the credentials to a `<service/>`.
    #[must_use]
    pub fn add_to(&self, service: Element) -> Element {
        service
            .attr("restricted", "true")
            .attr("username", &self.username)
            .attr("password", &self.password)
            .attr("expires", format!("{:.0}", self.expires))
    }
}

impl fmt::Display for ExternalService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.as_str();
        let transport = self.transport.as_str();
        let host = &self.host;
        let port = self.port;
        match host.contains(':') {
            true => write!(f, "{kind}:[{host}]:{port}?transport={transport}"),
            false => write!(f, "{kind}:{host}:{port}?transport={transport}"),
        }
    }
}

impl FromStr for ExternalService {
    type Err = InvalidServiceUri;

    fn from_str(text: &str) -> Result<Self, InvalidServiceUri> {
        parse(text).ok_or_else(|| InvalidServiceUri(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<ExternalService> {
    let (scheme, rest) = text.split_once(':')?;
    let kind = ServiceKind::ALL.into_iter().find(|kind| kind.as_str() == scheme)?;
    let (default_port, default_transport) = kind.defaults();
    let (address, transport) = match rest.split_once('?') {
        None => (rest, default_transport),
        Some((address, "transport=udp")) => (address, Transport::Udp),
        Some((address, "transport=tcp")) => (address, Transport::Tcp),
        Some(_) => return None,
    };
    let (host, port) = parse_host_port(address)?;
    Some(ExternalService {
        kind,
        host,
        port: port.unwrap_or(default_port),
        transport,
    })
}

/// Parses `<host>[:<port>]`. An IPv6 address must be enclosed in brackets.
fn parse_host_port(text: &str) -> Option<(String, Option<u16>)> {
    let (host, port) = match text.strip_prefix('[') {
        Some(text) => {
            let (address, port) = text.split_once(']')?;
            (address.parse::<Ipv6Addr>().ok()?.to_string(), port)
        }
        None => {
            let (name, port) = text.split_at(text.find(':').unwrap_or(text.len()));
            (is_host(name).then(|| name.to_owned())?, port)
        }
    };
    if port.is_empty() {
        return Some((host, None));
    }
    let port: u16 = port.strip_prefix(':')?.parse().ok()?;
    (port > 0).then_some((host, Some(port)))
}

/// Returns whether `text` is an IPv4 address or an ASCII domain name.
fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ns;

    #[test]
    fn uris_default_to_standard_port_and_transport() {
        for (text, full) in [
            ("stun:example.org", "stun:example.org:3478?transport=udp"),
            ("turns:example.org", "turns:example.org:5349?transport=tcp"),
            ("turn:192.0.2.1:80?transport=tcp", "turn:192.0.2.1:80?transport=tcp"),
            ("stuns:[2001:DB8::1]", "stuns:[2001:db8::1]:5349?transport=tcp"),
        ] {
            let service = text.parse::<ExternalService>().expect("test URIs are valid");
            assert_eq!(service.to_string(), full);
            assert_eq!(full.parse(), Ok(service));
        }
    }

    #[test]
    fn rejects_invalid_uris() {
        for text in [
            "",
            "example.org",
            "turn:",
            "turn://example.org",
            "http:example.org",
            "turn:example.org:",
            "turn:example.org:0",
            "turn:example.org:65536",
            "turn:example.org?transport=sctp",
            "turn:user@example.org",
            "turn:2001:db8::1",
            "turn:[example.org]",
            "turn:exa mple.org",
            "turn:example..org",
        ] {
            assert_eq!(text.parse::<ExternalService>(), Err(InvalidServiceUri(text.to_owned())));
        }
    }

    /// The password was computed with Python's `hmac` module.
    #[test]
    fn credentials_are_signed_with_shared_secret() {
        let credentials = Credentials::new("north", "romeo@montague.lit", Timestamp::constant(1_433_895_918, 0));
        assert_eq!(credentials.username, "1433895918:romeo@montague.lit");
        assert_eq!(credentials.password, "EECLEmHEzJEMHf8pMa238JbOXF0=");
        let service: ExternalService = "turn:example.org".parse().expect("URI is valid");
        assert_eq!(
            credentials
                .add_to(service.to_element(ns::EXTERNAL_SERVICES))
                .get("expires"),
            Some("2015-06-10T00:25:18Z")
        );
    }
}
