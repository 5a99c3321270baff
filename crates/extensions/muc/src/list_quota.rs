//! Per-creator quota for a room's *lists*, meaning its affiliations and hats (XEP-0317), summed over all rooms that a
//! user has created.
//!
//! Running rooms keep these lists in memory. One room with long lists is fine, but a hundred would exhaust memory.
//! Rooms created by deleted accounts share a single quota.

use std::sync::Arc;

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, StanzaError};
use router::Context;
use storage::{RoomId, RoomListUsage, StorageError};
use tokio::sync::MutexGuard;

use crate::{affiliations::scale, creation::is_administrator, service::Shared, state::RoomState};

/// Memory overhead per entry, excluding its strings.
const ENTRY_BYTES: u64 = 200;
/// The quota is checked whenever a room's lists grow past a multiple of this size, which most rooms never reach.
const STEP_BYTES: u64 = 32 * 1024;
/// Base quota per creator, enough for 27,000 entries.
const QUOTA_BYTES: usize = 6400 * 1024;
/// Number of rooms covered by the base quota. Users can create more only if an administrator allows it.
const QUOTA_ROOMS: u64 = 100;
/// Additional quota for each room beyond `QUOTA_ROOMS`.
const ROOM_BYTES: u64 = 128 * 1024;
/// Per-room allowance for bans that does not count against the quota.
const FREE_BANS_BYTES: u64 = 32 * 1024;

pub(crate) const LIST_BYTES_PER_CREATOR: Limit = Limit {
    name: "muc_creator_lists",
    subject: "Memory for affiliations and hats across one creator's rooms",
    unit: Unit::Bytes,
    bounds: &[("creator", Bound::Fixed(QUOTA_BYTES))],
    when_exceeded: "The change is rejected, unless it is one of the room's first 100 or so bans. Raising \
         muc.max_affiliations above 10,000 raises this quota in proportion.",
};

/// Checks a change to a room's lists against its creator's quota. Administrators are exempt.
///
/// Hold the returned guard until the change is stored. It serializes the quota checks of all rooms on this node.
///
/// # Errors
/// Returns `resource-constraint` if the change would exceed the quota.
pub(crate) async fn check<'a>(
    cx: &Context,
    shared: &'a Shared,
    room: RoomId,
    (before, after): (&RoomState, &RoomState),
) -> Result<Option<MutexGuard<'a, ()>>, StanzaError> {
    if Arc::ptr_eq(&before.affiliations, &after.affiliations) && Arc::ptr_eq(&before.config, &after.config) {
        return Ok(None);
    }
    let bytes = charged_bytes(after);
    if bytes / STEP_BYTES <= charged_bytes(before) / STEP_BYTES {
        return Ok(None);
    }

    let unavailable = |error: StorageError| cx.unavailable("computing room list usage", &error);
    let rooms = cx.storage().rooms();
    let creator = rooms.creator(room).await.map_err(unavailable)?;
    let (Some(creator), Some(host)) = (creator, shared.room_host(cx, &after.jid)) else {
        return Ok(None);
    };
    if let Ok(user) = creator.parse::<Jid>()
        && is_administrator(cx, host, &user).await?
    {
        return Ok(None);
    }

    let room_count = rooms.count_created(&creator).await.map_err(unavailable)?;
    let lock = shared.list_quota_lock.lock().await;
    let other_rooms_usage = rooms.list_usage(&creator, room).await.map_err(unavailable)?;
    let quota = scale(QUOTA_BYTES, shared.settings.load().max_affiliations);
    if bytes + estimated_bytes(other_rooms_usage) > quota as u64 + room_count.saturating_sub(QUOTA_ROOMS) * ROOM_BYTES {
        LIST_BYTES_PER_CREATOR.count_rejection();
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "this creator's rooms have too many list entries; remove some or contact the server administrator",
        ));
    }
    Ok(Some(lock))
}

/// Returns the number of bytes that a room's lists count against the quota.
fn charged_bytes(room: &RoomState) -> u64 {
    let free = estimated_bytes(room.affiliations.ban_usage()).min(FREE_BANS_BYTES);
    estimated_bytes(room.affiliations.usage()) + estimated_bytes(room.config.hats.usage()) - free
}

fn estimated_bytes(usage: RoomListUsage) -> u64 {
    usage.entries * ENTRY_BYTES + usage.bytes
}
