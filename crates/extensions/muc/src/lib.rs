//! XEP-0045: Multi-User Chat. Rooms that outlive the server that runs them.
//!
//! One node *owns* a room and runs it. Every node with occupants of the room has a *relay*: it forwards their stanzas to
//! the owner, delivers what the owner sends, and remembers what it knows of the room. When the owner dies, another node
//! collects that from all relays and goes on.
//!
//! A stanza takes this way:
//!
//! | step | file |
//! |---|---|
//! | a client sends it; the service finds the room | `service` |
//! | the relay numbers it, keeps it until it is handled, and sends it to the owner | `relay`, `relays` |
//! | the owner decodes it | `request` |
//! | looks up what it needs from outside | `lookups`, `creation` |
//! | checks and applies it: a pure function on the room's state | `room_request`, `behaviours/…`, `rights`, `state` |
//! | writes the changes | `persist` |
//! | sends each node one message | `fan_out`, `wire` |
//! | the relays there deliver its stanzas | `relay` |
//!
//! | more | file |
//! |---|---|
//! | settings of the service; configuration of a room | `settings`; `config` |
//! | occupants, their affiliations and titles | `occupants`, `shared_map`, `nickname`; `affiliations`; `hats` |
//! | stanzas that the room writes | `notification` |
//! | messages for members who are absent | `absent` |
//! | final recipients, for hooks | `screening` |
//! | messages in the log | `logged` |
//! | limits of the traffic, by the sender's position | `rates`, `queues`, `standing` |
//! | time for clients to read, and those that need too much | `reading_time`, `slow_readers` |
//! | occupants of other servers who have gone | `ghosts` |
//! | occupants who stay when their node ends | `lasting`, `occupant_store` |
//! | memory for the last messages of all rooms; for their lists | `message_memory`; `list_quota` |
//! | the task of a room, and taking rooms over | `room` |
//! | what a node knows, and putting a room together from it | `record`, `merge` |
//! | which node owns a room; occupants who change their node | `ownership`; `arrival` |
//! | administrators of the server; how full rooms are; who was there | `administration`; `occupant_counts`; `visits` |
//! | rooms that no node runs; the list of rooms, and the search in it | `unloaded`; `directory`, `channel_search` |
//! | rooms that an account is in | `room_limit` |
//!
//! This crate knows no SQL, and nothing of streams.

mod absent;
mod account_removal;
mod administration;
mod affiliations;
mod arrival;
mod behaviours;
mod channel_search;
mod config;
mod creation;
mod directory;
mod fan_out;
mod ghosts;
mod hats;
mod lasting;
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
mod reading_time;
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
mod standing;
mod state;
mod unloaded;
mod visits;
mod wire;

pub use account_removal::RoomAccounts;
pub use logged::archived_message;
pub use lookups::{ArchivedRoom, RoomArchive};
pub use occupant_counts::OccupantCounts;
pub use ownership::{Claimed, ClusterOwnership, Ownership, RoomClaim};
pub use service::Rooms;
pub use settings::{Creation, LiveSettings, RoomDefaults, Settings};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &rates::USER_STANZAS,
    &rates::USER_BYTES,
    &rates::DOMAIN_STANZAS,
    &rates::PASSED_STANZAS,
    &rates::PASSED_BYTES,
    &rates::ANSWER_BYTES,
    &rates::INVITATIONS,
    &rates::REQUESTS,
    &rates::STARTS,
    &queues::ROOM_QUEUE,
    &queues::NODE_QUEUE,
    &slow_readers::UNREAD,
    &behaviours::PLACES,
    &affiliations::LISTS,
    &list_quota::CREATOR_LISTS,
    &creation::CREATED,
    &room_limit::ENTERED,
    &service::LOADING,
    &message_memory::HISTORY,
    &visits::UNWRITTEN,
    &absent::WAITING,
    &occupant_store::UNSTORED,
];
