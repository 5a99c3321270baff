//! Applies the administrator's rules and hooks (see `policy`) to PubSub notifications, treating each as a message from
//! the publisher to one subscriber.
//!
//! A hook calls an external service and may be slow. PubSub sends notifications under a lock that all publishers share,
//! so it must never wait for a hook. A notification that needs a hook is therefore added to a per-publisher queue. To
//! preserve ordering, that publisher's later notifications join the queue for as long as it exists. One task drains
//! each queue, and removes it once it is empty.

use std::collections::{HashMap, VecDeque};

use base::limits::{Bound, Budget, Limit, Permit, Unit};
use parking_lot::Mutex;
use protocol::{Jid, Stanza};

use crate::{Content, Context, RoutingState, StanzaView, catch_panic};

const MAX_BYTES: usize = 64 * 1024 * 1024;
/// Limit for the queued notifications of one account or remote domain.
const MAX_ORIGIN_BYTES: usize = MAX_BYTES / 4;

pub(crate) const HOOK_QUEUE_LIMIT: Limit = Limit {
    name: "hook_notifications",
    subject: "PubSub notifications waiting for a hook",
    unit: Unit::Bytes,
    bounds: &[
        ("server", Bound::Fixed(MAX_BYTES)),
        ("account or remote domain", Bound::Fixed(MAX_ORIGIN_BYTES)),
    ],
    when_exceeded: "The notification is dropped. The item stays published.",
};

/// Notifications waiting for hooks, by the publisher's bare JID.
pub(crate) struct HookQueues {
    queues: Mutex<HashMap<Jid, VecDeque<QueuedNotification>>>,
    bytes: Budget<String>,
}

struct QueuedNotification {
    message: Stanza,
    initiator: Option<Jid>,
    _permit: Permit<String>,
}

impl Context {
    /// Sends a PubSub notification caused by `publisher`, unless a rule or hook rejects it. Never waits for a hook.
    pub async fn send_notification(&self, publisher: &Jid, message: Stanza) {
        if let Some(message) = self.screen_notification(publisher, message) {
            self.route_notification(publisher, message, self.initiator.clone())
                .await;
        }
    }

    /// Returns the notification to send now, or `None` if it was rejected or queued.
    fn screen_notification(&self, publisher: &Jid, message: Stanza) -> Option<Stanza> {
        let router = &self.router;
        let is_administrator = router.hosts().contains(publisher.as_str());
        let (Some(policy), false) = (router.policy(), is_administrator) else {
            return Some(message);
        };

        let view = StanzaView::new(&message).with_author(publisher);
        let rewritten = match policy.apply_rules(router, &view) {
            Ok(rewritten) => rewritten,
            // Deliver metadata such as OMEMO keys anyway. A rule that stops the publisher from writing to the
            // subscriber may still allow the reverse, for which the subscriber needs the publisher's keys.
            Err(_) if self.initiator.is_none() && view.content() <= Content::Metadata => None,
            Err(_) => return None,
        };
        let message = rewritten.unwrap_or(message);
        let has_hooks = policy.has_hooks(router, &StanzaView::new(&message).with_author(publisher));

        let mut queues = router.hook_queues.queues.lock();
        let is_draining = queues.contains_key(publisher.bare_str());
        if !has_hooks && !is_draining {
            return Some(message);
        }
        let origin = router.trust_policy.origin(publisher).to_owned();
        let permit = router.hook_queues.bytes.try_acquire(origin, message.size()).ok()?;
        queues
            .entry(publisher.to_bare())
            .or_default()
            .push_back(QueuedNotification {
                message,
                initiator: self.initiator.clone(),
                _permit: permit,
            });
        if !is_draining {
            self.spawn(self.clone().drain_notifications(publisher.to_bare()));
        }
        None
    }

    async fn drain_notifications(self, publisher: Jid) {
        let Some(policy) = self.router.policy() else { return };
        while let Some(queued) = self.router.hook_queues.pop(&publisher) {
            let work = async {
                let view = StanzaView::new(&queued.message).with_author(&publisher);
                let rewritten = policy.call_hooks(&self.router, &view, &[], None).await?;
                let message = rewritten.unwrap_or_else(|| queued.message.clone());
                self.route_notification(&publisher, message, queued.initiator.clone())
                    .await;
                Ok(())
            };
            if let Err(error) = catch_panic(work).await {
                self.router.tracer.trace_rejection(&queued.message, &error);
            }
        }
    }

    async fn route_notification(&self, publisher: &Jid, message: Stanza, initiator: Option<Jid>) {
        let mut flow = RoutingState::new(message, None);
        flow.initiator = initiator;
        flow.publisher = Some(publisher.to_bare());
        self.router.tracer.begin_trace(&mut flow);
        self.router.route_flow(flow).await;
    }
}

impl HookQueues {
    fn pop(&self, publisher: &Jid) -> Option<QueuedNotification> {
        let mut queues = self.queues.lock();
        let next = queues.get_mut(publisher)?.pop_front();
        if next.is_none() {
            queues.remove(publisher);
        }
        next
    }
}

impl Default for HookQueues {
    fn default() -> Self {
        Self {
            queues: Mutex::default(),
            bytes: Budget::new(&HOOK_QUEUE_LIMIT, MAX_BYTES, MAX_ORIGIN_BYTES),
        }
    }
}
