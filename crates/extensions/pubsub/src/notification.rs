//! Results of a request: its answer, and notifications for those who follow the node.

use std::{collections::HashMap, sync::Arc};

use protocol::{
    Element, Jid, Stanza,
    xep::pubsub::{Affiliation, Event, SubscriptionOptions, SubscriptionState},
};
use storage::{PubsubChange, PubsubSubscription, StorageError};

use crate::{
    announce,
    call::Call,
    node::{self, Node},
};

/// Collections above a node whose subscribers get its notifications. A collection that is nested deeper is not found.
const DEPTH_MAX: usize = 8;

/// Result of a request.
#[derive(Default)]
pub(crate) struct Done {
    /// Payload of the answer.
    pub(crate) answer: Option<Element>,
    /// Notifications to send after the answer.
    pub(crate) notifications: Vec<Notification>,
    /// Messages for single entities, to send after the notifications.
    pub(crate) messages: Vec<Stanza>,
    /// Messages that tell the owners of the node about a subscription.
    pub(crate) to_owners: Option<ToOwners>,
}

/// Messages for the owners of a node. The sender of the request has not chosen these recipients.
pub(crate) struct ToOwners {
    /// See [`Owner::responsible_for`](crate::owner::Owner::responsible_for).
    pub(crate) responsible: Jid,
    pub(crate) messages: Vec<Stanza>,
}

impl ToOwners {
    pub(crate) async fn send(self, call: &Call<'_>) {
        let cx = call.cx.on_behalf_of(&self.responsible);
        for message in self.messages {
            announce::send(&cx, &call.actor.jid, message).await;
        }
    }
}

impl From<Element> for Done {
    fn from(answer: Element) -> Self {
        Self {
            answer: Some(answer),
            ..Self::default()
        }
    }
}

impl Done {
    /// Adds notifications.
    pub(crate) fn with(mut self, notifications: impl IntoIterator<Item = Notification>) -> Self {
        self.notifications.extend(notifications);
        self
    }
}

/// Something has happened to a node.
pub(crate) struct Notification {
    pub(crate) node: Node,
    pub(crate) event: Event,
    pub(crate) audience: Arc<Audience>,
}

/// Entities that may follow a node, at the time of a change.
#[derive(Default)]
pub(crate) struct Audience {
    affiliations: HashMap<String, Affiliation>,
    /// Subscribers of the node.
    pub(crate) subscribers: Vec<Subscriber>,
    /// Subscribers of the collections that contain the node: first the innermost.
    pub(crate) collections: Vec<(String, Vec<Subscriber>)>,
}

/// A subscriber that gets notifications.
pub(crate) struct Subscriber {
    pub(crate) jid: Jid,
    pub(crate) options: SubscriptionOptions,
}

impl Audience {
    /// Reads who may follow the node.
    pub(crate) async fn read(change: &mut PubsubChange, node: &Node) -> Result<Arc<Self>, StorageError> {
        let affiliations = change.affiliations(&node.stored).await?;
        let affiliations = affiliations.into_iter().map(|row| {
            let affiliation = node::affiliation(Some(&row.affiliation));
            (row.jid, affiliation)
        });
        let mut audience = Self {
            affiliations: affiliations.collect(),
            subscribers: subscribers(change.subscriptions(&node.stored).await?),
            collections: Vec::new(),
        };
        let mut parent = change.parent(&node.stored).await?;
        while let Some(collection) = parent.filter(|_| audience.collections.len() < DEPTH_MAX) {
            let found = subscribers(change.subscriptions(&collection).await?);
            parent = change.parent(&collection).await?;
            audience.collections.push((collection.name, found));
        }
        Ok(Arc::new(audience))
    }

    /// Number of all subscribers.
    pub(crate) fn count(&self) -> usize {
        let of_collections = self.collections.iter().map(|(_, subscribers)| subscribers.len());
        self.subscribers.len() + of_collections.sum::<usize>()
    }

    /// Affiliation of an entity with the node.
    pub(crate) fn affiliation(&self, bare: &str) -> Affiliation {
        self.affiliations.get(bare).copied().unwrap_or(Affiliation::None)
    }

    /// Bare JIDs of the node's owners, without the account that has the node.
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
            options: SubscriptionOptions::of_stored(&row.options),
        })
    });
    subscribers.collect()
}
