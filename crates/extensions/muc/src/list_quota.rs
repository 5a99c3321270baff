//! Quota for the affiliations and hats in all rooms that one user has created. A running room has its lists in memory.
//! One room may have long lists, but a hundred such rooms would fill the memory. The rooms of all deleted accounts
//! share one quota.

use std::sync::Arc;

use base::limits::{Bound, Limit, Unit};
use protocol::{Condition, Jid, StanzaError};
use router::Context;
use storage::{RoomListUsage, RoomNumber, StorageError};
use tokio::sync::MutexGuard;

use crate::{creation::is_administrator, service::Shared, state::RoomState};

/// Memory that an entry needs without its texts, in bytes.
const ENTRY_BYTES: u64 = 200;
/// The quota is checked whenever the lists of a room pass a multiple of this size. Most rooms never reach it.
const STEP_BYTES: u64 = 32 * 1024;
/// Quota of one creator, in bytes. That is enough for 27,000 entries.
const QUOTA_BYTES: usize = 6400 * 1024;
/// Number of rooms that share this quota. A user can create more only if an operator allows it.
const QUOTA_ROOMS: u64 = 100;
/// Additional quota for each further room, in bytes.
const ROOM_BYTES: u64 = 128 * 1024;
/// Memory for the first bans of a room, which never hit the quota, in bytes.
const FREE_BANS_BYTES: u64 = 32 * 1024;

pub(crate) const CREATOR_LISTS: Limit = Limit {
    name: "muc_creator_lists",
    subject: "Memory for the affiliations and hats in the rooms of one creator",
    unit: Unit::Bytes,
    bounds: &[("creator", Bound::Fixed(QUOTA_BYTES))],
    excess: "The change is refused, unless it is among the first 100 or so bans of its room.",
};

/// Checks whether the lists of a room may change like this. Keep the result until the change is stored: other rooms of
/// this node wait with their checks meanwhile.
///
/// # Errors
/// `resource-constraint` if the lists would exceed the quota of the room's creator. Administrators have none.
pub(crate) async fn check<'a>(
    cx: &Context,
    shared: &'a Shared,
    room: RoomNumber,
    (before, after): (&RoomState, &RoomState),
) -> Result<Option<MutexGuard<'a, ()>>, StanzaError> {
    if Arc::ptr_eq(&before.affiliations, &after.affiliations) && Arc::ptr_eq(&before.config, &after.config) {
        return Ok(None);
    }
    let bytes = memory_of(after);
    if bytes / STEP_BYTES <= memory_of(before) / STEP_BYTES {
        return Ok(None);
    }
    let unavailable = |error: StorageError| cx.unavailable("measuring the lists of rooms", &error);
    let rooms = cx.storage().rooms();
    let creator = rooms.creator(room).await.map_err(unavailable)?;
    let (Some(creator), Some(host)) = (creator, shared.host_of(cx, &after.address)) else {
        return Ok(None);
    };
    if let Ok(user) = creator.parse::<Jid>()
        && is_administrator(cx, host, &user).await?
    {
        return Ok(None);
    }
    let created = rooms.count_created(&creator).await.map_err(unavailable)?;
    let lock = shared.list_growth.lock().await;
    let others = rooms.list_usage(&creator, room).await.map_err(unavailable)?;
    if bytes + memory(others) > QUOTA_BYTES as u64 + created.saturating_sub(QUOTA_ROOMS) * ROOM_BYTES {
        CREATOR_LISTS.count_refusal();
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "the rooms of this creator have too many list entries; remove some, or ask the server's administrator",
        ));
    }
    Ok(Some(lock))
}

/// Memory for the lists of a room that counts for the quota, in bytes.
fn memory_of(room: &RoomState) -> u64 {
    let free = memory(room.affiliations.usage_of_bans()).min(FREE_BANS_BYTES);
    memory(room.affiliations.usage()) + memory(room.config.hats.usage()) - free
}

fn memory(usage: RoomListUsage) -> u64 {
    usage.entries * ENTRY_BYTES + usage.bytes
}
