//! XEP-0060: Publish-Subscribe, including collections (XEP-0248). Throughout this module, "node" means a PubSub node.
//!
//! - `request`, `event` and `errors` define requests, notifications and errors.
//! - `config` defines node configuration, and `fields` maps it to data forms.
//! - `known_nodes` covers well-known nodes whose access model is dictated by their protocol.
//! - `options` defines subscription options.

/// Defines an enum whose variants map to and from protocol strings.
macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($(#[$about])* $variant,)+ }

        impl $name {
            /// The protocol strings of all variants.
            pub const TEXTS: &'static [&'static str] = &[$($text,)+];

            /// Returns the variant's protocol string.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }

            /// Parses a protocol string. Returns `None` if it is unknown.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

mod config;
mod errors;
mod event;
mod fields;
pub mod known_nodes;
mod options;
mod request;

pub use config::{
    AccessModel, ChildrenPolicy, ItemReply, LastItem, Limit, NodeConfig, NodeFull, NodeKind, NotificationType,
    PublishModel,
};
pub use errors::{Problem, unsupported};
pub use event::{Event, PublishedItem};
pub use fields::{CHILDREN, InvalidField, UnknownFields};
pub use options::{SubscriptionKind, SubscriptionOptions};
pub use request::{NewItem, NodeRequest};

named! {
    /// An entity's affiliation with a PubSub node (XEP-0060 §4.1).
    Affiliation {
        /// Has full control.
        Owner "owner",
        /// May publish, subscribe and read.
        Publisher "publisher",
        /// May only publish.
        PublishOnly "publish-only",
        /// May subscribe and read, regardless of the access model.
        Member "member",
        /// Has only the rights granted by the access and publish models.
        None "none",
        /// Is banned.
        Outcast "outcast",
    }
}

named! {
    /// State of a subscription (XEP-0060 §4.2).
    SubscriptionState {
        /// There is no subscription.
        None "none",
        /// The subscription is awaiting an owner's approval.
        Pending "pending",
        /// The subscriber receives notifications.
        Subscribed "subscribed",
    }
}

/// Form types (XEP-0060 §16.4).
pub mod form_types {
    /// PubSub node configuration.
    pub const NODE_CONFIG: &str = "http://jabber.org/protocol/pubsub#node_config";
    /// Preconditions for publishing.
    pub const PUBLISH_OPTIONS: &str = "http://jabber.org/protocol/pubsub#publish-options";
    /// Subscription options.
    pub const SUBSCRIBE_OPTIONS: &str = "http://jabber.org/protocol/pubsub#subscribe_options";
    /// Subscription approval.
    pub const SUBSCRIBE_AUTHORIZATION: &str = "http://jabber.org/protocol/pubsub#subscribe_authorization";
    /// PubSub node metadata in service discovery.
    pub const META_DATA: &str = "http://jabber.org/protocol/pubsub#meta-data";
}
