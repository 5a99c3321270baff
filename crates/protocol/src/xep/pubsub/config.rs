//! PubSub node configuration (XEP-0060 §16.4.4, XEP-0248 §7).

named! {
    /// The type of a PubSub node.
    NodeKind {
        /// Contains items.
        Leaf "leaf",
        /// Contains other nodes.
        Collection "collection",
    }
}

named! {
    /// Who may subscribe and retrieve items (XEP-0060 §4.5).
    AccessModel {
        /// Any entity.
        Open "open",
        /// Entities subscribed to the owner's presence.
        Presence "presence",
        /// Contacts in the allowed roster groups.
        Roster "roster",
        /// Subscribers that an owner has approved.
        Authorize "authorize",
        /// Members only.
        Whitelist "whitelist",
    }
}

named! {
    /// Who may publish items.
    PublishModel {
        /// Only entities whose affiliation allows publishing.
        Publishers "publishers",
        /// Subscribers as well as publishers.
        Subscribers "subscribers",
        /// Any entity.
        Open "open",
    }
}

named! {
    /// When the last published item is sent to a subscriber.
    LastItem {
        /// Never sent automatically.
        Never "never",
        /// On subscribing.
        OnSubscription "on_sub",
        /// On subscribing, and whenever the subscriber comes online.
        OnSubscriptionAndPresence "on_sub_and_presence",
    }
}

named! {
    /// What happens when an item is published to a full PubSub node.
    NodeFull {
        /// The oldest item is removed, and subscribers are notified.
        RetractOldest "retract-oldest",
        /// The oldest item is removed silently.
        DiscardOldest "discard-oldest",
        /// The new item is rejected.
        Reject "reject",
    }
}

named! {
    /// The message type used for notifications.
    NotificationType {
        /// Not stored for offline users.
        Headline "headline",
        /// Stored for offline users.
        Normal "normal",
    }
}

named! {
    /// Whether items reveal their publisher.
    ItemReply {
        /// The publisher's JID is omitted.
        None "none",
        /// The publisher's JID is included.
        Publisher "publisher",
    }
}

named! {
    /// Who may add children to a collection.
    ChildrenPolicy {
        /// Any entity may add PubSub nodes that it owns.
        All "all",
        /// Only the collection's owners.
        Owners "owners",
    }
}

/// A numeric limit that can defer to the server's maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The highest value the server allows (`max` on the wire).
    Max,
    /// An explicit value of at least 1.
    Count(u32),
}

impl Limit {
    /// Returns the effective limit, capped at the server's maximum.
    #[must_use]
    pub fn capped_at(self, max: u32) -> u32 {
        match self {
            Self::Max => max,
            Self::Count(count) => count.min(max),
        }
    }
}

/// The configuration of a PubSub node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// Whether this is a leaf or a collection.
    pub kind: NodeKind,
    /// Human-readable title.
    pub title: String,
    /// Human-readable description.
    pub description: String,
    /// Payload type, usually given as a namespace.
    pub payload_type: String,
    /// Language of the items.
    pub language: String,
    /// JIDs to contact with questions.
    pub contacts: Vec<String>,
    /// Name of the parent collection, or empty if there is none.
    pub collection: String,
    /// Who may add children. Collections only.
    pub children_policy: ChildrenPolicy,
    /// Maximum number of children. Collections only.
    pub max_children: Limit,
    /// Who may subscribe and retrieve items.
    pub access: AccessModel,
    /// The groups allowed under [`AccessModel::Roster`].
    pub roster_groups: Vec<String>,
    /// Who may publish items.
    pub publish_model: PublishModel,
    /// Whether subscription requests are accepted.
    pub allows_subscriptions: bool,
    /// Whether items are persisted. If not, only the last item is kept.
    pub persists_items: bool,
    /// Maximum number of items to store.
    pub max_items: Limit,
    /// Item lifetime in seconds. With `Max`, items never expire.
    pub item_expire: Limit,
    /// What happens on publishing once `max_items` is reached.
    pub node_full: NodeFull,
    /// Whether items reveal their publisher.
    pub item_reply: ItemReply,
    /// Whether subscribers are notified at all.
    pub delivers_notifications: bool,
    /// Whether notifications contain the payload.
    pub delivers_payloads: bool,
    /// Whether subscribers are notified of configuration changes.
    pub notifies_config: bool,
    /// Whether subscribers are notified of the node's deletion.
    pub notifies_delete: bool,
    /// Whether subscribers are notified of retracted items.
    pub notifies_retract: bool,
    /// Whether owners are notified of subscription changes.
    pub notifies_subscriptions: bool,
    /// The message type used for notifications.
    pub notification_type: NotificationType,
    /// When the last published item is sent to a subscriber.
    pub last_item: LastItem,
}

impl NodeConfig {
    /// Returns the default configuration for a PEP node (XEP-0163 §5).
    ///
    /// Configurations are stored as a diff against these defaults, so changing them also affects existing PEP nodes.
    #[must_use]
    pub fn pep_default() -> Self {
        Self {
            kind: NodeKind::Leaf,
            title: String::new(),
            description: String::new(),
            payload_type: String::new(),
            language: String::new(),
            contacts: Vec::new(),
            collection: String::new(),
            children_policy: ChildrenPolicy::Owners,
            max_children: Limit::Max,
            access: AccessModel::Presence,
            roster_groups: Vec::new(),
            publish_model: PublishModel::Publishers,
            allows_subscriptions: true,
            persists_items: true,
            max_items: Limit::Count(1),
            item_expire: Limit::Max,
            node_full: NodeFull::RetractOldest,
            item_reply: ItemReply::None,
            delivers_notifications: true,
            delivers_payloads: true,
            notifies_config: false,
            notifies_delete: true,
            notifies_retract: true,
            notifies_subscriptions: false,
            notification_type: NotificationType::Headline,
            last_item: LastItem::OnSubscriptionAndPresence,
        }
    }

    /// Returns the default configuration on a PubSub service.
    ///
    /// As with [`NodeConfig::pep_default`], changing these defaults also affects existing PubSub nodes.
    #[must_use]
    pub fn service_default() -> Self {
        Self {
            access: AccessModel::Open,
            max_items: Limit::Max,
            last_item: LastItem::OnSubscription,
            ..Self::pep_default()
        }
    }
}
