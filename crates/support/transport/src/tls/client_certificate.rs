//! Client certificates and their subject alternative names (SANs).

use sha2::{Digest, Sha256};
use x509_parser::asn1_rs::{Any, Class, Tag, oid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

use super::certificate_info::name_covers;
use super::certificates::normalize_domain;

/// Maximum number of SANs read per type.
const MAX_NAMES: usize = 100;
/// Maximum length of a name in bytes, equal to the maximum JID length.
const MAX_NAME_BYTES: usize = 3071;

/// A certificate for which the client has proven possession of the private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// Result of chain verification.
    pub verdict: Verdict,
    /// SHA-256 fingerprint that identifies the certificate.
    pub fingerprint: [u8; 32],
    /// JIDs from id-on-xmppAddr SANs (RFC 6120 §13.7.1.4), without normalization.
    pub xmpp_addresses: Vec<String>,
    /// dNSName SANs, lowercased.
    pub dns_names: Vec<String>,
    /// SRVName SANs (RFC 4985), such as `_xmpp-server.example.org`.
    pub srv_names: Vec<String>,
}

/// The result of verifying a client's certificate chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Trusted for client authentication.
    Client,
    /// Trusted for server authentication only. This suffices for s2s, because public CAs no longer issue client
    /// certificates, but not for user logins.
    ServerOnly,
    /// Untrusted or outside its validity period, with a reason for logging.
    Untrusted(String),
}

impl ClientCertificate {
    /// Returns whether the certificate is trusted and identifies the server for `domain`. The clientAuth key usage is
    /// not required.
    pub fn is_for_server(&self, domain: &str) -> bool {
        !matches!(self.verdict, Verdict::Untrusted(_)) && self.identifies_server(domain)
    }

    /// Returns whether a dNSName, SRVName or xmppAddr identifies the XMPP server for `domain` (RFC 6120 §13.7.1.2).
    pub(super) fn identifies_server(&self, domain: &str) -> bool {
        let domain = normalize_domain(domain);
        let service = format!("_xmpp-server.{domain}");
        let is_domain = |address: &String| !address.contains(['@', '/']) && normalize_domain(address) == domain;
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

    /// Populates the SAN lists, leaving them empty if the certificate cannot be parsed.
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
                    decode_explicit_string(value, Tag::Utf8String)
                        .iter()
                        .for_each(|jid| add_name(&mut self.xmpp_addresses, jid));
                }
                // id-on-dnsSRV: IA5String
                GeneralName::OtherName(kind, value) if *kind == oid!(1.3.6.1.5.5.7.8.7) => {
                    decode_explicit_string(value, Tag::Ia5String)
                        .iter()
                        .for_each(|name| add_name(&mut self.srv_names, &name.to_ascii_lowercase()));
                }
                _ => {}
            }
        }
    }
}

fn add_name(names: &mut Vec<String>, name: &str) {
    if names.len() < MAX_NAMES && !name.is_empty() && name.len() <= MAX_NAME_BYTES {
        names.push(name.to_owned());
    }
}

/// Decodes the string inside `[0] EXPLICIT`, or returns `None` if it has the wrong type or trailing data.
fn decode_explicit_string(value: &[u8], kind: Tag) -> Option<&str> {
    let (after_explicit, explicit) = Any::from_der(value).ok()?;
    let (after_string, string) = Any::from_der(explicit.data).ok()?;
    let is_expected = explicit.class() == Class::ContextSpecific && explicit.tag() == Tag(0) && string.tag() == kind;
    let is_complete = after_explicit.is_empty() && after_string.is_empty();
    if !is_expected || !is_complete {
        return None;
    }
    std::str::from_utf8(string.data).ok()
}
