//! Format of a session in the session directory.

use bytes::Bytes;
use cluster::{CacheDescription, DirectoryEntry, NodeId};
use i18n::StaticText;
use jiff::Timestamp;
use protocol::Jid;
use router::SessionEntry;
use serde::{Deserialize, Serialize};

/// The fields of a session other than its full JID, node and generation.
#[derive(Serialize, Deserialize)]
pub(super) struct EntryValue {
    account: i64,
    priority: Option<i8>,
    has_been_available: bool,
    is_interested: bool,
    has_carbons: bool,
    is_invisible: bool,
    #[serde(with = "jiff::fmt::serde::timestamp::microsecond::required")]
    bound_at: Timestamp,
}

/// Key of a session: its full JID.
pub(super) fn key(full: &Jid) -> Bytes {
    Bytes::copy_from_slice(full.as_str().as_bytes())
}

/// The full JID of a key.
pub(super) fn jid(key: &[u8]) -> Option<Jid> {
    std::str::from_utf8(key).ok()?.parse().ok()
}

/// Creates the entry of a session.
pub(super) fn write(session: &SessionEntry) -> DirectoryEntry<EntryValue> {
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
        key: key(&session.jid),
        node: NodeId(session.node),
        generation: session.generation,
        value: fields,
    }
}

/// Reads a session from its entry.
pub(super) fn read(entry: &DirectoryEntry<EntryValue>) -> Option<SessionEntry> {
    let fields = &entry.value;
    Some(SessionEntry {
        jid: jid(&entry.key)?,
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

/// Description of the session directory for administrators.
pub(super) const DESCRIPTION: CacheDescription = CacheDescription {
    lifetime: StaticText("as long as the session"),
    kept: Some(StaticText(
        "its entries are the sessions themselves; close a session to remove its entry",
    )),
    describe,
};

fn describe(key: &[u8], value: &[u8]) -> (String, String) {
    match (jid(key), postcard::from_bytes::<EntryValue>(value)) {
        (Some(jid), Ok(value)) => (jid.to_string(), session_text(&value)),
        _ => (CacheDescription::UNKNOWN.describe)(key, value),
    }
}

fn session_text(entry: &EntryValue) -> String {
    let presence = match entry.priority {
        Some(priority) => format!("available, priority {priority}"),
        None => "not available".to_owned(),
    };
    let roster = if entry.is_interested {
        ", gets roster pushes"
    } else {
        ""
    };
    let account = match entry.account {
        0 => "a guest".to_owned(),
        number => format!("account {number}"),
    };
    format!("{presence}{roster}; {account}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_session_survives_writing_and_reading() {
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
            assert_eq!(read(&write(&session)), Some(session));
        }
        assert_eq!(describe(b"romeo@example.org/orchard", b"").1, "a value of 0 bytes");
    }

    #[test]
    fn table_entries_match_their_wire_snapshots() {
        testkit::node_wire::check::<EntryValue>("table.sessions");
        testkit::node_wire::check::<(auth::LoginSource, auth::SourceFailures)>("table.failed-logins");
    }
}
