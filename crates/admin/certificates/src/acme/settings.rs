//! Settings for automatic certificate orders.

use base::settings::{Check, Properties, SHORT, StaticText};
use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

/// Directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Directory of Let's Encrypt for tests. No client trusts its certificates.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

/// Properties `acme.…`.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(Outbound)]
pub struct AcmeSettings {
    /// Certificates are ordered from a certificate authority (RFC 8555) and renewed when a third of their lifetime is
    /// left. Nothing is ordered until somebody agrees to the authority's terms, so turn this on from the Certificates
    /// page or with hearth certificate acme enable.
    #[property("acme.enabled", "Order and renew certificates")]
    pub is_enabled: bool,
    /// The URL of the authority's ACME directory. Its web server must be trusted by the system's root certificates or
    /// by those in tls.trust.
    #[property("acme.directory_url", "Address of the certificate authority", text = DIRECTORY)]
    #[effects(LastingAccess, Outbound)]
    #[default(LETS_ENCRYPT.to_owned())]
    pub directory: String,
    /// Optional. The authority reports problems to this address.
    #[property("acme.contact", "Mail address for the authority", text = MAIL)]
    pub contact: String,
    /// Leave empty for all hosts. Hosts whose certificate is set in the configuration are skipped.
    #[property("acme.hosts", "Hosts that get certificates", list = ops::access::HOST_NAMES)]
    pub hosts: Vec<String>,
    /// Links the ACME account to your existing account with the authority (external account binding). Leave empty for
    /// no binding.
    #[property("acme.eab_key_id", "ID of the account binding key (EAB)", text = SHORT)]
    pub binding_id: String,
    /// Provided by the authority, in base64.
    #[property("acme.eab_secret", "Account binding key (EAB)", text = BASE64)]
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
    /// Whether certificates are ordered for this host.
    #[must_use]
    pub fn wants(&self, host: &str) -> bool {
        self.is_enabled && (self.hosts.is_empty() || self.hosts.iter().any(|wanted| wanted.eq_ignore_ascii_case(host)))
    }
}

const BASE64: Check = Check {
    allowed: StaticText("a key in base64, of up to 1000 characters"),
    is_allowed: |text| text.is_empty() || text.len() <= 1000 && binding_key(text).is_some(),
};
const DIRECTORY: Check = Check {
    allowed: StaticText("an https address, such as \"https://ca.example.org/directory\""),
    is_allowed: |text| {
        let place = text.strip_prefix("https://");
        text.len() <= 1000
            && place.is_some_and(|place| !place.is_empty() && !place.starts_with('/') && !place.contains('@'))
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};
const MAIL: Check = Check {
    allowed: StaticText("one mail address, such as \"admin@example.org\", or nothing"),
    is_allowed: |text| {
        let is_address = |(local, host): (&str, &str)| !local.is_empty() && !host.is_empty() && !host.contains('@');
        let is_plain = text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b",;<>?&\"".contains(&byte));
        text.is_empty() || text.len() <= 254 && is_plain && text.split_once('@').is_some_and(is_address)
    },
};

/// Decodes the key for external account binding. Authorities write it in base64url, some in base64.
#[must_use]
pub fn binding_key(text: &str) -> Option<Vec<u8>> {
    let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty())
}
