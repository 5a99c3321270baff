//! Sends Openfire's data in batches to a `Target`, which stores it in Hearth. A blocking task converts the next batch
//! while the target stores the current one. The `records` module defines the format.
//!
//! Messages are tracked per day rather than individually. Once all messages from one day are stored, a *day marker*
//! (`RecordKind::ArchiveDayMarker`) is stored as well, so that a later import can skip that day.
//!
//! An *archive owner* is the account or room that a message archive belongs to. It is unrelated to the `owner`
//! affiliation.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use i18n::{Text, text};
use tokio::sync::mpsc;

use crate::{
    openfire::{Openfire, Report, Target, convert, differences, plugins, run_blocking},
    records::{ArchivedMessage, Batch, BatchOutcome, Category, ItemWarning, Record, RecordKind, RecordPart},
};

/// Maximum number of day markers per batch.
const DAYS_PER_BATCH: usize = 1000;

/// One batch of converter output.
#[derive(Default)]
pub(crate) struct ConvertedBatch {
    pub(crate) records: Vec<Record>,
    pub(crate) messages: Vec<(Category, ArchivedMessage)>,
    /// Markers for the days whose messages have all been sent, as `(days since the Unix epoch, marker)`.
    pub(crate) day_markers: Vec<(i64, Record)>,
    /// Warnings about data that the converter skipped or altered.
    pub(crate) item_warnings: Vec<ItemWarning>,
    /// Number of messages per category that an earlier import already stored.
    pub(crate) unchanged_message_counts: Vec<(Category, u64)>,
    /// Warnings that concern the server as a whole.
    pub(crate) server_warnings: Vec<Text>,
}

struct Transfer<'a, T> {
    target: &'a mut T,
    report: Report,
    /// Database IDs of the accounts and rooms whose archives can be written to, keyed by record kind and name.
    archive_owner_ids: HashMap<(RecordKind, String), i64>,
    /// Accounts and rooms that the target rejected.
    rejected_archive_owners: HashSet<(RecordKind, String)>,
    rooms_to_reload: BTreeSet<String>,
    /// Records that an earlier import stored. If the target now rejects one of them, the record has since been deleted
    /// in Hearth, so there is no point in retrying its messages.
    previously_imported: HashSet<(RecordKind, String)>,
    /// Days with messages that belong to a rejected account or room. These days get no marker, so that a later import
    /// retries them.
    incomplete_days: HashSet<i64>,
    /// Whether some of Openfire's rows were unreadable or may be missing. See `Batch::is_incomplete`.
    is_incomplete: bool,
}

impl Openfire {
    /// Imports all data into `target` or, in a dry run, only reports what would be imported. Safe to cancel at any
    /// point.
    ///
    /// # Errors
    /// Fails if Openfire is running or the target fails. Data that was already stored is kept, and the next call
    /// resumes from there.
    pub async fn transfer(&self, target: &mut impl Target, is_dry_run: bool) -> Result<Report, Text> {
        if !is_dry_run {
            self.require_stopped()?;
        }

        let mut transfer = Transfer {
            target,
            report: self.empty_report(is_dry_run)?,
            archive_owner_ids: HashMap::new(),
            rejected_archive_owners: HashSet::new(),
            rooms_to_reload: BTreeSet::new(),
            previously_imported: HashSet::new(),
            incomplete_days: HashSet::new(),
            is_incomplete: self.0.is_incomplete(),
        };
        let source_description = Some(self.0.options.redacted_source());
        let previously_imported = transfer
            .store(Batch {
                source_description,
                enable_compat: self.0.options.compat,
                ..Batch::default()
            })
            .await?
            .previously_imported;

        let (sender, mut receiver) = mpsc::channel(1);
        let snapshot = Arc::clone(&self.0);
        let previously_imported: HashSet<_> = previously_imported.into_iter().collect();
        transfer.previously_imported.clone_from(&previously_imported);
        let converter = run_blocking(move || convert::run(&snapshot, previously_imported, sender));
        while let Some(converted) = receiver.recv().await {
            transfer.send_batch(converted).await?;
        }
        converter.await?;

        let rooms_to_reload = Vec::from_iter(std::mem::take(&mut transfer.rooms_to_reload));
        for rooms in rooms_to_reload.chunks(100) {
            transfer
                .store(Batch {
                    rooms_to_reload: rooms.to_vec(),
                    ..Batch::default()
                })
                .await?;
        }
        transfer
            .report
            .item_warnings
            .sort_by_key(|group| (!group.is_skipped, group.category));
        Ok(transfer.report)
    }

    fn empty_report(&self, is_dry_run: bool) -> Result<Report, Text> {
        let versions = self.0.tables.load_rows("ofversion")?;
        let plugins = versions
            .iter()
            .map(|row| row.text("name").to_lowercase())
            .chain(self.0.location.plugins.clone());
        let plugins = plugins.filter(|name| !["openfire", "wildfire", "admin"].contains(&name.as_str()));
        let running_evidence = self.0.running_evidence.iter().cloned();
        let running_warnings = running_evidence.map(|evidence| {
            text!(
                "Openfire seems to be running: {sign}. Import again after it has stopped.",
                sign = evidence
            )
        });
        let mut report = Report {
            is_dry_run,
            host: self.host().to_owned(),
            schema_version: self.0.schema_version,
            server_warnings: running_warnings.collect(),
            plugins: plugins
                .map(|name| (name.clone(), plugins::migration_note(&name)))
                .collect(),
            ..Report::default()
        };
        report.differences = differences::list(&self.0, &report)?;
        Ok(report)
    }
}

impl<T: Target> Transfer<'_, T> {
    /// Sends one batch to the target and updates the report.
    async fn send_batch(&mut self, converted: ConvertedBatch) -> Result<(), Text> {
        let ConvertedBatch {
            mut records,
            messages,
            day_markers,
            item_warnings,
            unchanged_message_counts,
            server_warnings,
        } = converted;
        self.report.server_warnings.extend(server_warnings);
        for warning in item_warnings {
            self.report.count_mut(warning.category).found += u64::from(warning.is_skipped);
            self.report.add_item_warning(warning);
        }
        for (category, total) in unchanged_message_counts {
            let count = self.report.count_mut(category);
            count.found += total;
            count.unchanged += total;
        }
        for part in records.iter().flat_map(|record| &record.parts) {
            self.report.count_mut(part.key().0).found += 1;
        }

        for record in &mut records {
            self.drop_rejected_grants(record);
        }
        if !records.is_empty() {
            let record_keys: Vec<_> = records
                .iter()
                .map(|record| (record.kind, record.name.clone()))
                .collect();
            let accepted = self
                .store(Batch {
                    records,
                    ..Batch::default()
                })
                .await?
                .archive_owners;
            self.archive_owner_ids
                .extend(accepted.into_iter().map(|(kind, name, id)| ((kind, name), id)));
            let has_archive =
                |(kind, _): &&(RecordKind, String)| matches!(kind, RecordKind::Account | RecordKind::Room);
            self.rejected_archive_owners.extend(
                record_keys
                    .iter()
                    .filter(has_archive)
                    .filter(|owner| !self.archive_owner_ids.contains_key(*owner))
                    .cloned(),
            );
        }

        self.send_messages(messages).await?;
        let day_markers = day_markers
            .into_iter()
            .filter(|(day, _)| !self.incomplete_days.contains(day));
        for day_markers in Vec::from_iter(day_markers.map(|(_, marker)| marker)).chunks(DAYS_PER_BATCH) {
            self.store(Batch {
                records: day_markers.to_vec(),
                ..Batch::default()
            })
            .await?;
        }
        Ok(())
    }

    /// Removes the affiliations and subscriptions that `record` grants to rejected accounts. In Hearth, such a JID may
    /// belong to a different user, who must not inherit the access. Bans are kept.
    fn drop_rejected_grants(&mut self, record: &mut Record) {
        for part in std::mem::take(&mut record.parts) {
            let grantee = match &part {
                RecordPart::RoomAffiliation { jid, affiliation, .. }
                | RecordPart::PubsubAffiliation { jid, affiliation, .. } => {
                    if affiliation == "outcast" {
                        None
                    } else {
                        Some(jid)
                    }
                }
                RecordPart::PubsubSubscription { jid, .. } => Some(jid),
                _ => None,
            };
            let grantee = grantee.and_then(|jid| jid.split('/').next()?.split_once('@'));
            let is_rejected = grantee.is_some_and(|(name, domain)| {
                domain == self.report.host
                    && self
                        .rejected_archive_owners
                        .contains(&(RecordKind::Account, name.to_owned()))
            });
            if is_rejected {
                let (category, key) = part.key();
                let reason = text!("the account was skipped, or was deleted in Hearth");
                self.report.add_item_warning(ItemWarning {
                    category,
                    is_skipped: true,
                    reason,
                    location: record.location(&key),
                });
            } else {
                record.parts.push(part);
            }
        }
    }

    async fn send_messages(&mut self, converted: Vec<(Category, ArchivedMessage)>) -> Result<(), Text> {
        let mut message_info = Vec::new();
        let mut messages = Vec::new();
        for (category, mut message) in converted {
            self.report.count_mut(category).found += 1;
            if let Some(missing_owner) = self.resolve_archive_owners(&mut message)
                && message.copies.is_empty()
            {
                let reason = text!("the account or room does not exist or was skipped");
                self.report.add_item_warning(ItemWarning {
                    category,
                    is_skipped: true,
                    reason,
                    location: missing_owner,
                });
                continue;
            }
            let archive_owners = message.copies.iter().filter_map(|copy| copy.owner.as_ref());
            message_info.push((
                category,
                archive_owners
                    .filter(|(kind, _)| *kind == RecordKind::Room)
                    .map(|(_, name)| name.clone())
                    .next(),
            ));
            messages.push(message);
        }

        let inserted = match self.report.is_dry_run || messages.is_empty() {
            true => vec![true; messages.len()],
            false => {
                self.store(Batch {
                    messages,
                    ..Batch::default()
                })
                .await?
                .messages_inserted
            }
        };
        for ((category, room), is_new) in message_info.into_iter().zip(inserted) {
            let count = self.report.count_mut(category);
            *(if is_new { &mut count.new } else { &mut count.unchanged }) += 1;
            if is_new && !self.report.is_dry_run {
                self.rooms_to_reload.extend(room);
            }
        }
        Ok(())
    }

    /// Fills in the owner ID for each copy of a message, and drops the copies whose owner is missing. Returns the name
    /// of a missing owner, if any.
    fn resolve_archive_owners(&mut self, message: &mut ArchivedMessage) -> Option<String> {
        let mut missing_owner = None;
        message.copies.retain_mut(|copy| {
            let Some(owner) = &copy.owner else { return true };
            match self.archive_owner_ids.get(owner) {
                Some(id) => copy.owner_id = *id,
                None => missing_owner = Some(owner.1.clone()),
            }
            if self.rejected_archive_owners.contains(owner) && !self.previously_imported.contains(owner) {
                self.incomplete_days.insert(convert::day_for_message_id(message.id));
            }
            self.archive_owner_ids.contains_key(owner)
        });
        missing_owner
    }

    async fn store(&mut self, batch: Batch) -> Result<BatchOutcome, Text> {
        let host = self.report.host.clone();
        let is_dry_run = self.report.is_dry_run;
        let result = self
            .target
            .store(&Batch {
                host,
                is_dry_run,
                is_incomplete: self.is_incomplete,
                ..batch
            })
            .await;
        let mut outcome = result.map_err(|reason| match is_dry_run {
            true => reason,
            false => text!(
                "the import stopped: {reason}. The data imported so far is intact. If Hearth's database is out of \
                 disk space, free some up. Then run the import again to resume"
            ),
        })?;
        self.report.add_outcome(&mut outcome);
        Ok(outcome)
    }
}
