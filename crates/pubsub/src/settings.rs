//! Settings of nodes and services. They can change while the server runs; each request uses the current ones.

use setting::{Check, Properties, StaticText};

/// Limits of nodes, and the name of the services.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Subdomain of each host at which users publish for everybody (XEP-0060), as pubsub in pubsub.example.org. Empty:
    /// there is no such service.
    #[property("pubsub.service", "First part of the service’s domain", text = SUBDOMAIN)]
    #[default("pubsub".to_owned())]
    pub service: String,
    /// Nodes that one account can create for itself, and as many at the service.
    #[property("pubsub.max_nodes", "Maximum number of nodes of an account", range = 1..=100_000)]
    #[default(1_000)]
    pub max_nodes: u32,
    /// Items of one node.
    #[property("pubsub.max_items", "Maximum number of items of a node", range = 1..=1_000_000)]
    #[default(10_000)]
    pub max_items: u32,
    /// Subscriptions to one node.
    #[property("pubsub.max_subscriptions", "Maximum number of subscriptions of a node", range = 1..=100_000)]
    #[default(10_000)]
    pub max_subscriptions: usize,
    /// Maximum size of one published item, in bytes.
    #[property("pubsub.item_bytes", "Maximum size of an item", range = 1024..=1_048_576)]
    #[default(256 * 1024)]
    pub item_bytes: usize,
    /// Bytes of all items that one account publishes for itself, and as many at the service.
    #[property("pubsub.max_bytes", "Maximum size of all items of an account", range = 1024..=1_073_741_824)]
    #[default(16 * 1024 * 1024)]
    pub max_bytes: u64,
    /// Whether everybody may read vCards (XEP-0054). Then nodes that are made from a vCard are open, too.
    #[default(true)]
    pub has_public_cards: bool,
}

/// Reads the current settings.
pub(crate) type ReadSettings = Box<dyn Fn() -> Settings + Send + Sync>;

const SUBDOMAIN: Check = Check {
    allowed: StaticText("names of small letters, digits, hyphens and dots, of up to 63 characters"),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = |label: &str| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_letter);
        text.is_empty() || (text.len() <= 63 && text.split('.').all(is_label))
    },
};
