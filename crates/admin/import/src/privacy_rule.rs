//! Decides which privacy list rules (XEP-0016) become blocklist entries.

use protocol::Element;

/// Returns whether an `<item/>` denies enough kinds of stanza to count as a block. Namespaces are ignored.
pub(crate) fn is_block(rule: &Element) -> bool {
    // A rule that names no stanza kinds applies to all of them.
    // COMPAT(Spark, 3.0): "Block contact" names only messages and outbound presence.
    let names = |kind: &str| rule.elements().any(|child| child.name == kind);
    let is_complete = rule.elements().next().is_none() || names("message") && names("presence-out");
    rule.get("action") == Some("deny") && is_complete
}
