//! Events for other programs: their types, their data, and the filters that choose among them.
//!
//! These types are the schema in the OpenAPI description. Programs rely on it: types and fields are only added.
//!
//! `storage` writes an event in the commit of its cause, and `integrations` delivers it.

mod data;
mod filter;

use jiff::Timestamp;
use serde::Serialize;
use utoipa::ToSchema;

pub use data::*;
pub use filter::{EventTypes, Filter, Subject};

/// Something that has happened.
#[derive(Debug, Serialize, ToSchema)]
pub struct Event {
    /// ID. An event that arrives again has the same one.
    pub id: String,
    /// Time at which it has happened.
    pub timestamp: Timestamp,
    /// Position in the stream of all events. Send it as `after` to get the later ones.
    pub cursor: String,
    /// Type and data.
    #[serde(flatten)]
    pub data: EventData,
    /// The text of a message. It is only there if an owner has allowed that.
    pub content: Option<Content>,
}

macro_rules! event_types {
    ($($(#[doc = $doc:tt])+ $variant:ident($data:ident) = $name:tt,)+) => {
        /// Type and data of an event.
        #[derive(Debug, Clone, Serialize, ToSchema)]
        #[serde(tag = "type", content = "data")]
        pub enum EventData {
            $($(#[doc = $doc])+ #[serde(rename = $name)] $variant($data),)+
        }

        /// Type of an event.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum EventType {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl EventType {
            /// All types.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Name for programs, such as `account.created`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            /// The type with this name. `None` for one of a later version.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl EventData {
            /// The type.
            #[must_use]
            pub fn kind(&self) -> EventType {
                match self {
                    $(Self::$variant(_) => EventType::$variant,)+
                }
            }

            /// Bare JIDs that the event is about. Those that it lacks are empty.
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
    /// An account was created, in any way.
    AccountCreated(AccountData) = "account.created",
    /// An account was locked.
    AccountLocked(AccountData) = "account.locked",
    /// An account was unlocked or approved.
    AccountUnlocked(AccountData) = "account.unlocked",
    /// An account has a new password.
    PasswordChanged(AccountData) = "account.password_changed",
    /// An account was deleted.
    AccountDeleted(AccountData) = "account.deleted",
    /// A client has logged in.
    SessionStarted(SessionData) = "session.started",
    /// A client has logged out, or has not come back after it lost its connection.
    SessionEnded(SessionData) = "session.ended",
    /// A user has sent or received a message. One between two users of this server is one event.
    MessageSent(MessageData) = "message.sent",
    /// A message is stored for a user who is offline.
    MessageOffline(MessageData) = "message.offline",
    /// A room was created.
    RoomCreated(RoomData) = "room.created",
    /// A user has entered a room.
    RoomEntered(OccupantData) = "room.entered",
    /// A user has left a room, or was removed.
    RoomLeft(OccupantData) = "room.left",
    /// A room has sent a message or a new subject to its occupants.
    RoomMessage(RoomMessageData) = "room.message",
    /// A user has another affiliation with a room.
    RoomAffiliation(AffiliationData) = "room.affiliation_changed",
    /// A room was destroyed, or has ended with its last occupant.
    RoomDestroyed(RoomData) = "room.destroyed",
    /// A user has reported spam or abuse.
    ReportCreated(ReportData) = "report.created",
    /// A user has uploaded a file.
    FileUploaded(FileData) = "file.uploaded",
    /// A file was deleted, or has expired.
    FileDeleted(FileData) = "file.deleted",
    /// An operation of an administrator begins.
    OperationStarted(OperationData) = "operation.started",
    /// An operation of an administrator is done, or was refused.
    OperationFinished(OperationData) = "operation.finished",
    /// A server has started. It has no sessions from before.
    ServerStarted(ServerData) = "server.started",
    /// A server has joined the cluster.
    ClusterJoined(ServerData) = "cluster.joined",
    /// A server has left the cluster, or has failed.
    ClusterLeft(ServerData) = "cluster.left",
}
