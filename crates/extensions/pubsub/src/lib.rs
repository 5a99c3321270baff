//! Publish-subscribe (XEP-0060): nodes with items, for accounts and at the service of each host. Everybody who follows a
//! node is told of new items.
//!
//! | to find | look in |
//! |---|---|
//! | nodes of accounts (XEP-0163) | `pep`, [`Pubsub`] |
//! | the service of each host | `service`, `pending`, `approval` |
//! | which server of a cluster changes nodes | `writer` |
//! | what each request does, one file for each kind | `requests` |
//! | who may do what | `rights`, `call`, `owner` |
//! | the shares of strangers | `strangers` |
//! | notifications, and who gets them | `announce`, `notification` |
//! | what clients want to be told | `clients` |
//! | last items for clients that come online | `last_items`, `interest_changes`, `waiting_items` |
//! | vCards, pictures and bookmarks in older protocols | `legacy` |
//! | bookmarks for the rooms of groups | `legacy/group_bookmarks` |
//! | service discovery | `disco` |
//! | locks and caches | `engine` |
//!
//! A request is parsed, checked and carried out in one transaction. Its result names the notifications to send.

mod announce;
mod approval;
mod call;
mod clients;
mod disco;
mod engine;
mod interest_changes;
mod last_items;
mod legacy;
mod node;
mod notification;
mod owner;
mod pending;
mod pep;
mod requests;
mod rights;
mod service;
mod settings;
mod strangers;
mod waiting_items;
mod writer;

pub use pep::Pubsub;
pub use settings::Settings;

use base::random::hex_id as random_id;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &strangers::ACCOUNT_SUBSCRIPTIONS,
    &strangers::SERVICE_SUBSCRIPTIONS,
    &strangers::REQUESTS,
    &strangers::ITEM_BYTES,
    &strangers::NOTIFICATIONS,
    &engine::WAITING_NOTIFICATIONS,
    &engine::WAITING_CLIENTS,
    &clients::REMOTE_CLIENTS,
];
