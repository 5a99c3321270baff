//! Restores an account's or room's messages. Message IDs are preserved, so clients can deduplicate them.

use std::collections::HashSet;

use storage::{ArchiveFilter, LogId, LogOwner, PageEnd, Storage, StorageError, StoredMessage};

/// Maximum number of messages per transaction. Pages also have a size limit in bytes.
const BATCH_SIZE: u32 = 200;

/// Copies archived and undelivered messages from the backup to the live database, skipping those already present, and
/// returns how many were added. Each database is paired with the ID that the account or room has in it.
pub(super) async fn copy(
    (backup, backup_owner): (&Storage, LogOwner),
    (storage, live_owner): (&Storage, LogOwner),
) -> Result<usize, StorageError> {
    let mut filter = ArchiveFilter::default();
    let mut count = 0;
    loop {
        let page = backup
            .log()
            .archived_page(backup_owner, &filter, PageEnd::Oldest, BATCH_SIZE)
            .await?;
        count += add_missing(storage, live_owner, page.rows).await?;
        let Some(next) = page.next else { break };
        filter.after = Some(next);
    }

    let mut after = None;
    loop {
        let page = backup.log().undelivered_page(backup_owner, after, BATCH_SIZE).await?;
        count += add_missing(storage, live_owner, page.rows).await?;
        let Some(next) = page.next else { return Ok(count) };
        after = Some(next);
    }
}

async fn add_missing(storage: &Storage, owner: LogOwner, mut rows: Vec<StoredMessage>) -> Result<usize, StorageError> {
    // Skip existing IDs, so that a message retracted since the backup stays retracted.
    let mut unchecked: Vec<LogId> = rows.iter().map(|row| row.id).collect();
    let mut present: HashSet<LogId> = HashSet::new();
    while !unchecked.is_empty() {
        let (found, rest) = storage.log().get_page(owner, &unchecked).await?;
        present.extend(found.iter().map(|row| row.id));
        unchecked = rest;
    }
    rows.retain(|row| !present.contains(&row.id));
    if rows.is_empty() {
        return Ok(0);
    }

    let rows = rows.into_iter().map(|row| StoredMessage { owner, ..row });
    let are_new = storage.log().add_backdated(rows.collect()).await?;
    Ok(are_new.into_iter().filter(|is_new| *is_new).count())
}
