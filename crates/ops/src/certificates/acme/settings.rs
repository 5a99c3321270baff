//! Settings for automatic certificate orders.

use setting::{Check, Properties, SHORT, StaticText};
use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

/// Directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Directory of Let's Encrypt for tests. No client trusts its certificates.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

/// Properties `acme.…`.
#[derive(Clone, PartialEq, Eq, Properties)]
pub struct AcmeSettings {
    /// Whether certificates are ordered at an authority (RFC 8555) and renewed when a third of their time is left. Turn
    /// it on from the certificates page or by hearth certificate acme on: nothing is ordered before somebody has agreed
    /// to the authority's terms.
    #[property("acme.enabled", "Order and renew certificates")]
    pub is_enabled: bool,
    /// The address of the authority's directory. The system's root certificates, or those of tls.trust, must include
    /// one for the authority's own web server.
    #[property("acme.directory_url", "Address of the certificate authority", text = DIRECTORY)]
    #[default(LETS_ENCRYPT.to_owned())]
    pub directory: String,
    /// Mail address for messages from the authority about problems. Empty: none.
    #[property("acme.contact", "Mail address for the authority", text = MAIL)]
    pub contact: String,
    /// Hosts that certificates are ordered for. Empty: all hosts. Hosts with a certificate from the configuration are
    /// skipped.
    #[property("acme.hosts", "Hosts that get certificates", list = crate::logins::HOST_NAMES)]
    pub hosts: Vec<String>,
    /// ID of the key that binds the ACME account to an existing account at the authority (external account binding).
    /// Empty: no binding.
    #[property("acme.eab_key_id", "ID of the account binding key (EAB)", text = SHORT)]
    pub binding_id: String,
    /// Key for external account binding, from the authority, in base64.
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
    allowed: StaticText("an https address, as \"https://ca.example.org/directory\""),
    is_allowed: |text| {
        let place = text.strip_prefix("https://");
        text.len() <= 1000
            && place.is_some_and(|place| !place.is_empty() && !place.starts_with('/') && !place.contains('@'))
            && text.bytes().all(|byte| byte.is_ascii_graphic())
    },
};
const MAIL: Check = Check {
    allowed: StaticText("one mail address, as \"admin@example.org\", or nothing"),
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
