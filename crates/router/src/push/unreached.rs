//! Devices that do not get a message: they have no session, or their session is not among the recipients.

use std::sync::Arc;

use protocol::{Jid, Stanza, xep::carbons::Carbon};
use storage::{LogDirection, LogId, PushService};

use super::Alert;
use crate::{
    Account, Flow, Router, SessionEntry, Verdict,
    message_rules::{should_copy, should_store},
    message_store::read_stored,
};

/// The devices that a message wakes, unless their sessions get it.
pub(crate) struct Unreached {
    devices: Vec<Arc<PushService>>,
    alert: Alert,
}

impl Flow<'_> {
    /// Records that the session with this full JID gets the message. That session decides about its device.
    pub(crate) fn note_reached(&mut self, session: &Jid) {
        if let Some(unreached) = &mut self.unreached {
            let devices = &mut unreached.devices;
            devices.retain(|device| Some(device.resource.as_str()) != session.resource());
        }
    }
}

impl Router {
    /// Stage: selects the devices to wake if the message does not reach their sessions.
    pub fn select_devices<'a>(self: &'a Arc<Self>, flow: &'a mut Flow<'_>) -> Verdict<'a> {
        if let (Some(account), Some(to)) = (&flow.recipient, flow.addressee()) {
            flow.unreached = self.devices_to_wake(flow, account, to);
        }
        Verdict::Continue
    }

    /// The account's devices that a message is meant for.
    fn devices_to_wake(&self, flow: &Flow<'_>, account: &Account, to: &Jid) -> Option<Box<Unreached>> {
        let mut devices = account.push_devices(|_| true);
        // A message that is routed again has been decided on. One that is not stored cannot be fetched later. Those of
        // rooms for absent members take another way: `absent_members`.
        if devices.is_empty() || flow.hops > 0 || !should_store(&flow.stanza) {
            return None;
        }
        let alert = self.alert(account, None, &flow.stanza)?;
        if !should_copy(&flow.stanza, Carbon::Received) && self.session_table.is_bound(to) {
            // It is for one client, as a private message in a room is. Other sessions get their own, or need none. A
            // device that logs in later finds it in the archive.
            let is_archived = self.is_archived(account, &flow.stanza, LogDirection::Received);
            let has_session = |resource: &str| {
                to.with_resource(resource)
                    .is_ok_and(|jid| self.session_table.is_bound(&jid))
            };
            devices.retain(|device| is_archived && !has_session(&device.resource));
        }
        Some(Box::new(Unreached { devices, alert }))
    }

    /// Wakes the devices that a message has not reached. Called when it is delivered or stored.
    pub(crate) fn wake_unreached(self: &Arc<Self>, flow: &mut Flow<'_>, account: &Arc<Account>) {
        if let Some(unreached) = flow.unreached.take() {
            self.wake(account, &unreached.devices, &unreached.alert);
        }
    }

    /// Wakes a device whose session has ended while another node sent it a stored message.
    pub(crate) fn wake_ended(self: &Arc<Self>, session: &Jid, message: &Stanza) {
        if let Some(account) = self.accounts().cached(session.bare_str()) {
            self.wake_devices(&account, message, |resource| Some(resource) != session.resource());
        }
    }

    /// Wakes the devices of sessions that were lost with their node, for the messages that this node has sent there and
    /// that the node has not answered for. Called before these rows are released.
    pub(crate) fn wake_lost(self: &Arc<Self>, lost: &[Arc<SessionEntry>]) {
        for entry in lost {
            let Some(account) = self.accounts().cached(entry.jid.bare_str()) else {
                continue;
            };
            let rows = account.in_flight().sent_to(entry.node);
            if !rows.is_empty() && account.has_push(entry.jid.resource().unwrap_or_default()) {
                let (router, session) = (self.clone(), entry.jid.clone());
                self.cluster_state()
                    .spawn(async move { router.wake_for_rows(&account, &session, &rows).await });
            }
        }
    }

    async fn wake_for_rows(self: &Arc<Self>, account: &Account, session: &Jid, rows: &[LogId]) {
        match self.storage().log().get_page(account.id.into(), rows).await {
            Ok((rows, _)) => {
                let messages = rows
                    .iter()
                    .filter_map(|row| read_stored(account, row, self.storage().clock()));
                messages.for_each(|message| self.wake_ended(session, &message));
            }
            Err(error) => tracing::warn!(target: "push", %error, "could not read the messages of a lost session"),
        }
    }
}
