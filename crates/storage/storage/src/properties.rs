//! Properties (runtime settings) and their change history.

use std::sync::Arc;

use base::aliases::NameKind;
use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, Row, Sql, Transaction, args};
use crate::{Clock, Cutoff, StorageError};

/// Scope of a property's value.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// Applies to every node that does not override it.
    Cluster,
    /// Applies only to the named node.
    Node(String),
}

impl Scope {
    fn text(&self) -> &str {
        match self {
            Self::Cluster => "",
            Self::Node(name) => name,
        }
    }

    fn read(text: String) -> Self {
        if text.is_empty() {
            Self::Cluster
        } else {
            Self::Node(text)
        }
    }
}

/// A stored property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Property {
    /// The nodes that the value applies to.
    pub scope: Scope,
    /// The dotted property name.
    pub name: String,
    /// The value in string form.
    pub value: String,
    /// Whether the value is encrypted. The encryption key is not stored in the database.
    pub is_sealed: bool,
}

/// An entry in the history of property changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PropertyChange {
    /// Increases with each change.
    pub id: i64,
    /// Time of the change.
    pub at: Timestamp,
    /// The administrator or API client that made the change.
    pub actor: String,
    /// The nodes that the change applied to.
    pub scope: Scope,
    /// The dotted property name.
    pub name: String,
    /// The old value; `None` if there was none.
    pub before: Option<String>,
    /// The new value; `None` if it was removed.
    pub after: Option<String>,
}

/// Controls how a value is recorded in the change history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redaction {
    /// Recorded verbatim.
    Verbatim,
    /// Redacted, because the value is a password or key.
    Redacted,
}

/// A change to a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewValue<'a> {
    /// The dotted property name.
    pub name: &'a str,
    /// The new value. `None` reverts to the default or, in node scope, to the cluster-wide value.
    pub value: Option<&'a str>,
    /// Whether the value is encrypted. Encrypted values are always redacted in the history.
    pub is_sealed: bool,
    /// Whether to redact the value in the history.
    pub redaction: Redaction,
}

/// Store for properties and their change history.
#[derive(Clone)]
pub struct Properties {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl Properties {
    /// Maximum length of a value.
    pub const MAX_VALUE_BYTES: usize = 64 * 1024;
    const MAX_NAME_BYTES: usize = 255;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Returns a counter that increases with every change on any node. Poll it to detect when properties need
    /// reloading.
    #[crate::boxed]
    pub async fn version(&self) -> Result<i64, StorageError> {
        let row = self.db.row(VERSION, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Returns the stored properties in all scopes.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<Property>, StorageError> {
        let rows = self
            .db
            .rows(
                "SELECT scope, name, value, is_sealed FROM properties ORDER BY name, scope",
                args![],
            )
            .await?;
        let read = |row: &Row| {
            Ok(Property {
                scope: Scope::read(row.text(0)?),
                name: current_name(&row.text(1)?),
                value: row.text(2)?,
                is_sealed: row.int(3)? != 0,
            })
        };
        rows.iter().map(read).collect()
    }

    /// Returns `true` if the property has an encrypted value in any scope.
    #[crate::boxed]
    pub async fn is_sealed(&self, name: &str) -> Result<bool, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM properties WHERE name = ? AND is_sealed = 1";
        let row = self.db.row(COUNT, args![stored_name(name)]).await?;
        row.map_or(Ok(false), |row| Ok(row.int(0)? > 0))
    }

    /// Redacts all historical values of a property that has become secret.
    #[crate::boxed]
    pub async fn redact_history(&self, name: &str) -> Result<(), StorageError> {
        const MASK: &str = "UPDATE property_changes SET \
                            value_before = CASE WHEN value_before IS NULL THEN NULL ELSE ? END, \
                            value_after = CASE WHEN value_after IS NULL THEN NULL ELSE ? END WHERE name = ?";
        let values = args![Redaction::MASK, Redaction::MASK, stored_name(name)];
        self.db.execute(MASK, values).await.map(|_| ())
    }

    /// Returns the value in exactly this scope, with no fallback.
    #[crate::boxed]
    pub async fn get(&self, scope: &Scope, name: &str) -> Result<Option<String>, StorageError> {
        let row = self.db.row(GET, args![scope.text(), stored_name(name)]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Sets a value and attributes the change to `actor` in the history.
    #[crate::boxed]
    pub async fn set(
        &self,
        scope: &Scope,
        name: &str,
        value: &str,
        actor: &str,
        redaction: Redaction,
    ) -> Result<(), StorageError> {
        self.change(scope, name, Some(value), actor, redaction).await
    }

    /// Removes a value, reverting to the default or, in node scope, to the cluster-wide value.
    #[crate::boxed]
    pub async fn unset(
        &self,
        scope: &Scope,
        name: &str,
        actor: &str,
        redaction: Redaction,
    ) -> Result<(), StorageError> {
        self.change(scope, name, None, actor, redaction).await
    }

    /// Returns a page of the change history for one property (or all, if `name` is `None`), newest first. `before` is
    /// an exclusive upper bound on the change ID.
    #[crate::boxed]
    pub async fn history(
        &self,
        name: Option<&str>,
        before: Option<i64>,
        limit: u32,
    ) -> Result<Vec<PropertyChange>, StorageError> {
        const PAGE: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after FROM property_changes \
                            WHERE id < ? ORDER BY id DESC LIMIT ?";
        const PAGE_BY_NAME: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after \
                              FROM property_changes WHERE id < ? AND name = ? ORDER BY id DESC LIMIT ?";
        let before = before.unwrap_or(i64::MAX);
        let limit = i64::from(limit);
        let rows = match name {
            Some(name) => {
                self.db
                    .rows(PAGE_BY_NAME, args![before, stored_name(name), limit])
                    .await?
            }
            None => self.db.rows(PAGE, args![before, limit]).await?,
        };
        rows.iter().map(PropertyChange::read).collect()
    }

    /// Looks up a history entry by ID.
    #[crate::boxed]
    pub async fn history_entry(&self, id: i64) -> Result<Option<PropertyChange>, StorageError> {
        const ONE: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after FROM property_changes \
                           WHERE id = ?";
        let row = self.db.row(ONE, args![id]).await?;
        row.as_ref().map(PropertyChange::read).transpose()
    }

    /// Deletes history entries older than `cutoff` and returns the number deleted.
    #[crate::boxed]
    pub async fn prune_history(&self, cutoff: Cutoff) -> Result<u64, StorageError> {
        const PRUNE: &str = "DELETE FROM property_changes WHERE changed_at < ?";
        self.db.execute(PRUNE, args![cutoff]).await
    }

    async fn change(
        &self,
        scope: &Scope,
        name: &str,
        value: Option<&str>,
        actor: &str,
        redaction: Redaction,
    ) -> Result<(), StorageError> {
        let change = NewValue {
            name,
            value,
            is_sealed: false,
            redaction,
        };
        self.set_all(scope, &[change], actor).await
    }

    /// Applies all changes atomically.
    pub async fn set_all(&self, scope: &Scope, changes: &[NewValue<'_>], actor: &str) -> Result<(), StorageError> {
        self.apply_all(None, scope, changes, actor).await.map(|_| ())
    }

    /// Applies all changes atomically, provided that [`Properties::version`] still equals `version`. Otherwise changes
    /// nothing and returns `false`.
    #[crate::boxed]
    pub async fn set_all_if_unchanged(
        &self,
        version: i64,
        scope: &Scope,
        changes: &[NewValue<'_>],
        actor: &str,
    ) -> Result<bool, StorageError> {
        self.apply_all(Some(version), scope, changes, actor).await
    }

    async fn apply_all(
        &self,
        version: Option<i64>,
        scope: &Scope,
        changes: &[NewValue<'_>],
        actor: &str,
    ) -> Result<bool, StorageError> {
        for change in changes {
            check_lengths(scope, change.name, change.value)?;
        }

        let mut tx = self.db.begin().await?;
        // Increment the counter first: its row lock serializes changes from all nodes.
        tx.execute(
            "UPDATE counters SET value = value + 1 WHERE name = 'properties'",
            args![],
        )
        .await?;
        if let Some(version) = version {
            let row = tx.row(VERSION, args![]).await?;
            if row.map_or(Ok(0), |row| row.int(0))? != version + 1 {
                return Ok(false);
            }
        }

        let mut has_changed = false;
        for change in changes {
            has_changed |= self.apply(&mut tx, scope, change, actor).await?;
        }
        if !has_changed {
            return Ok(true);
        }
        tx.commit().await?;
        self.db.notify().await;
        Ok(true)
    }

    /// Applies one change. Returns `false` if the value is unchanged.
    async fn apply(
        &self,
        tx: &mut Transaction,
        scope: &Scope,
        change: &NewValue<'_>,
        actor: &str,
    ) -> Result<bool, StorageError> {
        let NewValue {
            name,
            value,
            is_sealed,
            redaction,
        } = *change;
        let before = tx
            .row(GET, args![scope.text(), stored_name(name)])
            .await?
            .map(|row| Ok::<_, StorageError>((row.text(0)?, row.int(1)? != 0)))
            .transpose()?;
        let before_text = before.as_ref().map(|(text, _)| text.as_str());
        if before_text == value && before.as_ref().is_none_or(|(_, was_sealed)| *was_sealed == is_sealed) {
            return Ok(false);
        }

        match value {
            Some(value) => {
                let values = args![scope.text(), stored_name(name), value, i64::from(is_sealed)];
                tx.execute(SET, values).await?
            }
            None => tx.execute(UNSET, args![scope.text(), stored_name(name)]).await?,
        };

        let was_sealed = before.as_ref().is_some_and(|(_, was_sealed)| *was_sealed);
        let redaction_for = |is_sealed: bool| if is_sealed { Redaction::Redacted } else { redaction };
        let history_values = [
            redaction_for(was_sealed).apply(before_text),
            redaction_for(is_sealed).apply(value),
        ];
        self.record(tx, scope, name, history_values, actor).await?;
        Ok(true)
    }

    async fn record(
        &self,
        tx: &mut Transaction,
        scope: &Scope,
        name: &str,
        [before, after]: [Option<&str>; 2],
        actor: &str,
    ) -> Result<(), StorageError> {
        const RECORD: &str = "INSERT INTO property_changes (changed_at, actor, scope, name, value_before, value_after) \
                              VALUES (?, ?, ?, ?, ?, ?)";
        let values = args![self.clock.now(), actor, scope.text(), stored_name(name), before, after];
        tx.execute(RECORD, values).await.map(|_| ())
    }
}

const VERSION: &str = "SELECT value FROM counters WHERE name = 'properties'";
const GET: &str = "SELECT value, is_sealed FROM properties WHERE scope = ? AND name = ?";
const UNSET: &str = "DELETE FROM properties WHERE scope = ? AND name = ?";
const SET: Sql = Sql::with_mysql(
    "INSERT INTO properties (scope, name, value, is_sealed) VALUES (?, ?, ?, ?) \
     ON CONFLICT (scope, name) DO UPDATE SET value = excluded.value, is_sealed = excluded.is_sealed",
    "INSERT INTO properties (scope, name, value, is_sealed) VALUES (?, ?, ?, ?) \
     ON DUPLICATE KEY UPDATE value = VALUES(value), is_sealed = VALUES(is_sealed)",
);

/// Returns the name under which a property is stored. A renamed property is still stored under its original name.
fn stored_name(name: &str) -> &str {
    NameKind::Property.original(name)
}

fn current_name(stored: &str) -> String {
    NameKind::Property.current(stored).to_owned()
}

fn check_lengths(scope: &Scope, name: &str, value: Option<&str>) -> Result<(), StorageError> {
    let bounds = [
        (
            StaticText("the size of the node name in bytes"),
            scope.text().len(),
            Properties::MAX_NAME_BYTES,
        ),
        (
            StaticText("the size of the property name in bytes"),
            name.len(),
            Properties::MAX_NAME_BYTES,
        ),
        (
            StaticText("the size of the property value in bytes"),
            value.map_or(0, str::len),
            Properties::MAX_VALUE_BYTES,
        ),
    ];
    match bounds.into_iter().find(|(_, length, limit)| length > limit) {
        Some((what, _, limit)) => Err(StorageError::TooLarge { what, limit }),
        None => Ok(()),
    }
}

impl Redaction {
    /// Placeholder for redacted values in the history.
    pub const MASK: &str = "••••••";

    fn apply(self, value: Option<&str>) -> Option<&str> {
        match self {
            Self::Verbatim => value,
            Self::Redacted => value.map(|_| Self::MASK),
        }
    }
}

impl PropertyChange {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: row.int(0)?,
            at: row.time(1)?,
            actor: row.text(2)?,
            scope: Scope::read(row.text(3)?),
            name: current_name(&row.text(4)?),
            before: row.maybe_text(5)?,
            after: row.maybe_text(6)?,
        })
    }
}
