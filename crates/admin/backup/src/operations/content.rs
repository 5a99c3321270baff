//! Reads a stored backup from any node. A file in a peer's directory is streamed over the cluster link.

use futures_util::{StreamExt, stream};
use ops::{cluster::BackupPart, prelude::*};
use storage::{BackupRecord, Storage};

use crate::{BackupManager, BackupStream, CHUNK_BYTES};

/// Serves a peer's request for a chunk, or returns `None` if this node does not have the file. Only backups in the
/// backup list can be read.
///
/// # Errors
/// Fails if the file or the database cannot be read.
#[crate::boxed]
pub async fn read_local_chunk(request: &BackupPart, storage: &Storage) -> Result<Option<Vec<u8>>, Text> {
    match storage.backups().get(&request.name).await.map_err(Text::untranslated)? {
        Some(record) => crate::read_chunk(&record, request.offset, request.bytes).await,
        None => Ok(None),
    }
}

/// Builds a zero-length read that tests whether a node has the file.
fn probe(record: &BackupRecord) -> BackupPart {
    BackupPart {
        name: record.name.clone(),
        offset: 0,
        bytes: 0,
    }
}

/// Streams a backup from this node, falling back to a peer that has the file.
pub(super) async fn read(services: &Services, record: &BackupRecord) -> Result<BackupStream, Text> {
    if let Some(chunks) = services.subsystem::<BackupManager>().read(record).await? {
        return Ok(chunks);
    }

    let cluster = Arc::clone(&services.clustering.live);
    let probe = probe(record);
    let mut responses = cluster.backup_part(None, probe.clone()).await.into_iter();
    let Some((node, _)) = responses.find(|(_, response)| matches!(response, Ok(Some(_)))) else {
        return Err(text!(
            "no reachable node has the file; {server} wrote it to {place}",
            server = record.node,
            place = record.location
        ));
    };

    let first = BackupPart {
        bytes: CHUNK_BYTES,
        ..probe
    };
    let chunks = stream::try_unfold((cluster, first), move |(cluster, request)| async move {
        let chunk = match cluster.backup_part(Some(node), request.clone()).await.pop() {
            Some((_, Ok(Some(chunk)))) => chunk,
            Some((_, Err(reason))) => return Err(text!("failed to read from the node that has the file: {reason}")),
            _ => return Err(text!("the file is missing")),
        };
        let offset = request.offset + chunk.len() as u64;
        Ok((offset > request.offset).then_some((chunk, (cluster, BackupPart { offset, ..request }))))
    });
    Ok(chunks.boxed())
}

/// Returns whether any cluster member reports that it cannot see the backup file in its directory.
pub(super) async fn is_missing_on_any_node(services: &Services, record: &BackupRecord) -> bool {
    let responses = services.clustering.live.backup_part(None, probe(record)).await;
    responses.iter().any(|(_, response)| matches!(response, Ok(None)))
}
