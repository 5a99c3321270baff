//! Links a message to its corrections (XEP-0308). Users see them as one message, so they are retracted together.
//!
//! A correction names a client-assigned ID, which is neither unique nor authenticated. It therefore applies only to
//! the same author's most recent message with that ID. A message that clients do not display never takes over an ID,
//! or a spammer could use one to detach a correction from the message that a moderator sees.

use std::{collections::HashMap, sync::Arc};

use protocol::{Element, Jid, Stanza, ns, xep::retraction};
use storage::{ArchiveFilter, LogId, PageEnd, RoomId, Storage, StorageError};

use crate::{
    message_log::{LoggedMessage, has_text, is_tombstone},
    state::HistoryCache,
};

const NS: &str = "urn:xmpp:message-correct:0";
/// Number of the author's stored messages to search on each side of a retracted one. The room waits meanwhile.
const MAX_SEARCHED_MESSAGES: usize = 1000;
/// Maximum total size of those messages.
const MAX_SEARCHED_BYTES: usize = 4 << 20;
const PAGE_SIZE: u32 = 100;

/// Returns the versions of `target` among `messages`, including itself. Both lists are ordered oldest first.
pub(crate) fn versions<'a>(
    target: &LoggedMessage,
    messages: impl Iterator<Item = &'a Arc<LoggedMessage>>,
) -> Vec<Arc<LoggedMessage>> {
    // Maps each ID to the oldest known version of the message that used it last.
    let mut originals: HashMap<String, LogId> = HashMap::new();
    let mut by_original: HashMap<LogId, Vec<Arc<LoggedMessage>>> = HashMap::new();
    let mut target_original = target.id;
    for message in messages.filter(|message| has_same_author(message, target)) {
        // The original may have expired, in which case its corrections still belong together.
        let original =
            corrected_id(&message.stanza).map_or(message.id, |id| *originals.entry(id).or_insert(message.id));
        // Older clients name the previous correction instead of the original, so record the IDs of both.
        for id in ids(message) {
            if is_displayed(message) || !originals.contains_key(&id) {
                originals.insert(id, original);
            }
        }
        by_original.entry(original).or_default().push(Arc::clone(message));
        if message.id == target.id {
            target_original = original;
        }
    }
    by_original.remove(&target_original).unwrap_or_default()
}

/// Loads the stored messages older than `cache` that [`versions`] needs for `target`, oldest first. They include
/// `target` unless it is cached.
pub(crate) async fn load_candidates(
    storage: &Storage,
    room: RoomId,
    cache: &HistoryCache,
    target: &Arc<LoggedMessage>,
) -> Result<Vec<Arc<LoggedMessage>>, StorageError> {
    let cache_start = cache.iter().next().map(|oldest| oldest.id);
    let by_author = |after, before| ArchiveFilter {
        after,
        before,
        peer: Some(target.sender.bare_str().to_owned()),
        ..ArchiveFilter::default()
    };
    let cached_versions = versions(target, cache.iter());
    let oldest_version = cached_versions.first().unwrap_or(target);

    let mut candidates = Vec::new();
    if corrected_id(&oldest_version.stanza).is_some() {
        let before = cache_start.map_or(target.id, |start| start.min(target.id));
        candidates = search(storage, room, by_author(None, Some(before)), PageEnd::Newest).await?;
    }
    if cached_versions.is_empty() {
        candidates.push(Arc::clone(target));
        candidates.extend(search(storage, room, by_author(Some(target.id), cache_start), PageEnd::Oldest).await?);
    }
    candidates.sort_by_key(|message| message.id);
    Ok(candidates)
}

/// Reads matching messages, starting at `end`, until the search limits are reached.
async fn search(
    storage: &Storage,
    room: RoomId,
    mut filter: ArchiveFilter,
    end: PageEnd,
) -> Result<Vec<Arc<LoggedMessage>>, StorageError> {
    let mut messages = Vec::new();
    let mut bytes = 0;
    while messages.len() < MAX_SEARCHED_MESSAGES && bytes < MAX_SEARCHED_BYTES {
        let page = storage
            .log()
            .archived_page(room.into(), &filter, end, PAGE_SIZE)
            .await?;
        bytes += page.rows.iter().map(|row| row.stanza.len()).sum::<usize>();
        messages.extend(page.rows.iter().filter_map(LoggedMessage::from_row).map(Arc::new));
        match (page.next, end) {
            (None, _) => break,
            (next, PageEnd::Oldest) => filter.after = next,
            (next, PageEnd::Newest) => filter.before = next,
        }
    }
    Ok(messages)
}

/// Finds the latest cached message that `author` sent with this ID, preferring one that clients display.
pub(crate) fn find_own<'a>(cache: &'a HistoryCache, author: &Jid, id: &str) -> Option<&'a Arc<LoggedMessage>> {
    cache
        .iter()
        .filter(|message| message.sender.bare_str() == author.bare_str() && ids(message).any(|own| own == id))
        .max_by_key(|message| (is_displayed(message), message.id))
}

/// Returns the ID of the message that `message` corrects, or `None` if it is not a correction.
pub(crate) fn corrected_id(message: &Stanza) -> Option<String> {
    message.find("replace", NS)?.attr("id")
}

/// Returns the elements that link a message to its other versions, without any content that its author added.
pub(crate) fn links(message: &Stanza) -> Vec<Element> {
    let replace = corrected_id(message).map(|id| Element::new("replace", NS).attr("id", id));
    let origin = retraction::origin_id(message).map(|id| Element::new("origin-id", ns::STANZA_IDS).attr("id", id));
    replace.into_iter().chain(origin).collect()
}

/// Returns whether clients display a message, or did so until it was retracted.
fn is_displayed(message: &LoggedMessage) -> bool {
    has_text(&message.stanza) || is_tombstone(&message.stanza)
}

/// Returns the IDs by which clients refer to a message.
fn ids(message: &LoggedMessage) -> impl Iterator<Item = String> {
    let id = message.stanza.id.as_deref().map(str::to_owned);
    let ids = [id, retraction::origin_id(&message.stanza), Some(message.id.to_string())];
    ids.into_iter().flatten()
}

fn has_same_author(one: &LoggedMessage, other: &LoggedMessage) -> bool {
    // Webhooks share their host's JID, and imported messages without a real JID share the room's.
    let is_shared_jid = one.sender.local().is_none()
        || (one.stanza.from.as_ref()).is_some_and(|from| from.bare_str() == one.sender.bare_str());
    one.sender.bare_str() == other.sender.bare_str() && (!is_shared_jid || one.stanza.from == other.stanza.from)
}
