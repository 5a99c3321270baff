//! Event payloads.

use std::collections::BTreeMap;

use serde::Serialize;
use utoipa::ToSchema;

/// Declares the payload structs. Each gets an `addresses` method that returns up to two of its JIDs.
macro_rules! data {
    ($($(#[doc = $doc:tt])+ $name:ident [$($address:ident),*] { $($fields:tt)+ })+) => {$(
        $(#[doc = $doc])+
        #[derive(Debug, Clone, Serialize, ToSchema)]
        pub struct $name { $($fields)+ }

        impl $name {
            pub(super) fn addresses(&self) -> [&str; 2] {
                let all: &[&str] = &[$(&self.$address,)* "", ""];
                [all[0], all[1]]
            }
        }
    )+};
}

// The brackets list the fields that JID filters match against.
data! {
    /// An account.
    AccountData [jid] {
        /// The account's bare JID.
        pub jid: String,
    }

    /// A client session.
    SessionData [jid] {
        /// The session's full JID.
        pub jid: String,
        /// The client's IP address. Null if the session was lost in a node failure.
        pub ip: Option<String>,
        /// Name of the client software, if known.
        pub software: Option<String>,
        /// Name of the node serving the session. Null if the session was lost in a node failure.
        pub server: Option<String>,
    }

    /// A message between two users, or to a room on a remote server.
    MessageData [from, to] {
        /// JID of the sender, often with a resource.
        pub from: String,
        /// JID of the recipient, as addressed by the sender.
        pub to: String,
        /// The stanza type: `chat`, `normal`, `headline` or `groupchat`.
        pub kind: &'static str,
        /// The message ID assigned by the sender.
        pub id: Option<String>,
        /// The stanza ID (XEP-0359) in the recipient's account, if the message was stored there.
        pub stanza_id: Option<String>,
    }

    /// A push notification for one device.
    PushData [jid] {
        /// Bare JID of the account that the device belongs to.
        pub jid: String,
        /// The resource of the device's current or most recent session.
        pub resource: String,
        /// The device token, which the app registered as its push node (XEP-0357). Treat it as a secret.
        pub token: String,
        /// The publish options that the app registered, with the first value of each field.
        pub options: BTreeMap<String, String>,
        /// Number of messages that this notification covers.
        pub message_count: u32,
        /// Sender of the latest message. Null unless the `push.sender` property is enabled.
        pub sender: Option<String>,
    }

    /// A room.
    RoomData [room] {
        /// JID of the room.
        pub room: String,
        /// Bare JID of the room's first owner. Set only in `room.created`.
        pub creator: Option<String>,
    }

    /// A room occupant.
    OccupantData [room, jid] {
        /// JID of the room.
        pub room: String,
        /// Bare JID of the user.
        pub jid: String,
        /// Nickname of the user.
        pub nickname: String,
    }

    /// A message to all occupants of a room.
    RoomMessageData [room, from] {
        /// JID of the room.
        pub room: String,
        /// The sender's real JID. For a room webhook, this is the host's domain.
        pub from: String,
        /// The sender's nickname. Null if the message is from the room itself.
        pub nickname: Option<String>,
        /// The message ID assigned by the sender.
        pub id: Option<String>,
        /// The stanza ID (XEP-0359) in the room, if the message was stored there.
        pub stanza_id: Option<String>,
    }

    /// A user's affiliation with a room.
    AffiliationData [room, jid] {
        /// JID of the room.
        pub room: String,
        /// Bare JID of the user, or a domain.
        pub jid: String,
        /// The new affiliation: `owner`, `admin`, `member`, `none` or `outcast`.
        pub affiliation: &'static str,
    }

    /// A report of spam or abuse (XEP-0377).
    ReportData [reporter, reported] {
        /// Bare JID of the reporting user.
        pub reporter: String,
        /// The reported JID.
        pub reported: String,
        /// `spam`, `abuse`, or a URN.
        pub reason: String,
        /// The reporter's explanation. May be empty.
        pub text: String,
    }

    /// An uploaded file.
    FileData [owner] {
        /// ID for use with `DELETE /files/{id}`. Not part of the download URL.
        pub id: String,
        /// The uploader's bare JID.
        pub owner: String,
        /// File name.
        pub name: String,
        /// Media type.
        pub media_type: String,
        /// Size in bytes.
        pub bytes: u64,
    }

    /// An audit log entry.
    OperationData [target] {
        /// ID of the entry.
        pub id: String,
        /// The administrator, token or API client that performed the operation.
        pub actor: String,
        /// The operation, such as `account.lock`.
        pub operation: String,
        /// The object that the operation reads or changes.
        pub target: String,
        /// The outcome, which starts with `refused` if the operation was rejected. Set only in `operation.finished`.
        pub outcome: Option<String>,
    }

    /// A Hearth node.
    ServerData [] {
        /// The node's name. Null if the node has been removed from the registry.
        pub name: Option<String>,
        /// The node's ID.
        pub node: u64,
    }
}

/// The contents of a message.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = MessageContent)]
pub struct Content {
    /// The message body, with each language on its own line. For an encrypted message, this is only a notice that it is
    /// encrypted. In `push.requested`, it is the text that the `push.message_text` property allows.
    pub body: Option<String>,
    /// The message subject.
    pub subject: Option<String>,
    /// The complete stanza. Empty in `push.requested`.
    pub xml: String,
}
