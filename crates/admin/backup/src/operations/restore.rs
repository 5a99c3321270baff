//! Online restore of a single account or room.
//!
//! A restore only adds missing data and never modifies existing data, so it is non-destructive and safe to repeat.

use ops::{Success, lookup::parse_account_jid, prelude::*, rooms::locate_room};
use protocol::Jid;
use storage::{BackupRecord, ExtractSubject, HostId, RestoreRecord, RestoreReport, RoomService};

use super::{Backup, account, content, room, stored::find_file};
use crate::{BackupList, BackupManager, ExtractedData, State, lease_expiry, with_lease_renewal};

/// Preview the restore of an account or room without making changes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct PlanRestore {
    /// JID of the account or room.
    #[serde(rename = "address")]
    pub jid: String,
    /// Backup name. Default: the newest good backup.
    pub backup: Option<String>,
}

/// Preview of a restore, assuming that the backup contains the account or room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestorePlan {
    /// JID of the account or room.
    #[serde(rename = "address")]
    pub jid: String,
    /// The backup to restore from.
    pub backup: Backup,
    /// Whether the account or room already exists, in which case the restore requires `merge`.
    pub exists: bool,
    /// Set if the account or room was created after the backup and may have a different owner.
    #[schema(value_type = Option<String>)]
    pub warning: Option<Text>,
    /// Human-readable descriptions of what the restore will do.
    #[schema(value_type = Vec<String>)]
    pub effects: Vec<Text>,
}

impl Operation for PlanRestore {
    const NAME: &str = "backup.restore.plan";
    const ROUTE: Route = Route::get("/restore-plan");
    const PERMISSION: Permission = StartRestore::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = RestorePlan;

    async fn run(self, cx: Call<'_>) -> Result<RestorePlan, OpsError> {
        let backup = select_backup(cx, self.backup).await?;
        let target = Target::find(cx, &self.jid).await?;
        let is_newer = target
            .created_at
            .is_some_and(|created_at| created_at > backup.started_at);
        let exists = target.created_at.is_some();
        Ok(RestorePlan {
            jid: target.jid.to_string(),
            backup: Backup::from_record(&backup, cx.now()),
            exists,
            warning: is_newer.then(|| {
                text!(
                    "{address} was created after this backup. If it now belongs to different users, they will see \
                     the old messages.",
                    address = target.jid
                )
            }),
            effects: match target.kind {
                Kind::Account(_) => account::effects(exists),
                Kind::Room(_) => room::effects(exists),
            },
        })
    }
}

/// Start restoring one account or room from a backup. Only missing data is added.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StartRestore {
    /// JID of the account or room.
    #[serde(rename = "address")]
    pub jid: String,
    /// Backup name. Default: the newest good backup.
    pub backup: Option<String>,
    /// Merge into the account or room if it already exists, instead of rejecting the restore.
    #[serde(default)]
    pub merge: bool,
}

/// A restore of one account or room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Restore {
    /// Start time, which also identifies the restore.
    pub started_at: Timestamp,
    /// JID of the account or room.
    #[serde(rename = "address")]
    pub jid: String,
    /// Backup name.
    pub backup: String,
    /// Summary of the restored data. None while the restore is running, or if it failed.
    #[schema(value_type = Option<String>)]
    pub summary: Option<Text>,
    /// Notes about data that was skipped or changed.
    #[schema(value_type = Vec<String>)]
    pub notes: Vec<Text>,
    /// Error message, if the restore failed.
    #[schema(value_type = Option<String>)]
    pub failure: Option<Text>,
}

impl Operation for StartRestore {
    const NAME: &str = "backup.restore.start";
    const ROUTE: Route = Route::post("/restores").body("NewRestore").success(Success::Accepted);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Restore;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid).after(self.backup.clone()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Restore, OpsError> {
        let backup = select_backup(cx, self.backup).await?;
        let target = Target::find(cx, &self.jid).await?;
        target.check_conflict(self.merge)?;
        if cx.call(ListRestores {}).await?.restores.iter().any(Restore::is_running) {
            return Err(OpsError::Rejected(text!(
                "another restore is in progress: wait for it to finish"
            )));
        }

        let record = RestoreRecord {
            started_at: cx.now(),
            backup: backup.name.clone(),
            address: target.jid.to_string(),
            outcome: None,
            lease_expires_at: lease_expiry(&cx.storage),
        };
        cx.storage.backups().add_restore(&record).await?;

        let services = Services::clone(&cx);
        let actor = cx.actor.clone();
        let started_at = record.started_at;
        tokio::spawn(async move {
            let backups = services.storage.backups();
            let work = restore(&services, &actor, &backup, target, self.merge);
            let outcome = with_lease_renewal(work, || {
                backups.renew_restore(started_at, lease_expiry(&services.storage))
            })
            .await;
            if let Err(reason) = &outcome {
                tracing::warn!(backup = backup.name, "restore failed: {reason}");
            }
            if let Err(error) = backups.finish_restore(started_at, &outcome).await {
                tracing::error!(%error, "failed to save restore outcome");
            }
        });
        Ok(Restore::from_record(record, cx.now()))
    }
}

/// List the ten most recent account and room restores.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListRestores {}

/// Recent account and room restores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreList {
    /// Restores, newest first.
    pub restores: Vec<Restore>,
}

impl Operation for ListRestores {
    const NAME: &str = "backup.restore.list";
    const ROUTE: Route = Route::get("/restores");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = RestoreList;

    async fn run(self, cx: Call<'_>) -> Result<RestoreList, OpsError> {
        let records = cx.storage.backups().restores().await?.into_iter();
        let restores = records.map(|record| Restore::from_record(record, cx.now())).collect();
        Ok(RestoreList { restores })
    }
}

impl Restore {
    /// Returns whether the restore has neither succeeded nor failed yet.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.summary.is_none() && self.failure.is_none()
    }

    fn from_record(record: RestoreRecord, now: Timestamp) -> Self {
        let (summary, notes, failure) = match record.outcome {
            Some(Ok(report)) => (Some(report.summary), report.notes, None),
            Some(Err(error)) => (None, Vec::new(), Some(error)),
            None if now < record.lease_expires_at => (None, Vec::new(), None),
            None => (
                None,
                Vec::new(),
                Some(text!("the node stopped during the restore: run it again")),
            ),
        };
        Self {
            started_at: record.started_at,
            jid: record.address,
            backup: record.backup,
            summary,
            notes,
            failure,
        }
    }
}

/// Returns the named backup, defaulting to the newest good one.
async fn select_backup(cx: Call<'_>, name: Option<String>) -> Result<BackupRecord, OpsError> {
    if let Some(name) = name {
        return find_file(cx, &name).await;
    }
    let good = BackupList::read(&cx.storage).await?.newest(&State::Good).cloned();
    good.ok_or_else(|| OpsError::Rejected(text!("there is no usable backup")))
}

/// The account or room to restore, resolved against the live database.
struct Target {
    jid: Jid,
    kind: Kind,
    subject: ExtractSubject,
    /// Creation time of the existing account or room with this JID, if any.
    created_at: Option<Timestamp>,
}

enum Kind {
    Account(HostId),
    Room(RoomService),
}

impl Target {
    async fn find(cx: Call<'_>, address: &str) -> Result<Self, OpsError> {
        let unknown = || {
            OpsError::InvalidInput(text!(
                "enter the complete JID of an account or room on this server, such as alice@example.org"
            ))
        };
        let (jid, localpart) = parse_account_jid(address).map_err(|_| unknown())?;
        let hosts = cx.storage.hosts().list().await?;
        if let Some(host) = hosts.iter().find(|host| host.domain == jid.domain()) {
            let account = cx.storage.accounts().find(host.id, &localpart).await?;
            return Ok(Self {
                jid,
                kind: Kind::Account(host.id),
                subject: ExtractSubject::Account {
                    host: host.domain.clone(),
                    localpart,
                },
                created_at: account.map(|account| account.created_at),
            });
        }

        let service = match locate_room(cx, address).await {
            Err(OpsError::RoomNotFound(_)) => return Err(unknown()),
            located => located?.1,
        };
        let host = hosts
            .into_iter()
            .find(|host| host.id == service.host)
            .ok_or_else(unknown)?;
        let room = room::find(&cx.storage, &service, &localpart).await?;
        Ok(Self {
            jid,
            subject: ExtractSubject::Room {
                host: host.domain,
                subdomain: service.subdomain.clone(),
                localpart,
            },
            kind: Kind::Room(service),
            created_at: room.map(|room| room.created_at),
        })
    }

    fn check_conflict(&self, may_merge: bool) -> Result<(), OpsError> {
        match self.created_at {
            Some(_) if !may_merge => Err(OpsError::Rejected(text!(
                "{address} already exists: confirm that the backup should be merged into it",
                address = self.jid
            ))),
            _ => Ok(()),
        }
    }
}

/// Extracts and restores the target. The whole backup is read before any live data changes.
async fn restore(
    services: &Services,
    actor: &Actor,
    backup: &BackupRecord,
    target: Target,
    may_merge: bool,
) -> Result<RestoreReport, Text> {
    let chunks = content::read(services, backup).await?;
    let request = ApplyRestore {
        extracted: services
            .subsystem::<BackupManager>()
            .extract(chunks, target.subject)
            .await?,
        jid: target.jid.to_string(),
        backup: backup.name.clone(),
        may_merge,
    };
    services.call(actor, request).await.map_err(|error| error.text())
}

/// Internal operation that writes an extracted account or room to the live database.
struct ApplyRestore {
    extracted: ExtractedData,
    jid: String,
    backup: String,
    may_merge: bool,
}

impl Operation for ApplyRestore {
    const NAME: &str = "backup.restore.apply";
    const PERMISSION: Permission = StartRestore::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = RestoreReport;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let entry = Entry::new(&self.jid).after(self.backup.clone());
        Some(entry.with_log(|actor, _, address| tracing::info!(%actor, address, "restored from a backup")))
    }

    async fn run(self, cx: Call<'_>) -> Result<RestoreReport, OpsError> {
        let report = self.store(cx).await;
        self.extracted.storage.close().await?;
        report
    }
}

impl ApplyRestore {
    async fn store(&self, cx: Call<'_>) -> Result<RestoreReport, OpsError> {
        // The JID may have been registered while the backup was being read.
        let target = Target::find(cx, &self.jid).await?;
        target.check_conflict(self.may_merge)?;

        let (ExtractSubject::Account { host, .. } | ExtractSubject::Room { host, .. }) = &target.subject;
        let report = match (self.extracted.storage.hosts().find(host).await?, &target.kind) {
            (None, _) => None,
            (Some(old_host), Kind::Account(host)) => {
                Box::pin(account::restore(cx, &self.extracted, &target.jid, (old_host, *host))).await?
            }
            (Some(old_host), Kind::Room(service)) => {
                Box::pin(room::restore(
                    cx,
                    &self.extracted.storage,
                    &target.jid,
                    (old_host, service),
                ))
                .await?
            }
        };
        report.ok_or_else(|| {
            OpsError::Rejected(text!(
                "this backup does not contain {address}: check the JID or choose another backup",
                address = target.jid
            ))
        })
    }
}
