//! Enforces the server's blocklist in a room. The router stops blocked users' stanzas, while the room removes those
//! users along with their memberships and recent messages.

use std::time::Duration;

use protocol::{Jid, PresenceType, Stanza, StanzaError};
use storage::LogId;

use super::Room;
use crate::{
    handlers::{moderate, remove_blocked},
    message_log::{LoggedMessage, is_tombstone},
    room_request::{RequestInputs, RoomRequest},
};

/// Maximum age of messages to retract. Limited because a block can also hit users who wrote in good faith.
const MAX_RETRACTION_AGE: Duration = Duration::from_secs(3_600);

impl Room {
    /// Kicks blocked occupants, revokes their memberships unless granted by an admin, and retracts their recent cached
    /// messages. Returns the number of occupants removed.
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
            self.request_as_service(|request| {
                remove_blocked(request, is_blocked);
                Ok(())
            })
            .await?;
        }

        let since = cx.storage().log().next_id().timestamp() - MAX_RETRACTION_AGE;
        let is_spam = |message: &LoggedMessage| {
            message.id.timestamp() >= since && is_blocked(&message.sender) && !is_tombstone(&message.stanza)
        };
        let messages = self.state.messages.iter().filter(|message| is_spam(message));
        let messages: Vec<LogId> = messages.map(|message| message.id).collect();
        // Retract the oldest first, because each retraction notice pushes one message out of the cache.
        for message in messages {
            self.request_as_service(|request| moderate(request, message, None))
                .await?;
        }
        Ok(())
    }

    /// Applies and commits `change` with the MUC service's privileges.
    async fn request_as_service(
        &mut self,
        change: impl FnOnce(&mut RoomRequest<'_>) -> Result<(), StanzaError>,
    ) -> Result<(), StanzaError> {
        let inputs = RequestInputs::new(&self.shared, &self.cx);
        let stanza = Stanza::presence(PresenceType::Available).from(self.state.jid.to_domain());
        let mut after = self.state.clone();
        let sequence = self.cx.storage().log().next_id();
        let mut request = RoomRequest::internal(&mut after, &stanza, sequence, &inputs);
        change(&mut request)?;
        let output = request.output;
        self.commit(after, sequence, output, None).await
    }
}
