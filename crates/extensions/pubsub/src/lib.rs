//! Publish-subscribe: a PubSub service (XEP-0060) for each virtual host, and PEP (XEP-0163) for each account.
//!
//! Each request is parsed, authorized and executed in a single transaction, and its result lists the notifications to
//! send. In this crate, "node" means a PubSub node, and a Hearth process is a "cluster node".
//!
//! - Entry points: `pep` ([`Pubsub`]) for accounts, `service` for hosts, and `disco` for service discovery
//! - Requests: `requests` contains the handlers, `call` and `owner` provide their context, and `writer` picks the
//!   cluster node that executes writes
//! - Access control: `permissions`, subscription approval (`pending`, `approval`) and quotas for non-contacts
//!   (`strangers`)
//! - Notifications: `notification` and `fan_out` build and send them, and `clients` tracks which ones each client
//!   wants
//! - Repair of reordered PEP notifications: `client_notification`
//! - Last published items: `last_items`, `interest_changes` and `deferred_items`
//! - Legacy vCard, avatar and bookmark protocols, and bookmarks for group rooms: `legacy`
//! - Read positions that clients attach to messages (XEP-0490): `displayed`
//! - Shared locks and caches: `engine`

mod approval;
mod call;
mod client_notification;
mod clients;
mod deferred_items;
mod disco;
mod displayed;
mod engine;
mod fan_out;
mod interest_changes;
mod last_items;
mod legacy;
mod node;
mod notification;
mod owner;
mod pending;
mod pep;
mod permissions;
mod requests;
mod resync;
mod service;
mod settings;
mod strangers;
mod writer;

pub use displayed::sync_displayed;
pub use pep::Pubsub;
pub use settings::Settings;

use base::random::hex_id as random_id;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &strangers::ACCOUNT_SUBSCRIPTIONS,
    &strangers::SERVICE_SUBSCRIPTIONS,
    &strangers::OWNER_MESSAGES,
    &strangers::ITEM_BYTES,
    &strangers::NOTIFICATIONS,
    &engine::DEFERRED_NOTIFICATIONS,
    &engine::WAITING_CLIENTS,
    &clients::REMOTE_CLIENTS,
];
