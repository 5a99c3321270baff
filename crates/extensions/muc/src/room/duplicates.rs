//! Recognizes groupchat messages that a client or a relay sends more than once.
//!
//! **Invariant:** a message has one archive entry, one event and one stanza ID, whichever copy arrives first.
//!
//! Earlier owners are fenced, so another copy is either pending in this task or committed. The room queries the
//! database only if it has a reason to expect one.

use protocol::{Jid, Kind, MessageType, StanzaError};
use storage::{ArchiveFilter, LogId, Provenance};
use tokio::time::sleep;

use super::{Room, TICK};
use crate::{message_log::should_log, notification::Notification, persist, record::MAX_RECENT_REQUESTS, wire::Request};

impl Room {
    /// Returns the ID under which the request's message is already durably stored. Waits out a database outage.
    pub(super) async fn find_original(&mut self, node: u64, request: &Request) -> Result<Option<LogId>, StanzaError> {
        let Some(room_id) = self.room_id else { return Ok(None) };
        if request.stanza.kind != Kind::Message(MessageType::Groupchat) || !should_log(&request.stanza) {
            return Ok(None);
        }

        let is_suspect = self.may_be_stored(node, request);
        self.remember_resend(request.provenance);
        if !is_suspect {
            return Ok(None);
        }
        if self.pending.has_duplicate(&request.provenance) {
            self.flush_pending().await;
        }

        let log = self.cx.storage().log().clone();
        loop {
            let found = log.find_duplicates(room_id.into(), &[request.provenance]).await;
            self.has_lost_claim |= !self.wait_until_active().await;
            match found {
                Ok(ids) => return Ok(ids.first().copied().flatten()),
                Err(error) if error.is_transient() && !self.has_lost_claim => sleep(TICK).await,
                Err(error) => return Err(self.storage_error(error)),
            }
        }
    }

    fn may_be_stored(&self, node: u64, request: &Request) -> bool {
        if request.needs_lookup || request.provenance.fingerprint == 0 {
            return request.needs_lookup;
        }
        // An original can be overtaken by its resend, typically because the client has switched to a faster node.
        let sender = request.stanza.from.as_ref();
        let current_node = sender.and_then(|sender| self.state.occupants.session_node(sender));
        current_node.is_some_and(|current| current != node)
            || self
                .recent_resends
                .iter()
                .any(|resend| request.provenance.duplicates(resend))
    }

    fn remember_resend(&mut self, message: Provenance) {
        if !message.may_be_resend {
            return;
        }
        if self.recent_resends.len() >= MAX_RECENT_REQUESTS {
            self.recent_resends.pop_front();
        }
        self.recent_resends.push_back(message);
    }

    /// Acks a duplicate and reflects the stored message to the sender, whose client waits for that (XEP-0045 §7.4).
    pub(super) async fn reflect_original(&mut self, node: u64, sender: &Jid, request: &Request, id: LogId) {
        self.flush_pending().await;
        let mut original = self.state.messages.iter().find(|message| message.id == id).cloned();
        if original.is_none()
            && let Some(room_id) = self.room_id
        {
            let filter = ArchiveFilter {
                after: Some(LogId::from_raw(id.raw() - 1)),
                before: Some(LogId::from_raw(id.raw() + 1)),
                ..ArchiveFilter::default()
            };
            match persist::newest_messages(self.cx.storage(), room_id, filter, 1).await {
                Ok((mut messages, _)) => original = messages.pop_back(),
                Err(error) => tracing::warn!(target: "muc", %error, "failed to reflect a resent message"),
            }
        }

        // If only the relay repeated the request, its node has already been sent the message.
        let mut reflection = Vec::new();
        if let Some(original) = original
            && original.request_id != Some(request.request_id)
            && self.state.occupants.session_node(sender) == Some(node)
        {
            reflection.push(Notification::directed(
                original.to_live(&self.state.jid),
                vec![sender.clone()],
            ));
        }
        self.respond(reflection, (node, request.request_id.number));
    }
}
