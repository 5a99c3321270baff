//! The shares of strangers: senders without an affiliation who are no contacts. Anybody can subscribe to an open node, and
//! to some anybody can publish. That must leave room for the owner, for contacts, and for other strangers.

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::{
    Condition, ErrorType, StanzaError,
    xep::pubsub::{Affiliation, Problem},
};
use router::Trust;
use storage::PubsubChange;
use tokio::time::Instant;

use crate::{call::Call, node::Node};

/// Number of subscriptions to a node of an account at which strangers get no more, and that of one origin.
const ACCOUNT_SUBSCRIPTIONS_MAX: [usize; 2] = [1_000, 100];
/// The same for a node of a service, as divisors of its maximum.
const SERVICE_SUBSCRIPTION_PARTS: [usize; 2] = [2, 10];
/// One remote domain gets this part of the bytes and of the items, and the same part is kept for the creator.
const ITEM_PART: usize = 4;

const DAY_SECS: u32 = 24 * 60 * 60;
const REQUESTS_TO_ACCOUNT: Rate = Rate::per(200, DAY_SECS, 200);
const REQUESTS_OF_ORIGIN: Rate = Rate::per(50, DAY_SECS, 50);
const NOTIFICATION_BYTES: Rate = Rate::per_second(1 << 20, 16 << 20);

pub(crate) const ACCOUNT_SUBSCRIPTIONS: Limit = Limit {
    name: "pubsub_account_subscriptions",
    subject: "Subscriptions to a node of an account (PEP)",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Property("pubsub.max_subscriptions")),
        ("all strangers", Bound::Fixed(ACCOUNT_SUBSCRIPTIONS_MAX[0])),
        ("one remote domain", Bound::Fixed(ACCOUNT_SUBSCRIPTIONS_MAX[1])),
    ],
    excess: "The subscription is refused.",
};

pub(crate) const SERVICE_SUBSCRIPTIONS: Limit = Limit {
    name: "pubsub_service_subscriptions",
    subject: "Subscriptions to a node of the pubsub service",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Property("pubsub.max_subscriptions")),
        (
            "all remote strangers",
            Bound::PartOf("pubsub.max_subscriptions", SERVICE_SUBSCRIPTION_PARTS[0]),
        ),
        (
            "one remote domain",
            Bound::PartOf("pubsub.max_subscriptions", SERVICE_SUBSCRIPTION_PARTS[1]),
        ),
    ],
    excess: "The subscription is refused.",
};

pub(crate) const REQUESTS: Limit = Limit {
    name: "pubsub_requests",
    subject: "Messages to the owners of a node about subscriptions of strangers",
    unit: Unit::Count,
    bounds: &[
        ("all nodes of an account", Bound::Rate(REQUESTS_TO_ACCOUNT)),
        (
            "one stranger or remote domain at one node",
            Bound::Rate(REQUESTS_OF_ORIGIN),
        ),
    ],
    excess: "No message is sent. An account refuses a subscription that needs approval; the service lists it for the owners.",
};

pub(crate) const ITEM_BYTES: Limit = Limit {
    name: "pubsub_bytes",
    subject: "Items in the nodes of one creator",
    unit: Unit::Bytes,
    bounds: &[
        ("creator", Bound::Property("pubsub.max_bytes")),
        ("one remote domain", Bound::PartOf("pubsub.max_bytes", ITEM_PART)),
    ],
    excess: "The item is refused. No stranger can use the last quarter.",
};

pub(crate) const NOTIFICATIONS: Limit = Limit {
    name: "pubsub_notifications",
    subject: "Notifications of items that remote strangers publish",
    unit: Unit::Bytes,
    bounds: &[("remote domain", Bound::Rate(NOTIFICATION_BYTES))],
    excess: "The item is refused.",
};

/// Rates of strangers on this server.
pub(crate) struct Rates {
    requests: KeyedRate<String>,
    notifications: KeyedRate<String>,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            requests: KeyedRate::new(&REQUESTS),
            notifications: KeyedRate::new(&NOTIFICATIONS),
        }
    }
}

impl Call<'_> {
    /// How the sender stands to a node. An affiliation makes a contact.
    fn trust(&self, node: &Node) -> Trust {
        match &self.owner.account {
            _ if self.actor.is_owner || node.affiliation != Affiliation::None => Trust::Contact,
            Some(account) => self.cx.trust_policy().trust(account, &self.actor.jid),
            None => self.cx.trust_policy().trust_of_server(&self.actor.jid),
        }
    }

    fn origin(&self) -> &str {
        self.cx.trust_policy().origin(&self.actor.jid)
    }

    /// Checks whether a stranger may add a subscription to the `count` that a node has.
    pub(crate) async fn check_subscription_share(
        &self,
        change: &mut PubsubChange,
        node: &Node,
        count: u64,
    ) -> Result<(), StanzaError> {
        let parts = SERVICE_SUBSCRIPTION_PARTS.map(|part| self.settings.max_subscriptions.div_ceil(part));
        let (limit, [all, one]) = match (self.trust(node), self.owner.is_service()) {
            (Trust::RemoteStranger, true) => (&SERVICE_SUBSCRIPTIONS, parts),
            (Trust::RemoteStranger | Trust::LocalStranger, false) => {
                let [all, one] = ACCOUNT_SUBSCRIPTIONS_MAX;
                (&ACCOUNT_SUBSCRIPTIONS, [all.min(parts[0]), one])
            }
            // The service is there for the users of this server.
            _ => return Ok(()),
        };
        let is_over_share =
            self.stored(change.count_subscriptions_from(&node.stored, self.origin()).await)? >= one as u64;
        if is_over_share {
            self.cx.note_excess(&self.actor.jid, limit);
        } else if count < all as u64 {
            return Ok(());
        }
        limit.count_refusal();
        Err(Problem::TooManySubscriptions.into())
    }

    /// Charges a message to the owners of a node. Returns whether it may be sent.
    pub(crate) fn charge_request(&self, node: &Node) -> bool {
        if !self.trust(node).is_stranger() {
            return true;
        }
        let now = Instant::now().into_std();
        let spend = |key: &str, rate| self.rates.requests.try_spend(key, rate, now, 1).is_ok();
        if !spend(
            &format!("{} {}", node.stored.number(), self.origin()),
            REQUESTS_OF_ORIGIN,
        ) {
            self.cx.note_excess(&self.actor.jid, &REQUESTS);
            return false;
        }
        // These messages come from the account itself, so no other quota for strangers counts them.
        self.owner.is_service() || spend(self.owner.jid.as_str(), REQUESTS_TO_ACCOUNT)
    }

    /// Checks the share of a stranger who has published. The nodes of this node's creator have `used` bytes now.
    pub(crate) async fn check_item_share(
        &self,
        change: &mut PubsubChange,
        node: &Node,
        used: u64,
    ) -> Result<(), StanzaError> {
        let (trust, part) = (self.trust(node), self.settings.max_bytes / ITEM_PART as u64);
        let is_over_share = trust == Trust::RemoteStranger
            && used > part
            && self.stored(change.bytes_from(&node.stored.creator, self.origin()).await)? > part;
        if is_over_share {
            self.cx.note_excess(&self.actor.jid, &ITEM_BYTES);
        } else if !trust.is_stranger() || used + part <= self.settings.max_bytes {
            return Ok(());
        }
        ITEM_BYTES.count_refusal();
        let text = "the space for items of strangers is full; remove old items, or ask the owner for an affiliation";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    /// Makes room in a node that has `count` items and keeps `most`. A remote domain with more than its part loses its own
    /// oldest items, so that it does not push out all others. Returns their ids.
    pub(crate) async fn remove_own_surplus(
        &self,
        change: &mut PubsubChange,
        node: &Node,
        count: u64,
        most: u32,
    ) -> Result<Vec<String>, StanzaError> {
        let surplus = u32::try_from(count).unwrap_or(u32::MAX).saturating_sub(most);
        if surplus == 0 || self.trust(node) != Trust::RemoteStranger {
            return Ok(Vec::new());
        }
        let kept = (most as usize).div_ceil(ITEM_PART);
        let limit = surplus.saturating_add(u32::try_from(kept).unwrap_or(most));
        let mut ids = self.stored(change.items_from(&node.stored, self.origin(), limit).await)?;
        ids.truncate(ids.len().saturating_sub(kept));
        for id in &ids {
            self.stored(change.remove(&node.stored, id).await)?;
        }
        Ok(ids)
    }

    /// Charges a remote stranger for notifications of this size. Clients of this server are slowed down instead.
    pub(crate) fn charge_notifications(&self, node: &Node, bytes: usize) -> Result<(), StanzaError> {
        let rate = &self.rates.notifications;
        let spend = || rate.try_spend(self.origin(), NOTIFICATION_BYTES, Instant::now().into_std(), bytes);
        if self.trust(node) != Trust::RemoteStranger || spend().is_ok() {
            return Ok(());
        }
        self.cx.note_excess(&self.actor.jid, &NOTIFICATIONS);
        let text = "your domain causes too many notifications; try again later";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text).of_type(ErrorType::Wait))
    }
}
