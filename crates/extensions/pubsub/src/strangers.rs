//! Quotas for strangers: senders who are neither affiliated with a node nor contacts of its owner.
//!
//! Anyone can subscribe to an open node, and some nodes let anyone publish. These quotas keep a single *origin*,
//! meaning a local account or a remote domain, from crowding out the owner, contacts and other strangers.

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use protocol::{
    Condition, ErrorType, StanzaError,
    xep::pubsub::{Affiliation, Problem},
};
use router::Trust;
use storage::PubsubTransaction;
use tokio::time::Instant;

use crate::{call::RequestContext, node::Node};

/// Subscription limits for strangers on a PEP node. The first value is the total number of subscriptions at which the
/// node stops accepting strangers, and the second is the maximum per origin.
const MAX_ACCOUNT_SUBSCRIPTIONS: [usize; 2] = [1_000, 100];
/// The corresponding limits for a service node: a half and a tenth of `max_subscriptions`.
const SERVICE_SUBSCRIPTION_DIVISORS: [usize; 2] = [2, 10];
/// One remote domain may use a quarter of the storage quota and of a full node's items. A quarter of the storage quota
/// is also off limits to all strangers, so that the creator can still publish.
const ITEM_QUOTA_DIVISOR: usize = 4;

const DAY_SECS: u32 = 24 * 60 * 60;
const OWNER_MESSAGES_PER_ACCOUNT: Rate = Rate::per(200, DAY_SECS, 200);
const OWNER_MESSAGES_PER_ORIGIN: Rate = Rate::per(50, DAY_SECS, 50);
const NOTIFICATION_BYTES: Rate = Rate::per_second(1 << 20, 16 << 20);

pub(crate) const ACCOUNT_SUBSCRIPTIONS: Limit = Limit {
    name: "pubsub_account_subscriptions",
    subject: "Subscriptions to an account's PEP node",
    unit: Unit::Count,
    bounds: &[
        ("PubSub node", Bound::Property("pubsub.max_subscriptions")),
        ("all strangers", Bound::Fixed(MAX_ACCOUNT_SUBSCRIPTIONS[0])),
        ("one remote domain", Bound::Fixed(MAX_ACCOUNT_SUBSCRIPTIONS[1])),
    ],
    when_exceeded: "The subscription is rejected.",
};

pub(crate) const SERVICE_SUBSCRIPTIONS: Limit = Limit {
    name: "pubsub_service_subscriptions",
    subject: "Subscriptions to a node on the PubSub service",
    unit: Unit::Count,
    bounds: &[
        ("PubSub node", Bound::Property("pubsub.max_subscriptions")),
        (
            "all remote strangers",
            Bound::FractionOf("pubsub.max_subscriptions", SERVICE_SUBSCRIPTION_DIVISORS[0]),
        ),
        (
            "one remote domain",
            Bound::FractionOf("pubsub.max_subscriptions", SERVICE_SUBSCRIPTION_DIVISORS[1]),
        ),
    ],
    when_exceeded: "The subscription is rejected.",
};

pub(crate) const OWNER_MESSAGES: Limit = Limit {
    name: "pubsub_requests",
    subject: "Messages to a PubSub node's owners about subscriptions from strangers",
    unit: Unit::Count,
    bounds: &[
        ("all of an account's PEP nodes", Bound::Rate(OWNER_MESSAGES_PER_ACCOUNT)),
        (
            "one stranger or remote domain per PubSub node",
            Bound::Rate(OWNER_MESSAGES_PER_ORIGIN),
        ),
    ],
    when_exceeded: "No message is sent. A subscription that needs approval is rejected on a PEP node, and listed as pending \
         on the service.",
};

pub(crate) const ITEM_BYTES: Limit = Limit {
    name: "pubsub_bytes",
    subject: "Items across all PubSub nodes with the same creator",
    unit: Unit::Bytes,
    bounds: &[
        ("creator", Bound::Property("pubsub.max_bytes")),
        (
            "one remote domain",
            Bound::FractionOf("pubsub.max_bytes", ITEM_QUOTA_DIVISOR),
        ),
    ],
    when_exceeded: "The item is rejected. Strangers cannot use the last quarter.",
};

pub(crate) const NOTIFICATIONS: Limit = Limit {
    name: "pubsub_notifications",
    subject: "Notifications for items published by remote strangers",
    unit: Unit::Bytes,
    bounds: &[("remote domain", Bound::Rate(NOTIFICATION_BYTES))],
    when_exceeded: "The item is rejected.",
};

/// Stranger rate limiters, local to this cluster node.
pub(crate) struct StrangerRateLimiters {
    owner_messages: KeyedRate<String>,
    notifications: KeyedRate<String>,
}

impl Default for StrangerRateLimiters {
    fn default() -> Self {
        Self {
            owner_messages: KeyedRate::new(&OWNER_MESSAGES),
            notifications: KeyedRate::new(&NOTIFICATIONS),
        }
    }
}

impl RequestContext<'_> {
    /// Returns the sender's trust level for `node`. Affiliated senders count as contacts.
    fn trust(&self, node: &Node) -> Trust {
        match &self.owner.account {
            _ if self.actor.is_owner || node.affiliation != Affiliation::None => Trust::Contact,
            Some(account) => self.cx.trust_policy().trust(account, &self.actor.jid),
            None => self.cx.trust_policy().trust_for_server(&self.actor.jid),
        }
    }

    fn origin(&self) -> &str {
        self.cx.trust_policy().origin(&self.actor.jid)
    }

    /// Checks the stranger quotas before adding a subscription to a node that already has `count` subscriptions.
    pub(crate) async fn check_subscription_quota(
        &self,
        tx: &mut PubsubTransaction,
        node: &Node,
        count: u64,
    ) -> Result<(), StanzaError> {
        let quotas = SERVICE_SUBSCRIPTION_DIVISORS.map(|divisor| self.settings.max_subscriptions.div_ceil(divisor));
        let (limit, [total_max, origin_max]) = match (self.trust(node), self.owner.is_service()) {
            (Trust::RemoteStranger, true) => (&SERVICE_SUBSCRIPTIONS, quotas),
            (Trust::RemoteStranger | Trust::LocalStranger, false) => {
                let [total_max, origin_max] = MAX_ACCOUNT_SUBSCRIPTIONS;
                (&ACCOUNT_SUBSCRIPTIONS, [total_max.min(quotas[0]), origin_max])
            }
            // Local users are exempt on the service, since it exists for them.
            _ => return Ok(()),
        };

        let is_over_quota =
            self.map_db_err(tx.count_subscriptions_from(&node.stored, self.origin()).await)? >= origin_max as u64;
        if is_over_quota {
            self.cx.record_limit_hit(&self.actor.jid, limit);
        } else if count < total_max as u64 {
            return Ok(());
        }
        limit.count_rejection();
        Err(Problem::TooManySubscriptions.into())
    }

    /// Charges the sender for a message to the node's owners. Returns whether it may be sent.
    pub(crate) fn try_charge_owner_message(&self, node: &Node) -> bool {
        if !self.trust(node).is_stranger() {
            return true;
        }
        let now = Instant::now().into_std();
        let spend = |key: &str, rate| self.rate_limiters.owner_messages.try_spend(key, rate, now, 1).is_ok();
        if !spend(
            &format!("{} {}", node.stored.id(), self.origin()),
            OWNER_MESSAGES_PER_ORIGIN,
        ) {
            self.cx.record_limit_hit(&self.actor.jid, &OWNER_MESSAGES);
            return false;
        }
        // On a PEP node these messages come from the account itself, so no other stranger quota covers them.
        self.owner.is_service() || spend(self.owner.jid.as_str(), OWNER_MESSAGES_PER_ACCOUNT)
    }

    /// Checks a stranger's storage quota after a publish. `used` is the new total size, in bytes, of all the creator's
    /// nodes.
    pub(crate) async fn check_item_quota(
        &self,
        tx: &mut PubsubTransaction,
        node: &Node,
        used: u64,
    ) -> Result<(), StanzaError> {
        let trust = self.trust(node);
        let quota = self.settings.max_bytes / ITEM_QUOTA_DIVISOR as u64;
        let is_over_quota = trust == Trust::RemoteStranger
            && used > quota
            && self.map_db_err(tx.bytes_from(&node.stored.creator, self.origin()).await)? > quota;
        if is_over_quota {
            self.cx.record_limit_hit(&self.actor.jid, &ITEM_BYTES);
        } else if !trust.is_stranger() || used + quota <= self.settings.max_bytes {
            return Ok(());
        }
        ITEM_BYTES.count_rejection();
        let text = "the storage quota for strangers is full; remove old items or ask the owner for an affiliation";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text))
    }

    /// Makes room in a node whose item `count` exceeds its `capacity`, and returns the evicted IDs.
    ///
    /// If the publisher is a remote stranger whose domain holds more than its quota of items, that domain's oldest
    /// items are evicted first. This keeps one domain from displacing everyone else's items.
    pub(crate) async fn evict_over_quota_items(
        &self,
        tx: &mut PubsubTransaction,
        node: &Node,
        count: u64,
        capacity: u32,
    ) -> Result<Vec<String>, StanzaError> {
        let surplus = u32::try_from(count).unwrap_or(u32::MAX).saturating_sub(capacity);
        if surplus == 0 || self.trust(node) != Trust::RemoteStranger {
            return Ok(Vec::new());
        }

        let domain_quota = (capacity as usize).div_ceil(ITEM_QUOTA_DIVISOR);
        let limit = surplus.saturating_add(u32::try_from(domain_quota).unwrap_or(capacity));
        let mut ids = self.map_db_err(tx.items_from(&node.stored, self.origin(), limit).await)?;
        ids.truncate(ids.len().saturating_sub(domain_quota));
        for id in &ids {
            self.map_db_err(tx.remove_item(&node.stored, id).await)?;
        }
        Ok(ids)
    }

    /// Charges a remote stranger for `bytes` of notifications. Local clients are throttled instead.
    pub(crate) fn charge_notifications(&self, node: &Node, bytes: usize) -> Result<(), StanzaError> {
        let rate = &self.rate_limiters.notifications;
        let spend = || rate.try_spend(self.origin(), NOTIFICATION_BYTES, Instant::now().into_std(), bytes);
        if self.trust(node) != Trust::RemoteStranger || spend().is_ok() {
            return Ok(());
        }
        self.cx.record_limit_hit(&self.actor.jid, &NOTIFICATIONS);
        let text = "your domain is triggering too many notifications; try again later";
        Err(StanzaError::with_text(Condition::ResourceConstraint, text).with_type(ErrorType::Wait))
    }
}
