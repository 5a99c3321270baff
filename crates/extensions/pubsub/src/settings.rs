//! PubSub settings. They can change at runtime, and each request reads the current values.

use base::settings::{Check, Properties, StaticText};

/// Node limits and the service subdomain.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Subdomain of the PubSub service (XEP-0060), where users can publish to anyone. For example, "pubsub" runs the
    /// service for example.org at pubsub.example.org. Leave empty to disable the service.
    #[property("pubsub.service", "Service subdomain", text = SUBDOMAIN)]
    #[effects(none)]
    #[default("pubsub".to_owned())]
    pub service: String,
    /// Maximum number of PubSub nodes an account can create. Applies separately to PEP and to the service.
    #[property("pubsub.max_nodes", "Maximum PubSub nodes per account", range = 1..=100_000)]
    #[default(1_000)]
    pub max_nodes: u32,
    /// An individual PubSub node can be configured with a lower limit.
    #[property("pubsub.max_items", "Maximum items per PubSub node", range = 1..=1_000_000)]
    #[default(10_000)]
    pub max_items: u32,
    /// New subscriptions are rejected once a PubSub node reaches this limit.
    #[property("pubsub.max_subscriptions", "Maximum subscriptions per PubSub node", range = 1..=100_000)]
    #[default(10_000)]
    pub max_subscriptions: usize,
    /// Items larger than this many bytes cannot be published.
    #[property("pubsub.item_bytes", "Maximum item size", range = 1024..=1_048_576)]
    #[default(256 * 1024)]
    pub item_bytes: usize,
    /// Storage quota in bytes for an account's published items. Applies separately to PEP and to the service.
    #[property("pubsub.max_bytes", "Maximum total size of items per account", range = 1024..=1_073_741_824)]
    #[default(16 * 1024 * 1024)]
    pub max_bytes: u64,
    /// Whether vCards (XEP-0054) are public. If so, nodes created from a vCard get the open access model.
    #[default(true)]
    pub has_public_vcards: bool,
}

/// Reads the current settings.
pub(crate) type SettingsReader = Box<dyn Fn() -> Settings + Send + Sync>;

const SUBDOMAIN: Check = Check {
    allowed: StaticText("a name of up to 63 lowercase letters, digits, hyphens and dots"),
    is_allowed: |text| {
        let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_label = |label: &str| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_letter);
        text.is_empty() || (text.len() <= 63 && text.split('.').all(is_label))
    },
};
