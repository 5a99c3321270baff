//! Event types, payloads and subscription filters for integrations.
//!
//! These types define the OpenAPI schema that API clients depend on, so types and fields may only be added.
//!
//! The `storage` crate writes each event in the same transaction as the change that caused it, and the `integrations`
//! crate delivers it.

mod data;
mod filter;

use jiff::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

pub use data::*;
pub use filter::{EventAttributes, EventTypes, Filter};

/// An event delivered to a subscriber.
#[derive(Debug, Serialize, ToSchema)]
pub struct Event {
    /// Unique ID. A redelivered event keeps the same ID.
    pub id: String,
    /// When the event occurred.
    pub timestamp: Timestamp,
    /// Position in the event stream. Pass it as `after` to get subsequent events.
    pub cursor: String,
    /// Event type and payload.
    #[serde(flatten)]
    pub data: EventData,
    /// Message content. Included only if an administrator with the owner role has allowed it.
    pub content: Option<Content>,
}

macro_rules! event_types {
    ($($(#[doc = $doc:tt])+ $variant:ident($data:ident) = $name:tt,)+) => {
        /// An event's type and payload.
        #[derive(Debug, Clone, Serialize, ToSchema)]
        #[serde(tag = "type", content = "data")]
        pub enum EventData {
            $($(#[doc = $doc])+ #[serde(rename = $name)] $variant($data),)+
        }

        /// An event's type, without its payload.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum EventType {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl EventType {
            /// Every event type, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns the API name, such as `account.created`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// Looks up a type by API name. Returns `None` for types added in a newer version.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl EventData {
            /// Returns the event's type.
            #[must_use]
            pub fn kind(&self) -> EventType {
                match self {
                    $(Self::$variant(_) => EventType::$variant,)+
                }
            }

            /// Returns the bare JIDs that the event concerns, padded with empty strings.
            #[must_use]
            pub fn addresses(&self) -> [&str; 2] {
                let full = match self {
                    $(Self::$variant(data) => data.addresses(),)+
                };
                full.map(|jid| jid.split_once('/').map_or(jid, |(bare, _)| bare))
            }
        }
    };
}

event_types! {
    /// An account was created, by any method.
    AccountCreated(AccountData) = "account.created",
    /// An account was locked.
    AccountLocked(AccountData) = "account.locked",
    /// An account was unlocked or approved.
    AccountUnlocked(AccountData) = "account.unlocked",
    /// An account's password was changed.
    PasswordChanged(AccountData) = "account.password_changed",
    /// An account was deleted.
    AccountDeleted(AccountData) = "account.deleted",
    /// A client logged in.
    SessionStarted(SessionData) = "session.started",
    /// A client logged out, or did not resume its session after losing its connection.
    SessionEnded(SessionData) = "session.ended",
    /// A user sent or received a message. A message between two local users produces a single event.
    MessageSent(MessageData) = "message.sent",
    /// A message was stored for an offline user.
    MessageOffline(MessageData) = "message.offline",
    /// A device that registered its token with the host must be woken by a push notification. Because the event
    /// contains that token, `*` does not match it.
    PushRequested(PushData) = "push.requested",
    /// A room was created.
    RoomCreated(RoomData) = "room.created",
    /// A user joined a room.
    RoomJoined(OccupantData) = "room.entered",
    /// A user left or was removed from a room.
    RoomLeft(OccupantData) = "room.left",
    /// A room broadcast a message or subject change to its occupants.
    RoomMessage(RoomMessageData) = "room.message",
    /// A user's affiliation with a room changed.
    RoomAffiliation(AffiliationData) = "room.affiliation_changed",
    /// A room was destroyed, either explicitly or when its last occupant left.
    RoomDestroyed(RoomData) = "room.destroyed",
    /// A user reported spam or abuse.
    ReportCreated(ReportData) = "report.created",
    /// A user uploaded a file.
    FileUploaded(FileData) = "file.uploaded",
    /// A file was deleted or expired.
    FileDeleted(FileData) = "file.deleted",
    /// An administrative operation started.
    OperationStarted(OperationData) = "operation.started",
    /// An administrative operation finished or was rejected.
    OperationFinished(OperationData) = "operation.finished",
    /// A node started. None of its previous sessions remain.
    NodeStarted(ServerData) = "server.started",
    /// A node joined the cluster.
    ClusterJoined(ServerData) = "cluster.joined",
    /// A node left the cluster or failed.
    ClusterLeft(ServerData) = "cluster.left",
}
