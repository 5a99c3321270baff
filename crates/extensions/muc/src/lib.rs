//! Multi-User Chat (XEP-0045), with rooms that survive the failure of the node that runs them.
//!
//! Each room runs on a single *owner node* (unrelated to the owner affiliation). Every node with occupants in the room
//! has a *relay*, which forwards their stanzas to the owner node, delivers the room's stanzas to them, and keeps a
//! record of what they have seen. If the owner node fails, another node rebuilds the room from the relays' records and
//! takes over.
//!
//! A stanza is processed as follows, by the modules named in parentheses:
//!
//! 1. The service receives it, delays it if a local sender is too fast, and finds the room's relay (`service`,
//!    `throttle`, `relay_registry`).
//! 2. The relay assigns it a sequence number, sends it to the owner node, and buffers it until acked (`relay`).
//! 3. The room task parses it and fetches any external data it needs (`room`, `request`, `lookups`, `creation`).
//! 4. A pure function validates it and applies it to the room state (`room_request`, `handlers`, `permissions`,
//!    `state`).
//! 5. The changes are written to the database (`persist`).
//! 6. The room sends one update to each node, whose relay delivers the stanzas (`fan_out`, `wire`).
//!
//! For failover, start with `ownership`, `record` and `merge`. Resource limits are listed in `LIMITS`.
//!
//! This crate contains no SQL and no XML stream handling.

mod account_removal;
mod administration;
mod affiliation_versions;
mod affiliations;
mod backpressure;
mod channel_search;
mod config;
mod corrections;
mod creation;
mod directory;
mod dropped_sessions;
mod durable_occupancy;
mod ended_sessions;
mod fan_out;
mod ghosts;
mod handlers;
mod hats;
mod history_budget;
mod list_quota;
mod lookups;
mod merge;
mod message_log;
mod nickname;
mod notification;
mod occupant_counts;
mod occupant_store;
mod occupants;
mod offline_members;
mod ownership;
mod permissions;
mod persist;
mod policy_hooks;
mod queues;
mod rate_limits;
mod record;
mod relay;
mod relay_registry;
mod request;
mod room;
mod room_events;
mod room_limit;
mod room_request;
mod service;
mod session_id;
mod session_transfer;
mod settings;
mod shared_map;
mod slow_readers;
mod state;
mod throttle;
mod trust_level;
mod unanswered_joins;
mod unloaded;
mod visit_log;
mod wire;

pub use account_removal::RoomsFeature;
pub use lookups::{ArchivedRoom, RoomArchive};
pub use message_log::archived_message;
pub use occupant_counts::OccupantCounts;
pub use ownership::{ClusterOwnership, Ownership, RoomClaim, RoomClaimOutcome};
pub use request::mark_as_join;
pub use service::Rooms;
pub use settings::{CreationPolicy, LiveSettings, RoomDefaults, Settings};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &rate_limits::USER_STANZAS,
    &rate_limits::USER_BYTES,
    &rate_limits::DOMAIN_STANZAS,
    &rate_limits::FORWARDED_STANZAS,
    &rate_limits::FORWARDED_BYTES,
    &rate_limits::RESPONSE_BYTES,
    &rate_limits::INVITATIONS,
    &rate_limits::REQUESTS,
    &rate_limits::ROOM_STARTS,
    &queues::ROOM_QUEUE,
    &queues::NODE_QUEUE,
    &slow_readers::UNREAD_STANZAS,
    &handlers::OCCUPANT_SLOTS,
    &affiliations::AFFILIATION_LISTS,
    &list_quota::LIST_BYTES_PER_CREATOR,
    &creation::ROOMS_PER_CREATOR,
    &room_limit::JOINED_ROOMS,
    &service::CONCURRENT_LOADS,
    &history_budget::HISTORY_CACHE,
    &visit_log::VISIT_WRITE_QUEUE,
    &offline_members::ABSENT_MEMBER_QUEUE,
    &occupant_store::OCCUPANT_WRITE_QUEUE,
];
