//! Enforces the server's blocklist in a room. The router stops blocked users' stanzas, while the room removes those
//! users along with their memberships and recent messages.

use std::{collections::BTreeSet, time::Duration};

use protocol::{Jid, PresenceType, Stanza, StanzaError};
use storage::LogId;

use super::Room;
use crate::{
    handlers::{moderate, remove_blocked},
    lookups::load_uncached_messages,
    message_log::{LoggedMessage, is_tombstone},
    room_request::{RequestInputs, RoomRequest},
};

/// Maximum age of messages to retract. Limited because a block can also hit users who wrote in good faith.
const MAX_RETRACTION_AGE: Duration = Duration::from_secs(3_600);

impl Room {
    /// Kicks blocked occupants, revokes their memberships unless granted by an admin, and retracts their recent cached
    /// messages and subject. Returns the number of occupants removed.
    ///
    /// Does nothing while this node is still taking over the room from another node. The takeover calls this method
    /// when it completes.
    pub(super) async fn remove_blocked(&mut self) -> u64 {
        if self.takeover.is_some() || self.room_id.is_none() {
            return 0;
        }
        let before = self.state.occupants.len();
        if let Err(error) = self.try_remove_blocked().await {
            tracing::warn!(target: "muc", room = %self.state.jid, ?error, "failed to remove blocked users");
        }
        (before - self.state.occupants.len()) as u64
    }

    async fn try_remove_blocked(&mut self) -> Result<(), StanzaError> {
        let cx = self.cx.clone();
        let is_blocked = |jid: &Jid| cx.blocklist().blocks(jid);
        let has_blocked_occupants = self.state.occupants.iter().any(|occupant| is_blocked(&occupant.user));
        if has_blocked_occupants || self.state.affiliations.ungranted_jids().any(is_blocked) {
            let inputs = RequestInputs::new(&self.shared, &cx);
            self.request_as_service(&inputs, |request| {
                remove_blocked(request, is_blocked);
                Ok(())
            })
            .await?;
        }

        let since = cx.storage().log().next_id().timestamp() - MAX_RETRACTION_AGE;
        let is_spam = |message: &LoggedMessage| {
            message.id.timestamp() >= since && is_blocked(&message.sender) && !is_tombstone(&message.stanza)
        };
        let candidates = self.state.subject.iter().chain(self.state.messages.iter());
        let spam = candidates.filter(|message| is_spam(message));
        let messages: BTreeSet<LogId> = spam.map(|message| message.id).collect();
        // Retract the oldest first, because the retraction notices push messages out of the cache.
        for message in messages {
            self.retract_as_service(message).await?;
        }
        Ok(())
    }

    /// Retracts all versions of a message, however old, unless it is already retracted or deleted.
    async fn retract_as_service(&mut self, id: LogId) -> Result<(), StanzaError> {
        let service = self.state.jid.to_domain();
        let mut inputs = RequestInputs::new(&self.shared, &self.cx);
        inputs.uncached_messages = load_uncached_messages(&self.cx, (&self.state, self.room_id), &service, id).await?;
        let is_present = (inputs.uncached_messages.iter().chain(self.state.messages.iter()))
            .any(|message| message.id == id && !is_tombstone(&message.stanza));
        if !is_present {
            return Ok(());
        }
        self.request_as_service(&inputs, |request| moderate(request, id, None))
            .await
    }

    /// Applies and commits `change` with the MUC service's privileges.
    async fn request_as_service(
        &mut self,
        inputs: &RequestInputs,
        change: impl FnOnce(&mut RoomRequest<'_>) -> Result<(), StanzaError>,
    ) -> Result<(), StanzaError> {
        let service = self.state.jid.to_domain();
        let stanza = Stanza::presence(PresenceType::Available).from(service.clone());
        let mut after = self.state.clone();
        let sequence = self.cx.storage().log().next_id();
        let mut request = RoomRequest::internal(&mut after, &stanza, sequence, inputs);
        change(&mut request)?;
        let mut output = request.output;
        let follow_ups = std::mem::take(&mut output.follow_ups);
        self.commit(after, sequence, output, None).await?;
        self.commit_follow_ups(&service, follow_ups).await;
        Ok(())
    }
}
