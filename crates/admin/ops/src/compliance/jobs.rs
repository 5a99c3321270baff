//! Scheduled jobs for compliance archives, which record all of a host's messages.
//!
//! The backfill job copies earlier messages from account and room archives after recording is enabled. The retention
//! job deletes expired messages.

use std::time::Duration;

use base::jobs::Outcome;
use protocol::{Jid, Stanza};
use storage::{ArchiveFilter, BackfillMessage, Host, LogId, LogOwner, PageEnd, StorageError, StoredMessage};

use super::{RecordedMessage, search::PAGE_ROWS};
use crate::operation::prelude::*;

/// Pause between batches, to avoid monopolizing the database.
const BATCH_PAUSE: Duration = Duration::from_millis(10);

pub(crate) fn backfill_job(services: &Arc<Services>) -> Job {
    let name = StaticText("Copy earlier messages to compliance archives");
    let changes = services.storage.cluster().changes().into_stream();
    Job::new(name, 10 * MINUTE, Arc::clone(services), backfill).woken_by(changes)
}

pub(crate) fn retention_job(services: &Arc<Services>) -> Job {
    let name = StaticText("Prune compliance archives");
    Job::new(name, 6 * HOUR, Arc::clone(services), |cx| async move {
        let mut deleted = 0;
        for host in cx.storage.hosts().list().await? {
            if host.compliance.retention_days > 0 {
                deleted += delete_expired(&cx, &host).await?;
            }
        }
        Ok(JobSuccess::deleted(deleted))
    })
}

async fn backfill(cx: Arc<Services>) -> Outcome {
    let hosts = cx.storage.hosts();
    let mut copied = 0;
    for host in hosts.list().await?.iter().filter(|host| host.compliance.is_backfilling) {
        while let Some((copies, position)) = hosts.next_backfill_batch(host.id, &host.domain).await? {
            let rows = copies.into_iter().filter_map(|copy| restore_recipient(&cx, host, copy));
            copied += cx.storage.log().add_backdated(rows.collect()).await?.len();
            hosts.advance_backfill(host.id, position).await?;
            tokio::time::sleep(BATCH_PAUSE).await;
        }
    }
    Ok(match copied {
        0 => JobSuccess::skipped(),
        _ => JobSuccess::with_summary(text!("copied: {copied}")),
    })
}

/// Sets a room message's `to` attribute to the room's JID, because room archives store messages without a recipient.
/// Other messages are returned unchanged.
fn restore_recipient(cx: &Services, host: &Host, copy: BackfillMessage) -> Option<StoredMessage> {
    let Some((subdomain, name)) = copy.room else {
        return Some(copy.row);
    };
    let domain = match subdomain.as_str() {
        "" => cx.rooms.domain(&host.domain)?,
        subdomain => format!("{subdomain}.{}", host.domain),
    };
    let room = Jid::from_parts(Some(&name), &domain, None).ok()?;
    let mut stanza = Vec::new();
    Stanza::parse(&copy.row.stanza)
        .ok()?
        .to(room)
        .write_standalone(&mut stanza);
    let stanza = stanza.into();
    Some(StoredMessage { stanza, ..copy.row })
}

/// Deletes expired messages that are not under a legal hold. Returns the number deleted.
async fn delete_expired(cx: &Services, host: &Host) -> Result<u64, StorageError> {
    let log = cx.storage.log();
    let hosts = cx.storage.hosts();
    let mut deleted = 0;
    let cutoff = cx.storage.cutoff_days(host.compliance.retention_days);
    let mut remaining = ArchiveFilter {
        before: Some(log.clock().first_id_at(cutoff.time())),
        ..ArchiveFilter::default()
    };
    loop {
        let page = log.archived_page(LogOwner::Host(host.id), &remaining, PageEnd::Oldest, PAGE_ROWS);
        let rows = page.await?.rows;
        // Reload the holds for every batch, since one may be placed while the job runs.
        let holds = hosts.legal_holds(host.id).await?;
        if holds.iter().any(|hold| hold.address == host.domain) {
            return Ok(deleted);
        }
        let Some(last) = rows.last() else {
            return Ok(deleted);
        };
        remaining.after = Some(last.id);

        let is_deletable = |row: &&StoredMessage| {
            let message = RecordedMessage::from_stored(row, log.clock());
            !holds.iter().any(|hold| message.involves(&hold.address))
        };
        let expired_ids: Vec<LogId> = rows.iter().filter(is_deletable).map(|row| row.id).collect();
        hosts.delete_compliance_messages(host.id, &expired_ids).await?;
        deleted += expired_ids.len() as u64;
        tokio::time::sleep(BATCH_PAUSE).await;
    }
}
