//! The data of events.

use serde::Serialize;
use utoipa::ToSchema;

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

// In brackets: the fields that filters compare with their addresses.
data! {
    /// An account.
    AccountData [jid] {
        /// Its bare JID.
        pub jid: String,
    }

    /// The session of a client.
    SessionData [jid] {
        /// Its full JID.
        pub jid: String,
        /// IP address of the client. None if the session was lost with its server.
        pub ip: Option<String>,
        /// Name of the client's software, if that is known.
        pub software: Option<String>,
        /// Name of its server. None if the session was lost with that server.
        pub server: Option<String>,
    }

    /// A message from one person to another, or to a room of another server.
    MessageData [from, to] {
        /// JID of the sender, often with a resource.
        pub from: String,
        /// JID of the recipient, as the sender wrote it.
        pub to: String,
        /// The type of the stanza: `chat`, `normal`, `headline` or `groupchat`.
        pub kind: &'static str,
        /// The ID that the sender has given it.
        pub id: Option<String>,
        /// Its ID at the recipient's account (XEP-0359), if it is stored there.
        pub stanza_id: Option<String>,
    }

    /// A room.
    RoomData [room] {
        /// Its JID.
        pub room: String,
        /// Bare JID of its first owner. Only in `room.created`.
        pub creator: Option<String>,
    }

    /// A user in a room.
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
        /// Real JID of the sender. For a webhook of the room, the domain of its host.
        pub from: String,
        /// Nickname of the sender. None if the room itself speaks.
        pub nickname: Option<String>,
        /// The ID that the sender has given it.
        pub id: Option<String>,
        /// Its ID in the room (XEP-0359), if it is stored there.
        pub stanza_id: Option<String>,
    }

    /// The affiliation of a user with a room.
    AffiliationData [room, jid] {
        /// JID of the room.
        pub room: String,
        /// Bare JID of the user, or a domain.
        pub jid: String,
        /// The new one: `owner`, `admin`, `member`, `none` or `outcast`.
        pub affiliation: &'static str,
    }

    /// A report of spam or abuse (XEP-0377).
    ReportData [reporter, reported] {
        /// Bare JID of the user who reports.
        pub reporter: String,
        /// The reported JID.
        pub reported: String,
        /// `spam`, `abuse`, or a URN.
        pub reason: String,
        /// The user's explanation. It may be empty.
        pub text: String,
    }

    /// An uploaded file.
    FileData [owner] {
        /// ID for `DELETE /files/{id}`. It is no part of the file's address.
        pub id: String,
        /// Bare JID of the account that has uploaded it.
        pub owner: String,
        /// Name.
        pub name: String,
        /// Media type.
        pub media_type: String,
        /// Size in bytes.
        pub bytes: u64,
    }

    /// An entry of the audit log.
    OperationData [target] {
        /// ID of the entry.
        pub id: String,
        /// The administrator, token or program.
        pub actor: String,
        /// The operation, such as `account.lock`.
        pub operation: String,
        /// The object that it changes or reads.
        pub target: String,
        /// Its outcome. That of a refusal begins with `refused`. Only in `operation.finished`.
        pub outcome: Option<String>,
    }

    /// A server.
    ServerData [] {
        /// Its name. None if it was removed from the list of servers.
        pub name: Option<String>,
        /// Number of its node.
        pub node: u64,
    }
}

/// The contents of a message.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = MessageContent)]
pub struct Content {
    /// Its text; several languages are on several lines. That of an encrypted message only says that it is encrypted.
    pub body: Option<String>,
    /// Its subject.
    pub subject: Option<String>,
    /// The whole stanza.
    pub xml: String,
}
