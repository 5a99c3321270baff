//! Multi-User Chat (XEP-0045), with rooms that survive the failure of the node that runs them.
//!
//! Each room runs on a single *owner node*. Every node with occupants in the room has a *relay*, which forwards their
//! stanzas to the owner node, delivers the room's stanzas to them, and keeps a record of what they have seen. If the
//! owner node fails, another node rebuilds the room from the relays' records and takes over.
//!
//! A stanza is processed as follows, by the modules named in parentheses:
//!
//! 1. The service receives it from a client and finds the room's relay (`service`, `relays`).
//! 2. The relay numbers it, sends it to the owner node, and buffers it until it is acked (`relay`).
//! 3. The room task parses it and fetches any external data it needs (`room`, `request`, `lookups`, `creation`).
//! 4. A pure function validates it and applies it to the room state (`room_request`, `behaviours`, `rights`, `state`).
//! 5. The changes are written to the database (`persist`).
//! 6. Each node is sent one update, whose stanzas its relay delivers (`fan_out`, `wire`).
//!
//! For failover, start with `ownership`, `record` and `merge`. Resource limits are listed in `LIMITS`.
//!
//! This crate contains no SQL and no XML stream handling.

mod absent;
mod account_removal;
mod administration;
mod affiliations;
mod arrival;
mod backpressure;
mod behaviours;
mod channel_search;
mod config;
mod creation;
mod directory;
mod durable;
mod fan_out;
mod ghosts;
mod hats;
mod list_quota;
mod logged;
mod lookups;
mod merge;
mod message_memory;
mod nickname;
mod notification;
mod occupant_counts;
mod occupant_store;
mod occupants;
mod ownership;
mod persist;
mod queues;
mod rates;
mod record;
mod relay;
mod relays;
mod request;
mod rights;
mod room;
mod room_events;
mod room_limit;
mod room_request;
mod screening;
mod service;
mod settings;
mod shared_map;
mod slow_readers;
mod state;
mod trust_level;
mod unloaded;
mod visits;
mod wire;

pub use account_removal::RoomsFeature;
pub use logged::archived_message;
pub use lookups::{ArchivedRoom, RoomArchive};
pub use occupant_counts::OccupantCounts;
pub use ownership::{ClusterOwnership, Ownership, RoomClaim, RoomClaimOutcome};
pub use service::Rooms;
pub use settings::{CreationPolicy, LiveSettings, RoomDefaults, Settings};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &rates::USER_STANZAS,
    &rates::USER_BYTES,
    &rates::DOMAIN_STANZAS,
    &rates::FORWARDED_STANZAS,
    &rates::FORWARDED_BYTES,
    &rates::RESPONSE_BYTES,
    &rates::INVITATIONS,
    &rates::REQUESTS,
    &rates::ROOM_STARTS,
    &queues::ROOM_QUEUE,
    &queues::NODE_QUEUE,
    &slow_readers::UNREAD_STANZAS,
    &behaviours::SLOTS,
    &affiliations::AFFILIATION_LISTS,
    &list_quota::CREATOR_LISTS,
    &creation::ROOMS_PER_CREATOR,
    &room_limit::JOINED_ROOMS,
    &service::CONCURRENT_LOADS,
    &message_memory::HISTORY_CACHE,
    &visits::VISIT_WRITE_QUEUE,
    &absent::ABSENT_MEMBER_QUEUE,
    &occupant_store::OCCUPANT_WRITE_QUEUE,
];
