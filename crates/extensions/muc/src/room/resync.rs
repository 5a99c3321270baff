//! Resyncs running rooms when their in-memory state may no longer match the database, for example after a database
//! failover.
//!
//! A room that differs from its stored state stops its task. The node that runs the room next loads the stored state
//! and removes the occupants who are no longer admitted: banned users, or all occupants if the room was deleted or its
//! name now belongs to a different room.

use std::sync::Arc;

use router::{Context, ResyncHandler, StaleSet, WorkGuard, async_trait};
use storage::{Invalidation, RoomId, StorageError};
use tokio::sync::broadcast::{self, error::RecvError};

use super::{Room, StoredEnd};
use crate::{persist, state::RoomState};

/// Number of resync notices that can be queued for a busy room. A room that misses a notice assumes that it is
/// affected.
const MAX_BACKLOG: usize = 8;

/// Broadcasts resync notices to the rooms that this node owns.
pub(crate) struct RoomResync(broadcast::Sender<Arc<ResyncNotice>>);

/// Announces which cached data may be stale.
pub(super) struct ResyncNotice {
    stale: StaleSet,
    _work: WorkGuard,
}

pub(super) type ResyncReceiver = broadcast::Receiver<Arc<ResyncNotice>>;

impl RoomResync {
    pub(super) fn subscribe(&self) -> ResyncReceiver {
        self.0.subscribe()
    }
}

impl Default for RoomResync {
    fn default() -> Self {
        Self(broadcast::Sender::new(MAX_BACKLOG))
    }
}

#[async_trait]
impl ResyncHandler for RoomResync {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        if stale.includes_rooms() {
            // Fails only if no room is running. A room handles the notice before its next stanza.
            let _ = self.0.send(Arc::new(ResyncNotice {
                stale: stale.clone(),
                _work: cx.begin_work(),
            }));
        }
        Ok(())
    }
}

impl Room {
    pub(super) async fn on_resync(&mut self, notice: Result<Arc<ResyncNotice>, RecvError>) {
        let Some(room_id) = self.room_id else { return };
        if notice
            .as_ref()
            .is_ok_and(|notice| !notice.stale.includes(Invalidation::Room(room_id)))
        {
            return;
        }
        self.flush_pending().await;
        if let Err(error) = self.stop_if_stale(room_id).await {
            tracing::warn!(target: "muc", room = %self.state.jid, %error, "failed to resync room; retrying");
            self.cx.resync().request(Invalidation::Room(room_id));
        }
    }

    async fn stop_if_stale(&mut self, room_id: RoomId) -> Result<(), StorageError> {
        let storage = self.cx.storage().clone();
        let shared = Arc::clone(&self.shared);
        let Some(service) = shared.service_at(&self.cx, self.state.jid.domain()) else {
            return Ok(());
        };
        let _permit = shared.load_budget.acquire(self.state.jid.to_string(), 1).await;
        // The following read covers all notices received so far, so discard them. Otherwise the notices that piled up
        // while waiting for the permit would immediately trigger another resync.
        self.resyncs = self.resyncs.resubscribe();
        let stored = persist::load_without_messages(&storage, service, &self.state.jid).await?;

        if let Some(mut stored) = stored.filter(|room| room.id == room_id && room.destroyed.is_none()) {
            let hats = storage.rooms().hats(room_id).await?;
            Arc::make_mut(&mut stored.state.config).hats.load_assignments(hats);
            if matches_stored(&self.state, &stored.state) {
                self.stored_end = StoredEnd::read(&self.cx, room_id).await?;
                return Ok(());
            }
            if stored.state.is_locked && !self.state.is_locked {
                // The database has lost the room's initial configuration. Destroy the room, because it may have been
                // private and must not reopen with the default settings.
                storage.rooms().destroy(room_id, false, None).await?;
            } else {
                self.flush_occupants().await;
            }
        }
        tracing::info!(target: "muc", room = %self.state.jid, "room differs from the database; reloading");
        self.is_stopped = true;
        Ok(())
    }
}

fn matches_stored(running: &RoomState, stored: &RoomState) -> bool {
    let (changed, removed) = running.affiliations.changes_since(&stored.affiliations);
    let (changed_hats, _) = running.config.hats.changes_since(&stored.config.hats);
    changed.is_empty()
        && removed.is_empty()
        && changed_hats.is_empty()
        && running.is_locked == stored.is_locked
        && running.config.to_stored() == stored.config.to_stored()
}
