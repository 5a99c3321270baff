//! ACME properties and their validation.

use base::settings::{Check, Properties, SHORT, StaticText};
use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

/// Let's Encrypt's production directory.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Let's Encrypt's staging directory, for testing. Clients do not trust its certificates.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

/// Values of the `acme.*` properties.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(Outbound)]
pub struct AcmeSettings {
    /// Obtains certificates from a CA through ACME (RFC 8555) and renews them when a third of their lifetime remains.
    /// Nothing is ordered until the CA's terms of service are accepted, so enable this from the Certificates page or
    /// with hearth certificate acme enable.
    #[property("acme.enabled", "Order and renew certificates")]
    pub is_enabled: bool,
    /// The CA's ACME directory URL. Its TLS certificate must chain to a system root or to a CA in tls.trust.
    #[property("acme.directory_url", "ACME directory URL", text = DIRECTORY)]
    #[effects(PersistentAccess, Outbound)]
    #[default(LETS_ENCRYPT.to_owned())]
    pub directory: String,
    /// Optional email address that the CA reports problems to.
    #[property("acme.contact", "ACME contact email", text = MAIL)]
    pub contact: String,
    /// Certificates are ordered for these hosts, or for all hosts if the list is empty. Hosts whose certificate is set
    /// in the configuration are skipped.
    #[property("acme.hosts", "Hosts to order certificates for", list = ops::access::HOST_NAMES)]
    pub hosts: Vec<String>,
    /// Links the ACME account to your existing account with the CA (external account binding). Leave empty if not
    /// required.
    #[property("acme.eab_key_id", "External account binding (EAB) key ID", text = SHORT)]
    pub binding_id: String,
    /// The base64-encoded key provided by the CA.
    #[property("acme.eab_secret", "External account binding (EAB) key", text = BASE64)]
    pub binding_secret: String,
}

impl fmt::Debug for AcmeSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcmeSettings")
            .field("is_enabled", &self.is_enabled)
            .field("directory", &self.directory)
            .field("contact", &self.contact)
            .field("hosts", &self.hosts)
            .field("binding_id", &self.binding_id)
            .finish_non_exhaustive()
    }
}

impl AcmeSettings {
    /// Returns whether certificates should be ordered for `host`.
    #[must_use]
    pub fn is_enabled_for(&self, host: &str) -> bool {
        self.is_enabled && (self.hosts.is_empty() || self.hosts.iter().any(|listed| listed.eq_ignore_ascii_case(host)))
    }
}

const BASE64: Check = Check {
    allowed: StaticText("a base64 key of up to 1000 characters"),
    is_allowed: |text| text.is_empty() || text.len() <= 1000 && decode_binding_key(text).is_some(),
};
const DIRECTORY: Check = Check {
    allowed: StaticText("an https URL, such as \"https://ca.example.org/directory\""),
    is_allowed: |text| {
        let rest = text.strip_prefix("https://");
        text.len() <= 1000
            && rest.is_some_and(|rest| !rest.is_empty() && !rest.starts_with('/') && !rest.contains('@'))
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};
const MAIL: Check = Check {
    allowed: StaticText("an email address, such as \"admin@example.org\", or an empty string"),
    is_allowed: |text| {
        let is_address = |(local, host): (&str, &str)| !local.is_empty() && !host.is_empty() && !host.contains('@');
        let is_plain = text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b",;<>?&\"".contains(&byte));
        text.is_empty() || text.len() <= 254 && is_plain && text.split_once('@').is_some_and(is_address)
    },
};

/// Decodes an external account binding key. Most CAs use base64url, but some use standard base64.
#[must_use]
pub fn decode_binding_key(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty())
}
