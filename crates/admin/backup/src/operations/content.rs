//! The content of a backup, wherever it is. A file in the directory of another server comes over the cluster's link.

use futures_util::{StreamExt, stream};
use ops::{cluster::BackupPart, prelude::*};
use storage::{BackupRecord, Storage};

use crate::{Keeper, PART_BYTES, Parts};

/// Answers a node's request; `None` if this server does not have the file. Only listed backups can be read.
///
/// # Errors
/// If the file or the database cannot be read.
#[crate::boxed]
pub async fn read_part_here(part: &BackupPart, storage: &Storage) -> Result<Option<Vec<u8>>, Text> {
    match storage.backups().get(&part.name).await.map_err(Text::untranslated)? {
        Some(record) => crate::read_part(&record, part.offset, part.bytes).await,
        None => Ok(None),
    }
}

fn probe(record: &BackupRecord) -> BackupPart {
    BackupPart {
        name: record.name.clone(),
        offset: 0,
        bytes: 0,
    }
}

/// Reads a backup here, or else at a member that has it.
pub(super) async fn read(services: &Services, record: &BackupRecord) -> Result<Parts, Text> {
    if let Some(parts) = services.subsystem::<Keeper>().read(record).await? {
        return Ok(parts);
    }
    let (live, probe) = (Arc::clone(&services.clustering.live), probe(record));
    let mut answers = live.backup_part(None, probe.clone()).await.into_iter();
    let Some((node, _)) = answers.find(|(_, answer)| matches!(answer, Ok(Some(_)))) else {
        return Err(text!(
            "no server that answers has the file; {server} wrote it to {place}",
            server = record.server,
            place = record.place
        ));
    };
    let first = BackupPart {
        bytes: PART_BYTES,
        ..probe
    };
    let parts = stream::try_unfold((live, first), move |(live, request)| async move {
        let part = match live.backup_part(Some(node), request.clone()).await.pop() {
            Some((_, Ok(Some(part)))) => part,
            Some((_, Err(why))) => return Err(text!("the server that has the file failed: {why}")),
            _ => return Err(text!("the file is missing")),
        };
        let offset = request.offset + part.len() as u64;
        Ok((offset > request.offset).then_some((part, (live, BackupPart { offset, ..request }))))
    });
    Ok(parts.boxed())
}

/// Whether a member of the cluster does not see the file of a backup that is in a directory.
pub(super) async fn is_hidden_from_a_member(services: &Services, record: &BackupRecord) -> bool {
    let answers = services.clustering.live.backup_part(None, probe(record)).await;
    answers.iter().any(|(_, answer)| matches!(answer, Ok(None)))
}
