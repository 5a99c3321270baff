//! Message archive of an account in a document (§4.11). An archive may be larger than the memory. So it is exported in
//! parts, and can be imported in several documents.
//!
//! An exported archive has the messages that the user has sent or received. Those that still wait are offline messages.

use futures_util::{Stream, stream};
use jiff::Timestamp;
use protocol::{
    Element, Jid, Kind, Stanza, ns,
    stream::tree,
    xep::{forward, mam, stanza_id},
};
use storage::{
    AccountId, ArchiveFilter, LogDirection, LogId, PageEnd, ServerClock, Storage, StorageError, StoredMessage,
};

use i18n::{Text, text};

use super::{
    Omissions, limits,
    read::{shown, stored},
};

/// Messages read from the database at a time.
const ROWS_AT_ONCE: u32 = 64;
/// Number of IDs that messages of one microsecond can have.
const IDS_PER_MICROSECOND: i64 = 4096;

/// A message of an imported archive.
#[derive(Debug)]
pub struct ArchivedMessage {
    /// Time at which the server got it.
    at: Timestamp,
    /// The ID that it had on a server like this one.
    id: Option<LogId>,
    /// Address of the other party.
    peer: Jid,
    direction: LogDirection,
    stanza: Vec<u8>,
}

/// The exported messages of an archive, oldest first.
pub(super) fn export(storage: Storage, owner: AccountId) -> impl Stream<Item = Result<String, StorageError>> + Send {
    stream::try_unfold((storage, None), move |(storage, after)| async move {
        let filter = ArchiveFilter {
            after,
            ..ArchiveFilter::default()
        };
        let log = storage.log();
        let rows = log
            .archived(owner.into(), &filter, PageEnd::Oldest, ROWS_AT_ONCE)
            .await?;
        let Some(last) = rows.last().map(|row| row.id) else {
            return Ok(None);
        };
        let results: String = rows
            .iter()
            .filter(|row| row.is_delivered)
            .filter_map(|row| result(row, log.clock()))
            .collect();
        Ok::<_, StorageError>(Some((results, (storage, Some(last)))))
    })
}

/// A message as the result of a query.
fn result(row: &StoredMessage, clock: &ServerClock) -> Option<String> {
    let message = Stanza::parse(&row.stanza).ok()?;
    let result = mam::result(None, &row.id.to_string(), clock.time_of(row.id), &message);
    String::from_utf8(result.bytes().to_vec()).ok()
}

/// Reads a document that has only an `archive` element.
///
/// # Errors
/// If it is not such an element.
pub fn read_archive(xml: &str, account: &Jid, left_out: &mut Omissions) -> Result<Vec<ArchivedMessage>, Text> {
    match tree::parse_within(xml.as_bytes(), "", limits()) {
        Ok(archive) if archive.is("archive", ns::PORTABLE_ARCHIVE) => Ok(read(&archive, account, left_out)),
        _ => Err(text!("this is not an XEP-0227 message archive")),
    }
}

/// Reads the messages of an archive. What is not valid is left out and noted.
pub(super) fn read(archive: &Element, account: &Jid, left_out: &mut Omissions) -> Vec<ArchivedMessage> {
    let mut messages = Vec::new();
    for (index, result) in archive.elements().enumerate() {
        if let Some(message) = ArchivedMessage::read(result, account) {
            messages.push(message);
        } else {
            let id = result.get("id").map_or_else(|| (index + 1).to_string(), shown);
            left_out.add(text!("the archived message {id}, which is not valid"));
        }
    }
    messages
}

impl ArchivedMessage {
    fn read(result: &Element, account: &Jid) -> Option<Self> {
        let (mut message, delay) = forward::unwrap(result)?;
        if !matches!(message.kind, Kind::Message(_)) {
            return None;
        }
        stanza_id::strip(&mut message, account);
        // Truncated to the precision of message IDs.
        let at = storage::time(delay?.stamp.as_microsecond());
        let id = result.get("id").and_then(|id| id.parse::<LogId>().ok());
        let is_sent = message
            .from
            .as_ref()
            .is_some_and(|from| from.bare_str() == account.as_str());
        let (direction, peer) = if is_sent {
            (LogDirection::Sent, &message.to)
        } else {
            (LogDirection::Received, &message.from)
        };
        Some(Self {
            at,
            id: id.filter(|id| id.timestamp() == at),
            peer: peer.clone().unwrap_or_else(|| account.clone()),
            direction,
            stanza: stored(&message),
        })
    }

    /// The message as a row of the archive. `last`: the ID of the message before it. `now`: no message is newer.
    fn into_row(self, owner: AccountId, last: Option<LogId>, now: Timestamp) -> StoredMessage {
        let new_id = || id_at(self.at.min(now), owner);
        let id = self.id.filter(|id| id.timestamp() <= now).unwrap_or_else(new_id);
        // Some servers write times without fractions of a second.
        let id = match last {
            Some(last) if last >= id && last.timestamp() == id.timestamp() => next(last),
            _ => id,
        };
        StoredMessage {
            direction: self.direction,
            ..StoredMessage::archived(owner, id, self.peer.as_str(), self.stanza)
        }
    }
}

/// ID for a message of this time. Both parties of a message may be here. Their rows have the same time, but should not
/// have the same ID.
#[must_use]
pub fn id_at(at: Timestamp, owner: AccountId) -> LogId {
    LogId::from_raw(LogId::first_at(at).raw() + owner.get() % IDS_PER_MICROSECOND)
}

fn next(id: LogId) -> LogId {
    LogId::from_raw(id.raw() + 1)
}

/// Adds messages to the archive of an account. Those that an interrupted import has stored are not stored twice.
///
/// # Errors
/// If the database fails.
#[crate::boxed]
pub async fn store_archive(
    storage: &Storage,
    owner: AccountId,
    messages: Vec<ArchivedMessage>,
) -> Result<(), StorageError> {
    let now = storage.now();
    let mut rows: Vec<StoredMessage> = Vec::with_capacity(messages.len());
    for message in messages {
        let last = rows.last().map(|row| row.id);
        rows.push(message.into_row(owner, last, now));
    }
    for row in &mut rows {
        row.id = storage.clock().backdated_id(row.id);
    }
    storage.log().add_backdated(rows).await.map(drop)
}
