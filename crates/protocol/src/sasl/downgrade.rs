//! XEP-0474 (0.5.0): SASL SCRAM Downgrade Protection, and XEP-0515 (0.1.0): TLS Channel-Binding Downgrade Protection.
//!
//! The server-first-message carries a hash of the advertised mechanisms. Because the SCRAM proof covers that message,
//! an attacker cannot strip a mechanism without the client noticing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::scram::Hash;

/// The advertised mechanisms, channel binding types and TLS version of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Offer<'a> {
    /// Mechanisms advertised for the SASL profile in use, in any order.
    pub mechanisms: &'a [&'a str],
    /// Advertised channel binding types (XEP-0440), if any.
    pub channel_bindings: Option<&'a [&'a str]>,
    /// TLS version number, such as `0x0304`. `None` if it is unknown or the connection is unencrypted.
    pub tls_version: Option<u16>,
}

/// Formats the `h` and `t` attributes for a server-first-message, each with a leading comma.
#[must_use]
pub fn attributes(hash: Hash, offer: Offer<'_>) -> String {
    let digest = hash.digest(offer.hash_input().as_bytes());
    let mut attributes = format!(",h={}", STANDARD.encode(&*digest));
    if let Some(version) = offer.tls_version {
        attributes.push_str(&format!(",t={version:04x}"));
    }
    attributes
}

impl Offer<'_> {
    /// Builds the string to hash (XEP-0474 §5.1). Each list is sorted by octet value and joined with U+001E, and the
    /// lists are separated by U+001F.
    fn hash_input(self) -> String {
        let mut text = join_sorted(self.mechanisms);
        if let Some(channel_bindings) = self.channel_bindings {
            text.push('\x1f');
            text.push_str(&join_sorted(channel_bindings));
        }
        text
    }
}

fn join_sorted(names: &[&str]) -> String {
    let mut names = names.to_vec();
    names.sort_unstable();
    names.join("\x1e")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_match_xep_0474_and_xep_0515_examples() {
        let offer = Offer {
            mechanisms: &["SCRAM-SHA-1-PLUS", "SCRAM-SHA-1"],
            channel_bindings: Some(&["tls-server-end-point", "tls-exporter"]),
            tls_version: Some(0x0304),
        };
        assert_eq!(attributes(Hash::Sha1, offer), ",h=G6k/rBLDqgOhRRaCuuatSDFkJ08=,t=0304");
    }

    #[test]
    fn offer_without_channel_binding_has_one_list() {
        let offer = Offer {
            mechanisms: &["PLAIN", "EXTERNAL"],
            channel_bindings: None,
            tls_version: None,
        };
        assert_eq!(offer.hash_input(), "EXTERNAL\u{1e}PLAIN");
        assert!(!attributes(Hash::Sha256, offer).contains(",t="));
    }
}
