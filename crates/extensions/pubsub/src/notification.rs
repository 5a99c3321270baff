//! The outcome of a request: its response and the notifications it triggers.

use std::{collections::HashMap, sync::Arc};

use protocol::{
    Element, Jid, Stanza,
    xep::pubsub::{Affiliation, Event, SubscriptionOptions, SubscriptionState},
};
use storage::{PubsubSubscription, PubsubTransaction, StorageError};

use crate::{
    call::RequestContext,
    fan_out,
    node::{self, Node},
};

/// Maximum number of ancestor collections that a node may have. Notifications ignore any ancestors beyond this limit.
pub(crate) const MAX_DEPTH: usize = 8;

/// The stanzas to send after a successful request.
#[derive(Default)]
pub(crate) struct Outcome {
    /// Payload of the IQ result.
    pub(crate) response: Option<Element>,
    /// Notifications to send after the response.
    pub(crate) notifications: Vec<Notification>,
    /// Individually addressed messages, to send after the notifications.
    pub(crate) messages: Vec<Stanza>,
    /// Subscription notices for the node's owners.
    pub(crate) owner_notices: Option<OwnerMessages>,
}

/// Messages for a node's owners. The requester did not choose these recipients, so the messages count against
/// `charged_jid`'s limits.
pub(crate) struct OwnerMessages {
    /// The JID whose limits these messages count against. See
    /// [`Owner::charged_jid`](crate::owner::Owner::charged_jid).
    pub(crate) charged_jid: Jid,
    pub(crate) messages: Vec<Stanza>,
}

impl OwnerMessages {
    pub(crate) async fn send(self, ctx: &RequestContext<'_>) {
        let cx = ctx.cx.on_behalf_of(&self.charged_jid);
        for message in self.messages {
            fan_out::send(&cx, &ctx.actor.jid, message).await;
        }
    }
}

impl From<Element> for Outcome {
    fn from(response: Element) -> Self {
        Self {
            response: Some(response),
            ..Self::default()
        }
    }
}

impl Outcome {
    pub(crate) fn with_notifications(mut self, notifications: impl IntoIterator<Item = Notification>) -> Self {
        self.notifications.extend(notifications);
        self
    }
}

/// An event on a node, and its potential recipients.
pub(crate) struct Notification {
    pub(crate) node: Node,
    pub(crate) event: Event,
    pub(crate) audience: Arc<Audience>,
}

/// A snapshot of a node's subscribers and affiliations at the time of a change.
#[derive(Default)]
pub(crate) struct Audience {
    affiliations: HashMap<String, Affiliation>,
    /// Direct subscribers.
    pub(crate) subscribers: Vec<Subscriber>,
    /// Ancestor collections and their subscribers, innermost first.
    pub(crate) collections: Vec<(String, Vec<Subscriber>)>,
}

/// An entity with an active subscription.
pub(crate) struct Subscriber {
    pub(crate) jid: Jid,
    pub(crate) options: SubscriptionOptions,
}

impl Audience {
    /// Loads the node's audience within the current transaction.
    pub(crate) async fn load(tx: &mut PubsubTransaction, node: &Node) -> Result<Arc<Self>, StorageError> {
        let affiliations = tx.affiliations(&node.stored).await?;
        let affiliations = affiliations.into_iter().map(|row| {
            let affiliation = node::parse_affiliation(Some(&row.affiliation));
            (row.jid, affiliation)
        });
        let mut audience = Self {
            affiliations: affiliations.collect(),
            subscribers: subscribers(tx.subscriptions(&node.stored).await?),
            collections: Vec::new(),
        };

        let mut parent = tx.parent(&node.stored).await?;
        while audience.collections.len() < MAX_DEPTH
            && let Some(collection) = parent
        {
            let found = subscribers(tx.subscriptions(&collection).await?);
            parent = tx.parent(&collection).await?;
            audience.collections.push((collection.name, found));
        }
        Ok(Arc::new(audience))
    }

    /// Returns the number of subscribers, including those of ancestor collections.
    pub(crate) fn count(&self) -> usize {
        let inherited = self.collections.iter().map(|(_, subscribers)| subscribers.len());
        self.subscribers.len() + inherited.sum::<usize>()
    }

    pub(crate) fn affiliation(&self, bare_jid: &str) -> Affiliation {
        self.affiliations.get(bare_jid).copied().unwrap_or(Affiliation::None)
    }

    /// Returns the bare JIDs of the node's owners, excluding the implicit owner of a PEP node.
    pub(crate) fn owners(&self) -> impl Iterator<Item = &str> {
        let owners = self
            .affiliations
            .iter()
            .filter(|(_, affiliation)| **affiliation == Affiliation::Owner);
        owners.map(|(jid, _)| jid.as_str())
    }
}

fn subscribers(stored: Vec<PubsubSubscription>) -> Vec<Subscriber> {
    let subscribed = stored
        .into_iter()
        .filter(|row| row.state == SubscriptionState::Subscribed.as_str());
    let subscribers = subscribed.filter_map(|row| {
        Some(Subscriber {
            jid: row.jid.parse().ok()?,
            options: SubscriptionOptions::from_stored(&row.options),
        })
    });
    subscribers.collect()
}
