//! A client's certificate, and the names in it.

use sha2::{Digest, Sha256};
use x509_parser::asn1_rs::{Any, Class, Tag, oid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::certificate_info::name_covers;
use super::certificates::ascii;

/// Most names read of each type.
const NAMES_MAX: usize = 100;
/// Longest name in bytes: the limit of a JID.
const NAME_BYTES_MAX: usize = 3071;

/// A client's certificate. The client has proved that it holds the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Result of checking the chain.
    pub verdict: Verdict,
    /// SHA-256 of the certificate, to recognise it.
    pub fingerprint: [u8; 32],
    /// Alternative names of type id-on-xmppAddr (RFC 6120 §13.7.1.4): JIDs as written in the certificate.
    pub xmpp_addresses: Vec<String>,
    /// Alternative names of type dNSName, in lower case.
    pub dns_names: Vec<String>,
    /// Alternative names of type SRVName (RFC 4985), such as `_xmpp-server.example.org`.
    pub srv_names: Vec<String>,
}

/// Result of checking the chain of a client's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Trusted for clients.
    Client,
    /// Trusted for servers only. Sufficient between servers, because public authorities no longer issue client
    /// certificates; not sufficient for a user.
    ServerOnly,
    /// Not trusted or out of date, with the reason for the log.
    Untrusted(String),
}

impl ClientCertificate {
    /// Whether the certificate is trusted, and for the server of this domain. A certificate without the client usage is
    /// enough.
    pub fn is_for_server(&self, domain: &str) -> bool {
        !matches!(self.verdict, Verdict::Untrusted(_)) && self.names_server(domain)
    }

    /// Whether an alternative name is that of the XMPP server of this domain (RFC 6120 §13.7.1.2): a dNSName, an
    /// SRVName, or an xmppAddr.
    pub(super) fn names_server(&self, domain: &str) -> bool {
        let domain = ascii(domain);
        let service = format!("_xmpp-server.{domain}");
        let is_domain = |address: &String| !address.contains(['@', '/']) && ascii(address) == domain;
        self.dns_names.iter().any(|name| name_covers(name, &domain))
            || self.srv_names.contains(&service)
            || self.xmpp_addresses.iter().any(is_domain)
    }

    pub(super) fn without_names(leaf: &[u8], verdict: Verdict) -> Self {
        Self {
            verdict,
            fingerprint: Sha256::digest(leaf).into(),
            xmpp_addresses: Vec::new(),
            dns_names: Vec::new(),
            srv_names: Vec::new(),
        }
    }

    /// Reads the alternative names. A certificate that cannot be parsed has none.
    pub(super) fn read_names(&mut self, leaf: &[u8]) {
        let Ok((_, parsed)) = X509Certificate::from_der(leaf) else {
            return;
        };
        let Ok(Some(names)) = parsed.subject_alternative_name() else {
            return;
        };
        for name in &names.value.general_names {
            match name {
                GeneralName::DNSName(name) => add_name(&mut self.dns_names, &name.to_ascii_lowercase()),
                // id-on-xmppAddr: UTF8String
                GeneralName::OtherName(kind, value) if *kind == oid!(1.3.6.1.5.5.7.8.5) => {
                    text(value, Tag::Utf8String)
                        .iter()
                        .for_each(|jid| add_name(&mut self.xmpp_addresses, jid));
                }
                // id-on-dnsSRV: IA5String
                GeneralName::OtherName(kind, value) if *kind == oid!(1.3.6.1.5.5.7.8.7) => {
                    text(value, Tag::Ia5String)
                        .iter()
                        .for_each(|name| add_name(&mut self.srv_names, &name.to_ascii_lowercase()));
                }
                _ => {}
            }
        }
    }
}

fn add_name(names: &mut Vec<String>, name: &str) {
    if names.len() < NAMES_MAX && !name.is_empty() && name.len() <= NAME_BYTES_MAX {
        names.push(name.to_owned());
    }
}

/// The string inside `[0] EXPLICIT`, if it has the expected type and nothing follows it.
fn text(value: &[u8], kind: Tag) -> Option<&str> {
    let (after_explicit, explicit) = Any::from_der(value).ok()?;
    let (after_string, string) = Any::from_der(explicit.data).ok()?;
    let is_expected = explicit.class() == Class::ContextSpecific && explicit.tag() == Tag(0) && string.tag() == kind;
    let is_complete = after_explicit.is_empty() && after_string.is_empty();
    std::str::from_utf8(string.data)
        .ok()
        .filter(|_| is_expected && is_complete)
}
