//! Message archive import and export (XEP-0227 §4.11).
//!
//! An archive may not fit in memory, so it is exported in chunks and can be imported as several documents. An export
//! contains the messages that the user has sent or received; undelivered ones are exported as offline messages instead.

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
    Omissions, parser_limits,
    read::{excerpt, serialize},
};

/// Number of messages fetched per query.
const ROWS_PER_PAGE: u32 = 64;
/// Number of distinct message IDs that share one timestamp.
const IDS_PER_MICROSECOND: i64 = 4096;

/// A message parsed from an imported archive.
#[derive(Debug)]
pub struct ArchivedMessage {
    /// When the source server received the message.
    received_at: Timestamp,
    /// The original ID, if the document was exported by Hearth.
    id: Option<LogId>,
    /// The other party's JID.
    peer: Jid,
    direction: LogDirection,
    stanza: Vec<u8>,
}

/// Streams an account's archived messages as XML, oldest first.
pub(super) fn export(storage: Storage, owner: AccountId) -> impl Stream<Item = Result<String, StorageError>> + Send {
    stream::try_unfold((storage, None), move |(storage, after)| async move {
        let filter = ArchiveFilter {
            after,
            ..ArchiveFilter::default()
        };
        let log = storage.log();
        let rows = log
            .archived_messages(owner.into(), &filter, PageEnd::Oldest, ROWS_PER_PAGE)
            .await?;
        let Some(last) = rows.last().map(|row| row.id) else {
            return Ok(None);
        };
        let results: String = rows
            .iter()
            .filter(|row| row.is_delivered)
            .filter_map(|row| to_mam_result(row, log.clock()))
            .collect();
        Ok::<_, StorageError>(Some((results, (storage, Some(last)))))
    })
}

/// Serializes a message as a MAM `<result/>`.
fn to_mam_result(row: &StoredMessage, clock: &ServerClock) -> Option<String> {
    let message = Stanza::parse(&row.stanza).ok()?;
    let result = mam::result(
        mam::Version::V2,
        None,
        &row.id.to_string(),
        clock.id_to_time(row.id),
        &message,
    );
    String::from_utf8(result.bytes().to_vec()).ok()
}

/// Parses a standalone `archive` element.
///
/// # Errors
/// Fails if `xml` is not such an element.
pub fn read_archive(xml: &str, account: &Jid, omissions: &mut Omissions) -> Result<Vec<ArchivedMessage>, Text> {
    match tree::parse_with_limits(xml.as_bytes(), "", parser_limits()) {
        Ok(archive) if archive.is("archive", ns::PORTABLE_ARCHIVE) => Ok(read(&archive, account, omissions)),
        _ => Err(text!("this is not an XEP-0227 message archive")),
    }
}

/// Parses an archive's messages, skipping and reporting invalid ones.
pub(super) fn read(archive: &Element, account: &Jid, omissions: &mut Omissions) -> Vec<ArchivedMessage> {
    let mut messages = Vec::new();
    for (index, result) in archive.elements().enumerate() {
        if let Some(message) = ArchivedMessage::read(result, account) {
            messages.push(message);
        } else {
            let id = result.get("id").map_or_else(|| (index + 1).to_string(), excerpt);
            omissions.add(text!("the invalid archived message {id}"));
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
        let received_at = storage::time(delay?.stamp.as_microsecond());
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
            received_at,
            id: id.filter(|id| id.timestamp() == received_at),
            peer: peer.clone().unwrap_or_else(|| account.clone()),
            direction,
            stanza: serialize(&message),
        })
    }

    /// Converts the message to an archive row, clamping a future timestamp to `now`. `previous_id` is the ID assigned to the
    /// previous message.
    fn into_row(self, owner: AccountId, previous_id: Option<LogId>, now: Timestamp) -> StoredMessage {
        let new_id = || id_at(self.received_at.min(now), owner);
        let id = self.id.filter(|id| id.timestamp() <= now).unwrap_or_else(new_id);
        // Some servers write whole-second timestamps, so consecutive messages can collide.
        let id = match previous_id {
            Some(previous_id) if previous_id >= id && previous_id.timestamp() == id.timestamp() => next_id(previous_id),
            _ => id,
        };
        StoredMessage {
            direction: self.direction,
            ..StoredMessage::archived(owner, id, self.peer.as_str(), self.stanza)
        }
    }
}

/// Derives a message ID from a timestamp.
///
/// If both sender and recipient are local, each gets a copy of the message with the same timestamp. Adding an offset
/// based on `owner` keeps the IDs of the two copies apart.
#[must_use]
pub fn id_at(at: Timestamp, owner: AccountId) -> LogId {
    LogId::from_raw(LogId::first_at(at).raw() + owner.get() % IDS_PER_MICROSECOND)
}

fn next_id(id: LogId) -> LogId {
    LogId::from_raw(id.raw() + 1)
}

/// Adds messages to an account's archive. Messages that an interrupted import already stored are not duplicated.
///
/// # Errors
/// Fails on a database error.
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
