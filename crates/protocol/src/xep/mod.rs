//! Payload types, one module per XEP. Each type converts to and from an [`crate::Element`].

pub mod avatar;
pub mod bookmarks;
pub mod bosh;
pub mod bytestreams;
pub mod caps2;
pub mod carbons;
pub mod channel_search;
pub mod client_access;
pub mod commands;
pub mod component;
pub mod data_forms;
pub mod datetime;
pub mod delay;
pub mod dialback;
pub mod disco;
pub mod external_services;
pub mod forward;
pub mod full_text;
pub mod hints;
pub mod http_upload;
pub mod mam;
pub mod muc;
pub mod multicast;
pub mod offline_messages;
pub mod pre_auth;
pub mod privacy_lists;
pub mod pubsub;
pub mod push_notifications;
pub mod register;
pub mod reports;
pub mod retraction;
pub mod rsm;
pub mod search;
pub mod stanza_id;
pub mod vcard4;

/// The number and version of an implemented XEP, such as `Xep(199, "2.0.1")`. `cargo xtask xeps` lists them all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Xep(pub u16, pub &'static str);
