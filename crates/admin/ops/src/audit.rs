//! The audit log, which records administrative operations from every interface, including rejected ones.
//!
//! Invariant: no change is committed without an audit entry. The entry is written before the operation starts. When the
//! operation modifies the database, the same transaction flags the entry, so the log shows that data changed even if
//! the node stops before recording the outcome.

use std::net::IpAddr;

use auth_backends::redact_urls;
use base::settings::Properties;
use futures_util::future::BoxFuture;
use storage::{AuditFilter, AuditLog, NewAuditEntry, Storage};

use crate::operation::prelude::*;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<ListAuditLog>();
}

/// Retention periods for the audit log and the property history.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct RetentionSettings {
    /// Audit log entries older than this are deleted.
    #[property("audit.retention_days", "Audit log retention", range = 1..=36_500)]
    #[effects(PersistentAccess)]
    #[default(365)]
    pub audit_days: u32,
    /// A property change can be undone for as long as it remains in the history.
    #[property("properties.history_retention_days", "Property history retention", range = 1..=36_500)]
    #[effects(none)]
    #[default(365)]
    pub history_days: u32,
}

/// Writes audit log entries, tagged with this node's name.
#[derive(Clone)]
pub struct Audit {
    storage: Storage,
    node: String,
}

/// Callback that writes to the server log, given the actor, the operation name and the target.
type LogFn = fn(&Actor, &str, &str);

/// The audit details of an operation that is about to run.
#[derive(Debug, Default)]
pub struct Entry {
    /// Overrides the operation's name.
    name: Option<&'static str>,
    target: String,
    before: Option<String>,
    after: Option<String>,
    log: Option<LogFn>,
}

impl Entry {
    /// Creates an entry for `target`, such as an account's JID.
    pub fn new(target: impl Into<String>) -> Self {
        Self {
            target: target.into(),
            ..Self::default()
        }
    }

    /// Records the value before the operation.
    pub(crate) fn before(self, before: impl Into<Option<String>>) -> Self {
        Self {
            before: before.into(),
            ..self
        }
    }

    /// Records the requested new value.
    pub fn after(self, after: impl Into<Option<String>>) -> Self {
        Self {
            after: after.into(),
            ..self
        }
    }

    /// Records the entry under `name` instead of the operation's name.
    pub fn with_name(self, name: &'static str) -> Self {
        Self {
            name: Some(name),
            ..self
        }
    }

    /// Also writes to the server log if the operation succeeds.
    pub fn with_log(self, log: LogFn) -> Self {
        Self { log: Some(log), ..self }
    }
}

pub(crate) fn prune_job(services: &Arc<Services>) -> Job {
    Job::new(
        StaticText("Prune the audit log and property history"),
        HOUR,
        Arc::clone(services),
        |cx| async move {
            let retention = cx.properties.values().await?.read();
            let (entries, changes) = cx.audit.prune(&retention).await?;
            Ok(JobSuccess::deleted(entries + changes))
        },
    )
}

impl Audit {
    /// Creates a writer that attributes its entries to the node named `node`.
    #[must_use]
    pub fn new(storage: Storage, node: String) -> Self {
        Self { storage, node }
    }

    /// Runs `work` and records it, with its outcome, under `name`.
    pub(crate) async fn record<T>(
        &self,
        actor: &Actor,
        name: &'static str,
        entry: Entry,
        work: BoxFuture<'_, Result<T, OpsError>>,
        outcome: fn(&T) -> String,
    ) -> Result<T, OpsError> {
        let name = entry.name.unwrap_or(name);
        let id = self.begin(actor, name, &entry).await?;
        let result = self.storage.audit().in_scope(id, work).await;
        self.end(
            id,
            actor,
            name,
            &entry,
            result.as_ref().map(outcome).map_err(ToString::to_string),
        )
        .await;
        result
    }

    /// Runs and records work that is not an operation, such as a login.
    pub async fn record_work<T>(
        &self,
        actor: &Actor,
        name: &'static str,
        entry: Entry,
        work: impl Future<Output = Result<T, OpsError>> + Send,
    ) -> Result<T, OpsError> {
        self.record(actor, name, entry, Box::pin(work), |_| "done".to_owned())
            .await
    }

    #[crate::boxed]
    async fn begin(&self, actor: &Actor, name: &str, entry: &Entry) -> Result<i64, OpsError> {
        let entry = NewAuditEntry {
            actor: actor.to_string(),
            address: actor.address().map(|address| address.to_string()),
            node: self.node.clone(),
            operation: name.to_owned(),
            target: replace_nul(&entry.target),
            before: entry.before.as_deref().map(replace_nul),
            after: entry.after.as_deref().map(replace_nul),
        };
        Ok(self.storage.audit().begin(&entry).await?)
    }

    #[crate::boxed]
    async fn end(&self, id: i64, actor: &Actor, operation: &str, entry: &Entry, outcome: Result<String, String>) {
        if let (Some(log), Ok(_)) = (entry.log, &outcome) {
            log(actor, operation, &entry.target);
        }
        let outcome = outcome.unwrap_or_else(|error| replace_nul(&format!("refused: {error}")));
        if let Err(error) = self.storage.audit().end(id, &outcome).await {
            tracing::error!(%error, operation, "failed to record audit outcome: {outcome}");
        }
    }

    /// Records a failed login and returns the entry's ID, for use with [`Audit::update_outcome`].
    pub async fn record_failed_login(&self, from: IpAddr, target: &str) -> Result<i64, OpsError> {
        let entry = NewAuditEntry {
            actor: "nobody".to_owned(),
            address: Some(from.to_string()),
            node: self.node.clone(),
            operation: "console.login-failed".to_owned(),
            target: replace_nul(target),
            ..NewAuditEntry::default()
        };
        Ok(self.storage.audit().begin(&entry).await?)
    }

    /// Replaces the outcome of an entry that aggregates several events.
    pub async fn update_outcome(&self, entry: i64, outcome: &str) -> Result<(), OpsError> {
        Ok(self.storage.audit().update_outcome(entry, outcome).await?)
    }

    /// Deletes records past their retention period. Returns the number of audit entries and property changes deleted.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn prune(&self, retention: &RetentionSettings) -> Result<(u64, u64), OpsError> {
        let cutoff = |days| self.storage.cutoff_days(days);
        let audit = self.storage.audit();
        let mut entries = 0;
        loop {
            let deleted = audit.delete_batch_before(cutoff(retention.audit_days)).await?;
            entries += deleted;
            if deleted < AuditLog::DELETE_BATCH_SIZE {
                break;
            }
        }
        let changes = self
            .storage
            .properties()
            .prune_history(cutoff(retention.history_days))
            .await?;
        Ok((entries, changes))
    }
}

/// Replaces NUL characters, which client-supplied text may contain but databases cannot store.
fn replace_nul(text: &str) -> String {
    text.replace('\0', "\u{fffd}")
}

/// List audit log entries. Text filters are case-sensitive substring matches.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListAuditLog {
    /// Filter by actor.
    #[serde(default)]
    #[arg(long, default_value = "", value_name = "TEXT")]
    pub actor: String,
    /// Filter by action, such as `account.lock`.
    #[serde(default, rename = "act")]
    #[arg(long = "action", default_value = "", value_name = "TEXT")]
    pub operation: String,
    /// Filter by target.
    #[serde(default)]
    #[arg(long, default_value = "", value_name = "TEXT")]
    pub target: String,
    /// Filter by old value, new value or outcome.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub text: String,
    /// Only actions on this domain or one of its JIDs.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub host: String,
    /// Start of the time range, inclusive.
    #[serde(default, deserialize_with = "read_time")]
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    pub since: Option<Timestamp>,
    /// End of the time range, exclusive.
    #[serde(default, deserialize_with = "read_time")]
    #[arg(long, value_name = "TIME", value_parser = crate::parse_time)]
    pub until: Option<Timestamp>,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of audit log entries, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ActPage)]
pub struct AuditPage {
    /// Entries on this page.
    #[serde(rename = "acts")]
    pub entries: Vec<AuditEntry>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// An administrative action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Act)]
pub struct AuditEntry {
    /// Entry ID. Encoded as a string because it exceeds the integer range of many languages.
    pub id: String,
    /// Time of the action.
    pub at: Timestamp,
    /// Administrator, token or process that performed the action.
    pub actor: String,
    /// Client IP address, if the request came over the network.
    pub address: Option<String>,
    /// Name of the node that handled the request.
    pub node: String,
    /// The action, such as `account.lock`.
    #[serde(rename = "act")]
    pub operation: String,
    /// Object that was changed or read.
    pub target: String,
    /// Previous value, if recorded.
    pub before: Option<String>,
    /// Requested new value, if recorded.
    pub after: Option<String>,
    /// Outcome of the action. Null if it is still running, or the node stopped before changing the database.
    pub outcome: Option<String>,
}

impl Operation for ListAuditLog {
    const NAME: &str = "audit.list";
    const ROUTE: Route = Route::get("/audit").aliases(NameKind::Property, "target");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = AuditPage;

    async fn run(self, cx: Call<'_>) -> Result<AuditPage, OpsError> {
        let size = self.page.size()?;
        let filter = AuditFilter {
            before: self.page.numeric_cursor()?,
            actor: self.actor,
            operation: self.operation,
            target: self.target,
            text: self.text,
            host: self.host,
            since: self.since,
            until: self.until,
        };
        let mut stored = cx.storage.audit().list(&filter, size + 1).await?;
        Ok(AuditPage {
            next: truncate_page(&mut stored, size).map(|entry| entry.id.to_string()),
            entries: stored.into_iter().map(AuditEntry::from_stored).collect(),
        })
    }
}

impl AuditEntry {
    fn from_stored(entry: storage::AuditEntry) -> Self {
        // Version 0.1.0 recorded property values without redacting the credentials in URLs, so redact them on read.
        let is_property = entry.details.operation.starts_with("property.");
        let redact = |value: String| if is_property { redact_urls(&value) } else { value };
        Self {
            id: entry.id.to_string(),
            at: entry.at,
            actor: entry.details.actor,
            address: entry.details.address,
            node: entry.details.node,
            operation: entry.details.operation,
            target: entry.details.target,
            before: entry.details.before.map(redact),
            after: entry.details.after.map(redact),
            outcome: entry.outcome,
        }
    }

    /// Returns whether the outcome is unknown, because the operation is still running or the node stopped partway.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.outcome
            .as_deref()
            .is_none_or(|outcome| outcome == AuditLog::CHANGED)
    }
}
