//! Well-known PEP nodes whose protocols dictate their access model and item limit. They are configured correctly even
//! if a client publishes without publish options.

use super::{AccessModel, LastItem, Limit, NodeConfig};
use crate::ns;

/// A pattern that matches PEP node names.
enum NamePattern {
    Exact(&'static str),
    Prefix(&'static str),
}

/// How a well-known PEP node differs from the defaults.
struct KnownNode {
    name: NamePattern,
    access: AccessModel,
    /// Whether the PEP node holds multiple items rather than just the latest.
    has_multiple_items: bool,
    /// Whether only the owner may ever read it, regardless of the configuration a client requests.
    is_private: bool,
}

const fn public(name: NamePattern, has_multiple_items: bool) -> KnownNode {
    KnownNode {
        name,
        access: AccessModel::Open,
        has_multiple_items,
        is_private: false,
    }
}

const fn private(name: &'static str, has_multiple_items: bool) -> KnownNode {
    KnownNode {
        name: NamePattern::Exact(name),
        access: AccessModel::Whitelist,
        has_multiple_items,
        is_private: true,
    }
}

const WELL_KNOWN_NODES: &[KnownNode] = &[
    // OMEMO (XEP-0384): anyone must be able to fetch the keys to encrypt to the account.
    public(NamePattern::Prefix("eu.siacs.conversations.axolotl."), false),
    public(NamePattern::Exact("urn:xmpp:omemo:2:devices"), false),
    public(NamePattern::Exact("urn:xmpp:omemo:2:bundles"), true),
    // OpenPGP (XEP-0373).
    public(NamePattern::Prefix("urn:xmpp:openpgp:0:public-keys"), false),
    private("urn:xmpp:openpgp:0:secret-key", false),
    // Bookmarks (XEP-0402, XEP-0048), which may contain room passwords.
    private(ns::BOOKMARKS, true),
    private(ns::LEGACY_BOOKMARKS, false),
    // Read state (XEP-0490).
    private(ns::DISPLAYED, true),
];

fn find(name: &str) -> Option<&'static KnownNode> {
    WELL_KNOWN_NODES.iter().find(|node| match node.name {
        NamePattern::Exact(exact) => name == exact,
        NamePattern::Prefix(prefix) => name.starts_with(prefix),
    })
}

/// Returns the initial configuration for the PEP node `name`.
#[must_use]
pub fn initial_config(name: &str) -> NodeConfig {
    let default = NodeConfig::pep_default();
    let Some(node) = find(name) else { return default };
    let config = NodeConfig {
        access: node.access,
        ..default
    };
    match node.has_multiple_items {
        // Sending only the last item is useless when clients need all of them.
        true => NodeConfig {
            max_items: Limit::Max,
            last_item: LastItem::Never,
            ..config
        },
        false => config,
    }
}

/// Returns whether the PEP node `name` must only ever be readable by its owner.
#[must_use]
pub fn is_private(name: &str) -> bool {
    find(name).is_some_and(|known| known.is_private)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_nodes_default_to_protocol_requirements() {
        for (name, access, max_items) in [
            (
                "http://jabber.org/protocol/mood",
                AccessModel::Presence,
                Limit::Count(1),
            ),
            (
                "eu.siacs.conversations.axolotl.devicelist",
                AccessModel::Open,
                Limit::Count(1),
            ),
            (
                "eu.siacs.conversations.axolotl.bundles:42",
                AccessModel::Open,
                Limit::Count(1),
            ),
            ("urn:xmpp:omemo:2:bundles", AccessModel::Open, Limit::Max),
            (
                "urn:xmpp:openpgp:0:public-keys:1357B01865B2503C",
                AccessModel::Open,
                Limit::Count(1),
            ),
            ("urn:xmpp:bookmarks:1", AccessModel::Whitelist, Limit::Max),
            ("storage:bookmarks", AccessModel::Whitelist, Limit::Count(1)),
            ("urn:xmpp:mds:displayed:0", AccessModel::Whitelist, Limit::Max),
        ] {
            let config = initial_config(name);
            assert_eq!((config.access, config.max_items), (access, max_items), "{name}");
            assert_eq!(is_private(name), access == AccessModel::Whitelist, "{name}");
        }
    }
}
