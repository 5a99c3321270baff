//! Sends PEP notifications to individual clients, and repairs any that may have arrived out of order.
//!
//! One writer's notifications reach a client in commit order as long as the client stays on one cluster node. If the
//! [writer](crate::writer) changes or the client moves, a newer notification can overtake an older one, so the client
//! is sent the last items again.

use std::{sync::Arc, time::Duration};

use protocol::{Jid, Stanza};
use router::{Context, Gap, Request};

use crate::{engine::Engine, last_items};

/// A notification that is addressed to an interested client, but has not been sent yet.
pub(crate) struct ClientNotification {
    message: Stanza,
    order_check: OrderCheck,
}

impl ClientNotification {
    /// `key` identifies the PEP node, as in [`RecentNotifications::key`](crate::resync::RecentNotifications::key).
    pub(crate) fn new(engine: &Arc<Engine>, cx: &Context, key: u64, client: Jid, message: Stanza) -> Self {
        let order_check = OrderCheck {
            engine: Arc::clone(engine),
            cx: cx.clone(),
            key,
            client,
        };
        Self { message, order_check }
    }

    pub(crate) async fn send(self, cx: &Context) {
        cx.send(self.message).await;
        drop(self.order_check);
    }

    pub(crate) fn send_after_response(self, request: &Request) {
        request.send(self.message);
        request.hold_lock(self.order_check);
    }
}

/// Schedules a resync if a notification may have been overtaken. The check runs on drop, which must follow the send,
/// because a send can wait for the database.
struct OrderCheck {
    engine: Arc<Engine>,
    cx: Context,
    key: u64,
    client: Jid,
}

impl Drop for OrderCheck {
    fn drop(&mut self) {
        let cx = &self.cx;
        let has_moved = || cx.session_node(&self.client).is_some_and(|node| node != cx.node());
        if self.engine.recent_writers.has_changed(self.key) || has_moved() {
            last_items::send_again(cx, &self.client, Gap::recent_items(cx, Duration::ZERO));
        }
    }
}
