//! The grace period that keeps a temporary room alive while its occupants reconnect.
//!
//! **Invariant:** a temporary room is deleted because its occupants left, never because the server dropped them.
//!
//! The period starts, or starts over, whenever occupants may have been dropped:
//!
//! - a node loads the room from the database, after a restart, a restore or a takeover;
//! - a node that is shutting down or fenced ends its sessions;
//! - the room removes a session that it can no longer reach.
//!
//! The period runs to completion even if an occupant rejoins, because the first client back may be a bot that leaves
//! again. It is measured on the monotonic clock and never stored, so downtime does not count toward it.

use std::time::Duration;

use tokio::time::Instant;

use super::Room;

impl Room {
    /// Starts the grace period if this is an unlocked temporary room.
    ///
    /// A locked room gets no grace period. It has no history to preserve, and its creator must create it again to
    /// receive status 201, which prompts the client to configure it (XEP-0045 §10.1.1).
    pub(super) fn start_grace_period(&mut self) {
        if self.room_id.is_some() && !self.state.config.is_persistent && !self.state.is_locked {
            self.grace_since = Some(Instant::now());
        }
    }

    /// Ends the grace period once it has run out, and deletes the room if it is empty.
    pub(super) async fn expire_grace_period(&mut self) {
        let period = Duration::from_secs(self.shared.settings.load().rejoin_secs.into());
        if self.takeover.is_none() && self.grace_since.is_some_and(|since| since.elapsed() >= period) {
            self.grace_since = None;
            self.delete_if_abandoned().await;
        }
    }
}
