//! Real-time blocklists (RTBL): PubSub nodes (XEP-0060) with one item per blocked sender.
//!
//! No XEP specifies the format. The item ID is a bare JID, a domain, or the hex-encoded SHA-256 hash of either. The
//! payload is ignored.

use protocol::{Jid, jid::registrable_domain};
use sha2::{Digest as _, Sha256};
use storage::JidHash;

/// Returns the SHA-256 hash of a bare JID or domain.
#[must_use]
pub fn hash(text: &str) -> JidHash {
    Sha256::digest(text).into()
}

/// Parses an item ID into a list entry. Returns `None` unless the ID is a hash, bare JID or domain.
#[must_use]
pub fn parse_entry(id: &str) -> Option<JidHash> {
    let parse_bare_jid = || id.parse::<Jid>().ok().filter(Jid::is_bare);
    from_hex(id).or_else(|| parse_bare_jid().map(|jid| hash(jid.as_str())))
}

/// Returns every entry that would block a sender: its bare JID, its domain, and each parent up to the registrable
/// domain. Stopping there prevents a list from blocking all of `org`.
///
/// Internationalized domains are included in both Unicode and ASCII form, since a list may have hashed either.
pub(super) fn entries_for(local: Option<&str>, domain: &str) -> Vec<JidHash> {
    let ascii = (!domain.is_ascii()).then(|| idna::domain_to_ascii(domain).ok());
    let parent_count = label_count(domain) - label_count(registrable_domain(domain));
    let mut entries = Vec::new();
    for form in [Some(domain), ascii.flatten().as_deref()].into_iter().flatten() {
        entries.extend(local.map(|local| hash(&format!("{local}@{form}"))));
        entries.extend(with_parents(form).take(parent_count + 1).map(hash));
    }
    entries
}

/// Iterates over `domain` and its parent domains, longest first.
pub(super) fn with_parents(domain: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(domain), |domain| Some(domain.split_once('.')?.1))
}

fn label_count(domain: &str) -> usize {
    domain.split('.').count()
}

fn from_hex(text: &str) -> Option<JidHash> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else {
        return None;
    };
    let bytes = pairs.iter().map(|[high, low]| Some(digit(*high)? * 16 + digit(*low)?));
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn hex(text: &str) -> String {
        hash(text).map(|byte| format!("{byte:02x}")).concat()
    }

    #[test]
    fn item_blocks_jid_or_domain_and_subdomains() {
        // From `printf example.org | sha256sum`.
        let example_org = "bfabc37432958b063360d3ad6461c9c4735ae7f8edd46592a5e0f01452b2e4b5";
        for (id, sender, expected) in [
            (example_org.to_owned(), "eve@example.org", true),
            (example_org.to_uppercase(), "eve@chat.example.org", true),
            (example_org.to_owned(), "eve@badexample.org", false),
            (hex("eve@example.org"), "Eve@example.org/phone", true),
            (hex("eve@example.org"), "adam@example.org", false),
            (hex("eve@xn--bcher-kva.example"), "eve@bücher.example", true),
            (hex("bücher.example"), "eve@xn--bcher-kva.example", true),
            ("Example.ORG.".to_owned(), "example.org", true),
            ("xn--bcher-kva.example".to_owned(), "eve@a.bücher.example", true),
            ("org".to_owned(), "eve@example.org", false),
            ("co.uk".to_owned(), "eve@example.co.uk", false),
        ] {
            let jid: Jid = sender.parse().unwrap();
            let is_blocked = entries_for(jid.local(), jid.domain()).contains(&parse_entry(&id).unwrap());
            assert_eq!(is_blocked, expected, "{id} {sender}");
        }
        for id in ["", "two words", "eve@example.org/phone"] {
            assert_eq!(parse_entry(id), None, "{id}");
        }
    }
}
