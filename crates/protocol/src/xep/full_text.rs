//! XEP-0431: Full Text Search in MAM, which adds a keyword filter to archive queries.

use crate::{Child, Kind, Stanza, ns};

/// Name of the search field in the query form (§3.1).
pub const FIELD: &str = "{urn:xmpp:fulltext:0}fulltext";

/// Names that servers gave the search field before XEP-0431.
// COMPAT(ejabberd, M-Link and MongooseIM): in that order. Openfire's Monitoring plugin accepts the first two.
const FIELD_ALIASES: [&str; 3] = ["withtext", "search", "full-text-search"];

/// Returns whether a query form field holds search text.
#[must_use]
pub fn is_search_field(var: &str) -> bool {
    var == FIELD || FIELD_ALIASES.contains(&var)
}

/// Extracts the subject and body of a stored message for indexing. Returns `None` if it has neither, or if it is
/// encrypted, in which case the body is only a placeholder.
#[must_use]
pub fn searchable_text(xml: &[u8]) -> Option<String> {
    let message = Stanza::parse(xml).ok()?;
    if !matches!(message.kind, Kind::Message(_)) || message.has("encryption", ns::ENCRYPTION) {
        return None;
    }
    let is_text = |child: &&Child| child.is("body", ns::CLIENT) || child.is("subject", ns::CLIENT);
    let texts: Vec<String> = message.children.iter().filter(is_text).map(Child::text).collect();
    (!texts.is_empty()).then(|| texts.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unencrypted_messages_are_searchable() {
        for (xml, expected) in [
            (
                "<message><subject>Balcony</subject><body>Ay &amp; me</body></message>",
                Some("Balcony Ay & me"),
            ),
            ("<message><thread>1</thread></message>", None),
            (
                "<message><body>encrypted</body><encryption xmlns='urn:xmpp:eme:0' namespace='x'/></message>",
                None,
            ),
            ("<presence><body>x</body></presence>", None),
            ("not XML", None),
        ] {
            assert_eq!(searchable_text(xml.as_bytes()).as_deref(), expected, "{xml}");
        }
    }
}
