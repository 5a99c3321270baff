//! The messages of an account or a room in a backup. They keep their IDs, so clients know those that they have.

use std::collections::HashSet;

use storage::{ArchiveFilter, LogId, LogOwner, PageEnd, Storage, StorageError, StoredMessage};

/// Messages that one transaction stores, at most. Pages are also limited in bytes.
const AT_ONCE: u32 = 200;

/// Adds the archived and the undelivered messages that the new owner lacks. Returns their number.
pub(super) async fn copy(
    (backup, old): (&Storage, LogOwner),
    (storage, new): (&Storage, LogOwner),
) -> Result<usize, StorageError> {
    let (mut filter, mut count) = (ArchiveFilter::default(), 0);
    loop {
        let page = backup
            .log()
            .archived_page(old, &filter, PageEnd::Oldest, AT_ONCE)
            .await?;
        count += add(storage, new, page.rows).await?;
        let Some(next) = page.next else { break };
        filter.after = Some(next);
    }
    let mut after = None;
    loop {
        let page = backup.log().undelivered_page(old, after, AT_ONCE).await?;
        count += add(storage, new, page.rows).await?;
        let Some(next) = page.next else { return Ok(count) };
        after = Some(next);
    }
}

async fn add(storage: &Storage, owner: LogOwner, mut rows: Vec<StoredMessage>) -> Result<usize, StorageError> {
    // A message that was retracted since has another text now. It must stay so.
    let (mut unknown, mut present): (Vec<LogId>, HashSet<LogId>) =
        (rows.iter().map(|row| row.id).collect(), HashSet::new());
    while !unknown.is_empty() {
        let (found, rest) = storage.log().get_page(owner, &unknown).await?;
        present.extend(found.iter().map(|row| row.id));
        unknown = rest;
    }
    rows.retain(|row| !present.contains(&row.id));
    if rows.is_empty() {
        return Ok(0);
    }
    let rows = rows.into_iter().map(|row| StoredMessage { owner, ..row });
    let are_new = storage.log().add_backdated(rows.collect()).await?;
    Ok(are_new.into_iter().filter(|is_new| *is_new).count())
}
