//! Converts sessions to and from entries in the session directory, the replicated table that records which node each
//! session is on.

use bytes::Bytes;
use cluster::{CacheDescription, DirectoryEntry, NodeId};
use i18n::StaticText;
use jiff::Timestamp;
use protocol::Jid;
use router::SessionEntry;
use serde::{Deserialize, Serialize};

/// The value of a directory entry. It mirrors `SessionEntry`, except for the full JID, node and generation, which the
/// entry stores separately.
#[derive(Serialize, Deserialize)]
pub(super) struct EntryValue {
    /// The account ID, or 0 for a guest.
    account: i64,
    priority: Option<i8>,
    has_been_available: bool,
    is_interested: bool,
    has_carbons: bool,
    is_invisible: bool,
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    bound_at: Timestamp,
}

/// Returns the directory key for a session, which is its full JID.
pub(super) fn encode_key(full_jid: &Jid) -> Bytes {
    Bytes::copy_from_slice(full_jid.as_str().as_bytes())
}

/// Parses a directory key back into a full JID.
pub(super) fn decode_key(key: &[u8]) -> Option<Jid> {
    std::str::from_utf8(key).ok()?.parse().ok()
}

pub(super) fn encode(session: &SessionEntry) -> DirectoryEntry<EntryValue> {
    let fields = EntryValue {
        account: session.account,
        priority: session.priority,
        has_been_available: session.has_been_available,
        is_interested: session.is_interested,
        has_carbons: session.has_carbons,
        is_invisible: session.is_invisible,
        bound_at: session.bound_at,
    };
    DirectoryEntry {
        key: encode_key(&session.jid),
        node: NodeId(session.node),
        generation: session.generation,
        value: fields,
    }
}

/// Converts a directory entry to a session. Returns `None` if the key is not a valid JID.
pub(super) fn decode(entry: &DirectoryEntry<EntryValue>) -> Option<SessionEntry> {
    let fields = &entry.value;
    Some(SessionEntry {
        jid: decode_key(&entry.key)?,
        node: entry.node.0,
        generation: entry.generation,
        account: fields.account,
        priority: fields.priority,
        has_been_available: fields.has_been_available,
        is_interested: fields.is_interested,
        has_carbons: fields.has_carbons,
        is_invisible: fields.is_invisible,
        bound_at: fields.bound_at,
    })
}

/// Describes the session directory in the administrator's cache list.
pub(super) const DESCRIPTION: CacheDescription = CacheDescription {
    lifetime: StaticText("until the session ends"),
    protected_reason: Some(StaticText(
        "each entry is a live session; close the session to remove it",
    )),
    describe,
};

fn describe(key: &[u8], value: &[u8]) -> (String, String) {
    match (decode_key(key), postcard::from_bytes::<EntryValue>(value)) {
        (Some(jid), Ok(value)) => (jid.to_string(), describe_session(&value)),
        _ => (CacheDescription::UNKNOWN.describe)(key, value),
    }
}

fn describe_session(entry: &EntryValue) -> String {
    let presence = match entry.priority {
        Some(priority) => format!("available, priority {priority}"),
        None => "unavailable".to_owned(),
    };
    let roster = if entry.is_interested {
        ", receives roster pushes"
    } else {
        ""
    };
    let account = match entry.account {
        0 => "a guest".to_owned(),
        id => format!("account {id}"),
    };
    format!("{presence}{roster}; {account}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn session_round_trips() {
        for priority in [None, Some(-5)] {
            let session = SessionEntry {
                jid: "romeo@example.org/orchard".parse().unwrap(),
                node: 3,
                generation: 77,
                account: 12,
                priority,
                has_been_available: true,
                is_interested: false,
                has_carbons: true,
                is_invisible: true,
                bound_at: storage::time(1_790_000_000_000_000),
            };
            assert_eq!(decode(&encode(&session)), Some(session));
        }
        assert_eq!(describe(b"romeo@example.org/orchard", b"").1, "a value of 0 bytes");
    }

    #[test]
    fn table_entries_match_their_wire_snapshots() {
        testkit::node_wire::check::<EntryValue>("table.sessions");
        testkit::node_wire::check::<(auth::LoginSource, auth::SourceFailures)>("table.failed-logins");
    }
}
