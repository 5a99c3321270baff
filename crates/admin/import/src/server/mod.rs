//! The receiving side of a server migration: stores the batches of [`records`] that the `openfire` module sends.
//!
//! A record is an entity such as an account, and consists of parts such as its roster items. Each part's digest is
//! compared with the one that the previous import stored, and only the differences are applied. New digests are always
//! written after the data they describe, so an import can be interrupted at any point: the next run reapplies the same
//! differences.
//!
//! - `diff` computes a record's changes and tracks the outcome for each part.
//! - `accounts`, `pubsub`, `groups`, `rooms` and `settings` store the individual record kinds.
//! - `administrators` decides which accounts are granted the owner role.
//! - `background` manages imports started from the admin console.

mod accounts;
mod administrators;
mod background;
mod diff;
mod groups;
mod pubsub;
mod rooms;
mod settings;

use ops::{
    hosts::{AddHost, DeleteHost},
    prelude::*,
};
use storage::{AccountId, Host, HostId, LogDirection, LogId, LogOwner, StoredMessage};

use crate::records::{self, ArchivedMessage, Batch, BatchOutcome, RecordKind};
use diff::{RecordDiff, digest_key};

pub use background::*;

pub(crate) fn register_operations(table: &mut impl OperationTable) {
    table.add::<ImportRecords>();
}

/// Store one batch of data from a server that is being migrated.
///
/// Available only from the local command line, where `hearth import` uses it.
#[derive(Default, Serialize, Deserialize, ToSchema)]
pub struct ImportRecords {
    /// The records, in a version-specific encoding.
    pub data: String,
    /// Description of the old server, for the audit log. Set only in an import's first request.
    pub source: Option<String>,
}

/// Result of storing records.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ImportedRecords {
    /// The batch's import report, in a version-specific encoding.
    pub data: String,
}

impl ImportRecords {
    /// Encodes `batch` as a request.
    #[must_use]
    pub fn from_batch(batch: &Batch) -> Self {
        let description = if batch.is_dry_run {
            None
        } else {
            batch.source_description.as_ref()
        };
        Self {
            data: records::encode(batch),
            source: description.map(|description| format!("{} from {description}", batch.host)),
        }
    }
}

impl ImportedRecords {
    /// Decodes the result.
    ///
    /// # Errors
    /// Fails if a different Hearth version produced it.
    pub fn outcome(&self) -> Result<BatchOutcome, Text> {
        records::decode(&self.data).ok_or_else(version_mismatch)
    }
}

impl Operation for ImportRecords {
    const NAME: &str = "import.records";
    const ROUTE: Route = Route::post("/import/records").body("ImportedData").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = ImportedRecords;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        self.source.as_ref().map(Entry::new)
    }

    async fn run(self, cx: Call<'_>) -> Result<ImportedRecords, OpsError> {
        let batch: Batch = records::decode(&self.data).ok_or_else(|| OpsError::Rejected(version_mismatch()))?;
        let mut writer = BatchWriter::new(cx, &batch).await?;
        if batch.is_first() {
            writer.report_previously_imported().await?;
        }
        if batch.enable_compat {
            Box::pin(writer.enable_compat()).await?;
        }
        for records in batch.records.chunk_by(|a, b| a.kind == b.kind) {
            Box::pin(writer.store_records(records)).await?;
        }
        if !writer.is_dry_run {
            writer.store_messages(batch.messages).await?;
            for room in &batch.rooms_to_reload {
                writer.reload_room(room).await;
            }
        }
        Ok(ImportedRecords {
            data: records::encode(&writer.outcome),
        })
    }
}

fn version_mismatch() -> Text {
    text!("the running server is a different version: use the matching hearth binary")
}

/// Stores one batch.
struct BatchWriter<'a> {
    cx: Call<'a>,
    /// The destination host. If it does not exist in a dry run, this is a placeholder whose ID of 0 matches no rows.
    host: Host,
    is_dry_run: bool,
    /// Whether some of the old server's data could not be read, in which case nothing is removed.
    is_incomplete: bool,
    outcome: BatchOutcome,
}

impl<'a> BatchWriter<'a> {
    async fn new(cx: Call<'a>, batch: &Batch) -> Result<Self, OpsError> {
        let host = match cx.host_details(&batch.host).await {
            Err(OpsError::HostNotFound { .. }) if batch.is_dry_run => Host {
                id: HostId::new(0),
                domain: batch.host.clone(),
                disabled_at: None,
                strangers: storage::StrangerPolicy::default(),
                room_services: Vec::new(),
                compliance: storage::ComplianceSettings::default(),
            },
            Err(OpsError::HostNotFound { .. }) if batch.is_first() => add_host(cx, &batch.host).await?,
            result => result?,
        };
        Ok(Self {
            cx,
            host,
            is_dry_run: batch.is_dry_run,
            is_incomplete: batch.is_incomplete,
            outcome: BatchOutcome::default(),
        })
    }

    /// Adds the names of all previously imported records to the outcome.
    async fn report_previously_imported(&mut self) -> Result<(), OpsError> {
        use RecordKind::{Account, ArchiveDayMarker, Group, PubsubNode, Room};
        for kind in [Account, Group, Room, PubsubNode, ArchiveDayMarker] {
            let prefix = digest_key(kind, "");
            let keys = self
                .cx
                .storage
                .hosts()
                .list_import_digest_keys(self.host.id, &prefix)
                .await?;
            let imported = keys.iter().map(|key| (kind, key[prefix.len()..].to_owned()));
            self.outcome.previously_imported.extend(imported);
        }
        Ok(())
    }

    /// Stores a non-empty slice of records that all have the same kind.
    async fn store_records(&mut self, records: &[records::Record]) -> Result<(), OpsError> {
        let cx = self.cx;
        let hosts = cx.storage.hosts();
        let keys: Vec<_> = records
            .iter()
            .map(|record| digest_key(record.kind, &record.name))
            .collect();
        let mut stored_digests = hosts
            .load_import_digests(self.host.id, &keys.iter().map(String::as_str).collect::<Vec<_>>())
            .await?;
        let diffs = records
            .iter()
            .zip(&keys)
            .map(|(record, key)| RecordDiff::new(record, stored_digests.remove(key)));
        let mut diffs: Vec<RecordDiff<'_>> = diffs.collect();
        if self.is_incomplete {
            diffs.iter_mut().for_each(RecordDiff::cancel_removals);
        }

        if records[0].kind == RecordKind::Account {
            Box::pin(self.store_accounts(&mut diffs)).await?;
        }
        for diff in &mut diffs {
            let result = match diff.record.kind {
                RecordKind::Account | RecordKind::ArchiveDayMarker => Ok(()),
                RecordKind::Settings => {
                    Box::pin(self.store_access_restrictions(diff)).await?;
                    Box::pin(self.store_settings(diff)).await
                }
                RecordKind::Group => self.store_group(diff).await,
                RecordKind::SharedRoster => self.store_shared_roster(diff).await,
                RecordKind::Room => self.store_room(diff).await,
                RecordKind::PubsubNode => self.store_pubsub_service_node(diff).await,
            };
            diff.skip_record_if_rejected(result)?;
        }

        let digests = keys.into_iter().zip(diffs);
        let digests = digests.filter_map(|(key, diff)| Some((key, diff.finish(&mut self.outcome)?)));
        let digests: Vec<_> = digests.collect();
        if self.is_dry_run || digests.is_empty() {
            return Ok(());
        }
        hosts.save_import_digests(self.host.id, &digests).await?;
        if matches!(records[0].kind, RecordKind::Group | RecordKind::SharedRoster) {
            self.cx.sessions.notify_shared_rosters_changed().await;
        }
        Ok(())
    }

    /// Writes every copy of each message to its archive, and reports which messages were new.
    async fn store_messages(&mut self, messages: Vec<ArchivedMessage>) -> Result<(), OpsError> {
        let mut rows = Vec::new();
        let copy_counts = messages.iter().map(|message| message.copies.len()).collect::<Vec<_>>();
        for message in messages {
            let stanza = bytes::Bytes::from(message.stanza);
            for copy in message.copies {
                // ID offsets: recipient or room +0, sender +1, compliance archive +2.
                let id = message.id + copy.owner.as_ref().map_or(2, |_| i64::from(copy.is_sent));
                let id = self.cx.storage.clock().backdated_id(LogId::from_raw(id));
                let owner = match copy.owner {
                    Some((RecordKind::Room, _)) => LogOwner::Room(copy.owner_id),
                    Some(_) => AccountId::new(copy.owner_id).into(),
                    None => LogOwner::Host(self.host.id),
                };
                let stanza = copy.stanza.map_or_else(|| stanza.clone(), Into::into);
                rows.push(StoredMessage {
                    direction: if copy.is_sent {
                        LogDirection::Sent
                    } else {
                        LogDirection::Received
                    },
                    ..StoredMessage::archived(owner, id, &copy.peer, stanza)
                });
            }
        }

        let mut is_new = self.cx.storage.log().add_backdated(rows).await?.into_iter();
        let any_new = |count| is_new.by_ref().take(count).fold(false, |any, is_new| any | is_new);
        self.outcome.messages_inserted = copy_counts.into_iter().map(any_new).collect();
        Ok(())
    }
}

/// Adds a host. On a server with no accounts yet, the new host replaces `localhost` and so becomes the default.
async fn add_host(cx: Call<'_>, domain: &str) -> Result<Host, OpsError> {
    let existing_hosts = cx.storage.hosts().list().await?;
    cx.call(AddHost {
        domain: domain.to_owned(),
    })
    .await?;
    if let [first] = &existing_hosts[..]
        && first.domain == "localhost"
        && cx.storage.accounts().count(first.id).await? == 0
    {
        let host = first.domain.clone();
        let confirm = Some(first.domain.clone());
        cx.call(DeleteHost { host, confirm }).await?;
    }
    cx.host_details(domain).await
}
