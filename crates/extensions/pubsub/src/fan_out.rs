//! Notification fan-out to subscribers (XEP-0060 §7.1.2) and, for PEP nodes, to contacts' clients (XEP-0163 §4.3).
//!
//! A contact's client is notified only if it is *interested* in the node, meaning that it advertises the node's
//! `+notify` feature.

use std::{collections::HashSet, sync::Arc, time::Duration};

use protocol::{
    Element, Jid, Kind, MessageType, Stanza, ns,
    xep::pubsub::{Event, NotificationType, SubscriptionKind, SubscriptionOptions, SubscriptionState},
};
use router::{Context, Gap};

use crate::{
    call::RequestContext,
    client_notification::ClientNotification,
    clients::Capabilities,
    engine::Engine,
    interest_changes, last_items,
    node::Node,
    notification::{Notification, Subscriber},
    owner::{Owner, RosterOwner},
    permissions::{Action, Entity},
    random_id,
    requests::subscription_notice,
    resync::RecentNotifications,
};

/// Name of the feature that receives notifications on other cluster nodes.
pub(crate) const FEATURE_NAME: &str = "pubsub";

/// Result of sending notifications.
#[derive(Default)]
pub(crate) struct FanOutResult {
    /// Notifications for the owning account's clients, to be sent after the response to its request.
    pub(crate) to_own_clients: Vec<ClientNotification>,
    /// Number of accounts notified.
    pub(crate) recipients: usize,
    /// Total size of the notifications sent to subscribers.
    pub(crate) bytes: usize,
}

impl Engine {
    /// Sends notifications. The caller must hold the owner's lock for them to go out in commit order.
    pub(crate) async fn send_notifications(
        self: &Arc<Self>,
        ctx: &RequestContext<'_>,
        notifications: &[Notification],
    ) -> FanOutResult {
        let owner = ctx.owner;
        let roster = &ctx.roster;
        // Anyone can subscribe to an open node, so the fan-out must not count against the publisher's limits.
        let cx = &ctx.cx.without_initiator();
        let mut fan_out = FanOutResult::default();
        for notification in notifications
            .iter()
            .filter(|notification| notification.node.config.delivers_notifications)
        {
            let roster = match roster.for_changed_node(cx, owner, &notification.node).await {
                Ok(roster) => roster,
                Err(error) => {
                    tracing::warn!(target: "pubsub", %error, "failed to load PubSub node subscribers");
                    continue;
                }
            };
            let message = notification_message(&owner.jid, &notification.node, &notification.event);
            let notified = self.notify_subscribers(cx, ctx, &roster, notification, &message).await;
            fan_out.recipients += notified;
            fan_out.bytes += notified * message.size();
            if !owner.is_service() {
                self.notify_contacts(cx, owner, &roster, notification, &message, &mut fan_out)
                    .await;
            }
        }
        fan_out
    }

    /// Notifies subscribers of the node and its ancestor collections. Returns the number notified.
    async fn notify_subscribers(
        &self,
        cx: &Context,
        ctx: &RequestContext<'_>,
        roster: &RosterOwner,
        notification: &Notification,
        message: &Stanza,
    ) -> usize {
        let mut count = 0;
        let mut unauthorized = Vec::new();
        let mut blockers = Vec::new();
        let owner = ctx.owner;
        let creator = ctx.owner.charged_jid(&notification.node);
        // If a node owner subscribed a user who did not ask for it, the notifications count against the creator's
        // limits.
        let creator_cx = cx.on_behalf_of(&creator);
        let notify = async |subscriber: &Subscriber, message: &Stanza| {
            let cx = if subscriber.options.is_unrequested {
                &creator_cx
            } else {
                cx
            };
            let to = &subscriber.jid;
            usize::from(
                is_deliverable(cx, message, to) && send(cx, &ctx.actor.jid, message.clone().to(to.clone())).await,
            )
        };

        for subscriber in interested_subscribers(notification, &notification.audience.subscribers, 0) {
            if !may_receive(notification, roster, &subscriber.jid, SubscriptionState::Subscribed) {
                // Keep a blocked contact's subscription. The contact must not even receive an unsubscribe notice
                // (XEP-0191 §3.3), and may be unblocked later.
                if !roster.has_blocked(&subscriber.jid) {
                    unauthorized.push(subscriber.jid.clone());
                }
                continue;
            }
            // A subscription that the creator set up for a user ends when that user blocks the creator.
            if subscriber.options.is_unrequested
                && is_deliverable(cx, message, &subscriber.jid)
                && has_blocked(cx, &subscriber.jid, &creator).await
            {
                blockers.push(subscriber.jid.clone());
                continue;
            }
            count += notify(subscriber, message).await;
        }

        for (depth, (collection, subscribers)) in notification.audience.collections.iter().enumerate() {
            let message = message.clone().child(&collection_header(collection));
            for subscriber in interested_subscribers(notification, subscribers, depth + 1) {
                if may_receive(notification, roster, &subscriber.jid, SubscriptionState::None) {
                    count += notify(subscriber, &message).await;
                }
            }
        }

        if unauthorized.len() + blockers.len() > 0 && !matches!(notification.event, Event::Deleted(_)) {
            cancel_subscriptions(&creator_cx, owner, &notification.node, &unauthorized, &blockers).await;
        }
        count
    }

    /// Notifies the interested clients of the account and its contacts, skipping subscribers, who have already been
    /// notified.
    async fn notify_contacts(
        self: &Arc<Self>,
        cx: &Context,
        owner: &Owner,
        roster: &RosterOwner,
        notification: &Notification,
        message: &Stanza,
        fan_out: &mut FanOutResult,
    ) {
        let Some(account) = &owner.account else { return };
        self.recent_notifications.record(&account.jid, notification.node.name());
        if !cx.is_standalone() {
            self.recent_writers
                .record(&account.jid, notification.node.name(), cx.node());
        }

        let subscribers = notification.audience.subscribers.iter();
        let subscribers: HashSet<&Jid> = subscribers.map(|subscriber| &subscriber.jid).collect();
        let mut recipients = cx.watchers(account);
        recipients.retain(|jid| {
            !subscribers.contains(jid) && may_receive(notification, roster, jid, SubscriptionState::None)
        });

        let mut remote_clients = self.remote_clients.visible_to(&account.jid);
        remote_clients.extend(self.offline_watchers.clients(&account.jid));
        for (client, capabilities) in remote_clients {
            if recipients.contains(client.bare_str()) {
                let node = notification.node.name();
                if let Some(copy) = self.message_for_client(cx, &account.jid, client, capabilities, node, message) {
                    copy.send(cx).await;
                }
            }
        }

        // Choose the local clients and notify the peers without suspending, or a client that moves in between misses both.
        let to_local_clients: Vec<ClientNotification> = recipients
            .iter()
            .flat_map(|recipient| self.messages_for_clients(cx, recipient, notification.node.name(), message))
            .collect();
        fan_out.recipients += recipients.len();

        if !subscribers.contains(&account.jid) {
            let own = self.messages_for_clients(cx, &account.jid, notification.node.name(), message);
            fan_out.to_own_clients.extend(own);
            recipients.insert(account.jid.clone());
        }
        cx.router()
            .forwarder()
            .send_to_all_nodes(FEATURE_NAME, &recipients, message);

        for notification in to_local_clients {
            notification.send(cx).await;
        }
    }

    /// Returns a copy of `message` for each of the account's locally connected clients that is interested in `node`.
    pub(crate) fn messages_for_clients(
        self: &Arc<Self>,
        cx: &Context,
        account: &Jid,
        node: &str,
        message: &Stanza,
    ) -> Vec<ClientNotification> {
        let mut messages = Vec::new();
        for session in cx.local_sessions(account) {
            let presence = session.presence();
            if session.priority().is_none() {
                continue;
            }
            let Some(capabilities) = presence.as_deref().and_then(Capabilities::from_presence) else {
                continue;
            };
            messages.extend(self.message_for_client(
                cx,
                &account.to_domain(),
                session.jid.clone(),
                capabilities,
                node,
                message,
            ));
        }
        messages
    }

    /// Returns a copy of `message` for `client` if it is interested in `node`.
    ///
    /// If its interests are not known yet, queries the client on behalf of `from` and sends the message in the
    /// background.
    fn message_for_client(
        self: &Arc<Self>,
        cx: &Context,
        from: &Jid,
        client: Jid,
        capabilities: Capabilities,
        node: &str,
        message: &Stanza,
    ) -> Option<ClientNotification> {
        let key = RecentNotifications::key(message.from.as_ref()?, node);
        if let Some(interests) = self.clients.interests(&client, &capabilities) {
            return interests
                .contains(node)
                .then(|| ClientNotification::new(self, cx, key, client.clone(), message.clone().to(client)));
        }

        let message = message.clone().to(client.clone());
        let permit = self.reserve_notification(&message)?;
        let node = node.to_owned();
        let position = self.recent_notifications.position();
        let engine = self.clone();
        self.with_interests(
            cx,
            from.clone(),
            client.clone(),
            capabilities,
            move |cx, interests| async move {
                drop(permit);
                if !interests.contains(&node) {
                    interest_changes::retry_missed_query(&engine, &cx, &client);
                    return;
                }

                let notification = ClientNotification::new(&engine, &cx, key, client.clone(), message);
                notification.send(&cx).await;
                // The owner's lock was not held during the query, so even the same writer may have overtaken this.
                if engine.recent_notifications.includes_since(position, &[key]) {
                    last_items::send_again(&cx, &client, Gap::recent_items(&cx, Duration::ZERO));
                }
            },
        );
        None
    }
}

/// Builds a notification message with no recipient.
pub(crate) fn notification_message(owner: &Jid, node: &Node, event: &Event) -> Stanza {
    let kind = match node.config.notification_type {
        NotificationType::Headline => MessageType::Headline,
        NotificationType::Normal => MessageType::Normal,
    };
    let message = Stanza::message(kind).from(owner.clone()).id(&random_id());
    message.child(&event.to_element(node.name()))
}

/// Builds the header that names the collection a notification was delivered through (XEP-0248 §5).
fn collection_header(collection: &str) -> Element {
    let header = Element::new("header", ns::HEADERS)
        .attr("name", "Collection")
        .text(collection);
    Element::new("headers", ns::HEADERS).child(header)
}

/// Returns whether `jid` still has read access to the node.
fn may_receive(notification: &Notification, roster: &RosterOwner, jid: &Jid, subscription: SubscriptionState) -> bool {
    let entity = Entity {
        bare_jid: jid.bare_str(),
        affiliation: notification.audience.affiliation(jid.bare_str()),
        subscription,
    };
    let is_own = notification.node.stored.owner == jid.bare_str();
    is_own || (!roster.has_blocked(jid) && entity.check(Action::Read, &notification.node.config, roster).is_ok())
}

/// Selects the subscribers that want this notification. `depth` is 0 for the node's own subscribers, 1 for its parent
/// collection's, and so on.
fn interested_subscribers<'a>(
    notification: &Notification,
    subscribers: &'a [Subscriber],
    depth: usize,
) -> impl Iterator<Item = &'a Subscriber> {
    let event = &notification.event;
    subscribers
        .iter()
        .filter(move |subscriber| covers_event(event, subscriber.options, depth))
}

/// Returns whether a subscription with these options covers `event` (XEP-0248 §6.1).
fn covers_event(event: &Event, options: SubscriptionOptions, depth: usize) -> bool {
    let (kind, distance) = match event {
        Event::Associated(_) | Event::Dissociated(_) => (SubscriptionKind::Nodes, depth + 1),
        Event::Published(_) | Event::Retracted(_) | Event::Purged => (SubscriptionKind::Items, depth),
        Event::Configured(_) => (SubscriptionKind::Nodes, depth),
        // These events go to direct subscribers only.
        Event::Deleted(_) | Event::Subscription(..) => return options.delivers && depth == 0,
    };
    // Collection options do not apply to the subscribed node's own items.
    let is_included = distance == 0 || options.kind == SubscriptionKind::All || options.kind == kind;
    options.delivers && is_included && (distance <= 1 || options.is_recursive)
}

/// Returns `false` if `message` would be dropped anyway, because it is a headline for an offline local account.
fn is_deliverable(cx: &Context, message: &Stanza, to: &Jid) -> bool {
    let is_local_account = to.local().is_some() && cx.hosts().contains(to.domain());
    message.kind != Kind::Message(MessageType::Headline) || !is_local_account || cx.has_sessions(to)
}

/// Sends a message triggered by `author`, unless the recipient has blocked the author. Returns whether the message was
/// handed to the router, which may still reject it by policy.
///
/// The message is sent from the service's or owning account's JID, so the usual blocklist check would miss it.
pub(crate) async fn send(cx: &Context, author: &Jid, message: Stanza) -> bool {
    let is_relayed = message
        .from
        .as_ref()
        .is_none_or(|from| from.as_str() != author.bare_str());
    if let Some(to) = message
        .to
        .as_ref()
        .filter(|to| is_relayed && to.bare_str() != author.bare_str())
        && has_blocked(cx, to, author).await
    {
        return false;
    }
    cx.send_notification(author, message).await;
    true
}

/// Returns whether the local `user` has blocked `other`. Database errors count as not blocked, since delivery to that
/// user would fail as well.
pub(crate) async fn has_blocked(cx: &Context, user: &Jid, other: &Jid) -> bool {
    let is_local_account = user.local().is_some() && cx.hosts().contains(user.domain());
    is_local_account && cx.has_blocked(&user.to_bare(), other).await.unwrap_or(false)
}

/// Unsubscribes and notifies `subscribers`, who have lost read access (XEP-0163 §6.1). The users in `blockers` have
/// blocked the node's creator and are unsubscribed silently.
async fn cancel_subscriptions(cx: &Context, owner: &Owner, node: &Node, subscribers: &[Jid], blockers: &[Jid]) {
    let cancel = async {
        let mut tx = cx.storage().pubsub().begin(&owner.stored).await?;
        for jid in subscribers.iter().chain(blockers) {
            tx.unsubscribe(&node.stored, jid.as_str()).await?;
        }
        tx.commit().await
    };
    if let Err(error) = cancel.await {
        tracing::warn!(target: "pubsub", %error, "failed to cancel unauthorized subscriptions; retrying on the next notification");
        return;
    }
    for jid in subscribers {
        cx.send(subscription_notice(
            &owner.jid,
            jid,
            node.name(),
            jid,
            SubscriptionState::None,
        ))
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_options_filter_notifications() {
        let published = || Event::Published(None);
        let associated = || Event::Associated("n".to_owned());
        let options = |kind, is_recursive| SubscriptionOptions {
            kind,
            is_recursive,
            ..SubscriptionOptions::default()
        };
        let items = SubscriptionKind::Items;
        let nodes = SubscriptionKind::Nodes;
        let all = SubscriptionKind::All;
        for (event, options, depth, expected) in [
            (published(), options(nodes, false), 0, true),
            (published(), options(nodes, true), 1, false),
            (published(), options(items, false), 1, true),
            (published(), options(all, false), 2, false),
            (published(), options(items, true), 2, true),
            (associated(), options(items, true), 0, false),
            (associated(), options(nodes, false), 0, true),
            (associated(), options(nodes, false), 1, false),
            (associated(), options(all, true), 1, true),
            (Event::Purged, options(items, false), 0, true),
            (Event::Purged, options(items, false), 1, true),
            (Event::Purged, options(nodes, true), 1, false),
            (Event::Configured(None), options(nodes, false), 1, true),
            (Event::Configured(None), options(items, true), 1, false),
            (Event::Deleted(None), options(all, true), 1, false),
        ] {
            assert_eq!(
                covers_event(&event, options, depth),
                expected,
                "{event:?} {options:?} {depth}"
            );
            let silent = SubscriptionOptions {
                delivers: false,
                ..options
            };
            assert!(!covers_event(&event, silent, depth));
        }
    }
}
