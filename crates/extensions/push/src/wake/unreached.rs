//! Sends push notifications to (*wakes*) the devices that a message is not delivered to, either because they have no
//! session or because their session is not among the recipients.

use std::sync::Arc;

use protocol::{Jid, Stanza, xep::carbons::Carbon};
use router::{
    Account, DeliveryObserver, Router, RoutingState, SessionEntry, Step, Verdict, read_stored, should_carbon_copy,
    should_store,
};
use storage::{LogDirection, LogId, PushRegistration};

use super::{Alert, Waker};
use crate::Devices;

/// Observes a message's delivery and wakes the devices whose sessions it did not reach.
struct WakeObserver {
    /// The devices that the message has not reached so far.
    devices: Vec<Arc<PushRegistration>>,
    alert: Alert,
}

impl DeliveryObserver for WakeObserver {
    fn reached(&mut self, session: &Jid) {
        self.devices
            .retain(|device| Some(device.resource.as_str()) != session.resource());
    }

    fn finished(&self, router: &Arc<Router>, account: &Arc<Account>) {
        Devices::from_router(router)
            .waker
            .wake(router, account, &self.devices, &self.alert);
    }
}

impl Waker {
    /// A stage in the message routing pipeline. Attaches an observer that will wake the recipient's devices if the
    /// message does not reach their sessions.
    pub fn select_devices<'a>(&'a self, router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
        if let (Some(account), Some(to)) = (&flow.recipient, flow.addressee()) {
            flow.observer = self.devices_to_wake(router, flow, account, to);
        }
        Verdict::Continue
    }

    /// Returns an observer for the devices that the message should wake, or `None` if it does not qualify.
    fn devices_to_wake(
        &self,
        router: &Router,
        flow: &RoutingState<'_>,
        account: &Account,
        to: &Jid,
    ) -> Option<Box<dyn DeliveryObserver>> {
        let mut devices = account.push_devices(|_| true);
        // Skip a rerouted message, which was evaluated on its first pass, and a message that is not stored, which the
        // device could not fetch after waking. Room messages for members who have not joined the room are handled by
        // `absent_members`.
        if devices.is_empty() || flow.hops > 0 || !should_store(&flow.stanza) {
            return None;
        }

        let alert = self.build_alert(account, None, &flow.stanza)?;
        if !should_carbon_copy(&flow.stanza, Carbon::Received) && self.session_table.is_bound(to) {
            // The message targets a single client, as a private room message does. Other sessions either get their own
            // copy or need none, so wake only offline devices that will find it in the archive.
            let is_archived = router
                .message_log()
                .is_archived(account, &flow.stanza, LogDirection::Received);
            let has_session = |resource: &str| {
                to.with_resource(resource)
                    .is_ok_and(|jid| self.session_table.is_bound(&jid))
            };
            devices.retain(|device| is_archived && !has_session(&device.resource));
        }
        Some(Box::new(WakeObserver { devices, alert }))
    }

    /// Wakes a device whose session ended while a stored message from another node was in flight.
    pub(crate) fn wake_for_ended_session(&self, router: &Arc<Router>, session: &Jid, message: &Stanza) {
        if let Some(account) = self.accounts.get_cached(session.bare_str()) {
            self.wake_devices(router, &account, message, |resource| {
                Some(resource) != session.resource()
            });
        }
    }

    /// Wakes the devices whose sessions were lost in a node failure, for any stored messages that this node forwarded
    /// and the failed node never acked. Must be called while the account still lists those messages as sent to that
    /// node.
    pub(crate) fn wake_for_lost_sessions(&self, router: &Arc<Router>, lost: &[Arc<SessionEntry>]) {
        for entry in lost {
            let Some(account) = self.accounts.get_cached(entry.jid.bare_str()) else {
                continue;
            };
            let log_ids = account.messages_in_flight_to(entry.node);
            if !log_ids.is_empty() && account.has_push(entry.jid.resource().unwrap_or_default()) {
                let router = router.clone();
                let session = entry.jid.clone();
                self.cluster_state.spawn(async move {
                    Devices::from_router(&router)
                        .waker
                        .wake_for_stored_messages(&router, &account, &session, &log_ids)
                        .await;
                });
            }
        }
    }

    async fn wake_for_stored_messages(
        &self,
        router: &Arc<Router>,
        account: &Account,
        session: &Jid,
        log_ids: &[LogId],
    ) {
        match self.storage.log().get_page(account.id.into(), log_ids).await {
            Ok((rows, _)) => {
                let messages = rows
                    .iter()
                    .filter_map(|row| read_stored(account, row, self.storage.clock()));
                messages.for_each(|message| self.wake_for_ended_session(router, session, &message));
            }
            Err(error) => tracing::warn!(target: "push", %error, "failed to read messages for lost session"),
        }
    }

    /// Records in the delivery trace why a stored message did not trigger a notification.
    pub(crate) fn trace_no_push(&self, flow: &RoutingState<'_>, account: &Account) {
        if flow.observer.is_none() && flow.hops == 0 {
            let has_no_devices = account.push_devices(|_| true).is_empty();
            let step = if has_no_devices {
                Step::NoPushService
            } else {
                Step::NoPushForKind
            };
            self.tracer.trace_flow(flow, step);
        }
    }
}
