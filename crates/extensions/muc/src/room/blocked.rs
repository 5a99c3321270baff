//! Users on the block list of the server. The router stops their stanzas; the room removes them, and what they have
//! left.

use std::time::Duration;

use protocol::{Jid, PresenceType, Stanza, StanzaError, ns};
use storage::LogId;

use super::Room;
use crate::{
    behaviours::{moderate, remove_blocked},
    logged::Logged,
    room_request::{Facts, RoomRequest},
};

/// Age of the oldest message that is retracted. A block may also hit users who wrote in good faith.
const RETRACTED_AGE_MAX: Duration = Duration::from_secs(3_600);

impl Room {
    /// Kicks blocked occupants, deletes the memberships that no administrator gave them, and retracts their recent
    /// messages that are in memory. Returns the number of occupants. During a takeover it does nothing: its end calls
    /// this.
    pub(super) async fn remove_blocked(&mut self) -> u64 {
        if self.takeover.is_some() || self.number.is_none() {
            return 0;
        }
        let before = self.state.occupants.len();
        if let Err(error) = self.try_remove_blocked().await {
            tracing::warn!(target: "muc", room = %self.state.address, ?error, "could not remove blocked people");
        }
        (before - self.state.occupants.len()) as u64
    }

    async fn try_remove_blocked(&mut self) -> Result<(), StanzaError> {
        let cx = self.cx.clone();
        let is_blocked = |address: &Jid| cx.blocklist().blocks(address);
        let has_occupants = self.state.occupants.iter().any(|occupant| is_blocked(&occupant.user));
        if has_occupants || self.state.affiliations.not_granted().any(is_blocked) {
            self.request_as_service(|request| {
                remove_blocked(request, is_blocked);
                Ok(())
            })
            .await?;
        }
        let since = cx.storage().log().next_id().timestamp() - RETRACTED_AGE_MAX;
        let is_spam = |message: &Logged| {
            message.id.timestamp() >= since
                && is_blocked(&message.sender)
                && !message.stanza.has("retracted", ns::RETRACT)
        };
        let messages = self.state.messages.iter().filter(|message| is_spam(message));
        let messages: Vec<LogId> = messages.map(|message| message.id).collect();
        // The oldest come first: each announcement pushes one message out of the memory.
        for message in messages {
            self.request_as_service(|request| moderate(request, message, None))
                .await?;
        }
        Ok(())
    }

    async fn request_as_service(
        &mut self,
        change: impl FnOnce(&mut RoomRequest<'_>) -> Result<(), StanzaError>,
    ) -> Result<(), StanzaError> {
        let facts = Facts::of_room(&self.shared, &self.cx);
        let stanza = Stanza::presence(PresenceType::Available).from(self.state.address.to_domain());
        let (mut after, now) = (self.state.clone(), self.cx.storage().log().next_id());
        let mut request = RoomRequest::of_room(&mut after, &stanza, now, &facts);
        change(&mut request)?;
        let output = request.output;
        self.commit(after, now, output, None).await
    }
}
