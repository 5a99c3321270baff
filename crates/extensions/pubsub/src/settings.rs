//! Settings of nodes and services. They can change while the server runs; each request uses the current ones.

use base::settings::{Check, Properties, StaticText};

/// Limits of nodes, and the name of the services.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Users publish here for everyone (XEP-0060). For example, pubsub gives the host example.org the service
    /// pubsub.example.org. Empty: the service is off.
    #[property("pubsub.service", "Subdomain of the service", text = SUBDOMAIN)]
    #[effects(none)]
    #[default("pubsub".to_owned())]
    pub service: String,
    /// An account can create this many personal nodes, and the same number on the service.
    #[property("pubsub.max_nodes", "Maximum nodes per account", range = 1..=100_000)]
    #[default(1_000)]
    pub max_nodes: u32,
    /// A node's own settings can set a lower limit.
    #[property("pubsub.max_items", "Maximum items per node", range = 1..=1_000_000)]
    #[default(10_000)]
    pub max_items: u32,
    /// At this limit, new subscriptions are refused.
    #[property("pubsub.max_subscriptions", "Maximum subscriptions per node", range = 1..=100_000)]
    #[default(10_000)]
    pub max_subscriptions: usize,
    /// In bytes. Larger items cannot be published.
    #[property("pubsub.item_bytes", "Maximum size of an item", range = 1024..=1_048_576)]
    #[default(256 * 1024)]
    pub item_bytes: usize,
    /// An account can publish this many bytes on its personal nodes, and the same amount on the service.
    #[property("pubsub.max_bytes", "Maximum total size of items per account", range = 1024..=1_073_741_824)]
    #[default(16 * 1024 * 1024)]
    pub max_bytes: u64,
    /// Whether everybody may read vCards (XEP-0054). Then nodes that are made from a vCard are open, too.
    #[default(true)]
    pub has_public_cards: bool,
}

/// Reads the current settings.
pub(crate) type ReadSettings = Box<dyn Fn() -> Settings + Send + Sync>;

const SUBDOMAIN: Check = Check {
    allowed: StaticText("names of up to 63 lowercase letters, digits, hyphens and dots"),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = |label: &str| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_letter);
        text.is_empty() || (text.len() <= 63 && text.split('.').all(is_label))
    },
};
