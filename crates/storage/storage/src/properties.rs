//! System properties: settings that can be changed while the server runs.

use std::sync::Arc;

use base::aliases::NameKind;
use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, Row, Sql, Transaction, args};
use crate::{Clock, Cutoff, StorageError};

/// Scope of a property's value.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Scope {
    /// All nodes that have no value of their own.
    Cluster,
    /// The node with this name.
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
    /// The scope.
    pub scope: Scope,
    /// The name, with dots.
    pub name: String,
    /// The value as text.
    pub value: String,
    /// `true` if the value is encrypted. The key is not in the database.
    pub is_sealed: bool,
}

/// An entry in the history of property changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PropertyChange {
    /// The id. Later changes have greater ids.
    pub id: i64,
    /// Time of the change.
    pub at: Timestamp,
    /// The person or program that made the change.
    pub actor: String,
    /// The scope.
    pub scope: Scope,
    /// The property's name.
    pub name: String,
    /// The old value; `None` if there was none.
    pub before: Option<String>,
    /// The new value; `None` if it was removed.
    pub after: Option<String>,
}

/// Form of a value in the history of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    /// The value itself.
    Plain,
    /// A mask, because the value is a password or a key.
    Masked,
}

/// A change to a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewValue<'a> {
    /// The name, with dots.
    pub name: &'a str,
    /// The new value. `None` removes it, so that the default applies again (for a node: the cluster's value).
    pub value: Option<&'a str>,
    /// `true` if the value is encrypted. The history never contains such a value.
    pub is_sealed: bool,
    /// Form of the value in the history of changes.
    pub audit: Audit,
}

/// All properties and the history of their changes.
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

    /// A counter that grows with every change on any node. Poll it to know when to read the properties again.
    #[crate::boxed]
    pub async fn version(&self) -> Result<i64, StorageError> {
        let row = self.db.row(VERSION, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Reads all stored properties, of all scopes.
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

    /// Masks all values in the history of a property that has become secret.
    #[crate::boxed]
    pub async fn mask_history(&self, name: &str) -> Result<(), StorageError> {
        const MASK: &str = "UPDATE property_changes SET \
                            value_before = CASE WHEN value_before IS NULL THEN NULL ELSE ? END, \
                            value_after = CASE WHEN value_after IS NULL THEN NULL ELSE ? END WHERE name = ?";
        let values = args![Audit::MASK, Audit::MASK, stored_name(name)];
        self.db.execute(MASK, values).await.map(|_| ())
    }

    /// Reads the value in this scope only.
    #[crate::boxed]
    pub async fn get(&self, scope: &Scope, name: &str) -> Result<Option<String>, StorageError> {
        let row = self.db.row(GET, args![scope.text(), stored_name(name)]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Sets a value. The history names `actor` as the author.
    #[crate::boxed]
    pub async fn set(
        &self,
        scope: &Scope,
        name: &str,
        value: &str,
        actor: &str,
        audit: Audit,
    ) -> Result<(), StorageError> {
        self.change(scope, name, Some(value), actor, audit).await
    }

    /// Removes a value, so that the default applies again (for a node: the cluster's value).
    #[crate::boxed]
    pub async fn unset(&self, scope: &Scope, name: &str, actor: &str, audit: Audit) -> Result<(), StorageError> {
        self.change(scope, name, None, actor, audit).await
    }

    /// Reads the history of one property, or with `None` of all, the latest change first. If `before` is set, starts
    /// after the change with this id.
    #[crate::boxed]
    pub async fn history(
        &self,
        name: Option<&str>,
        before: Option<i64>,
        limit: u32,
    ) -> Result<Vec<PropertyChange>, StorageError> {
        const PAGE: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after FROM property_changes \
                            WHERE id < ? ORDER BY id DESC LIMIT ?";
        const OF_ONE: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after \
                              FROM property_changes WHERE id < ? AND name = ? ORDER BY id DESC LIMIT ?";
        let (before, limit) = (before.unwrap_or(i64::MAX), i64::from(limit));
        let rows = match name {
            Some(name) => self.db.rows(OF_ONE, args![before, stored_name(name), limit]).await?,
            None => self.db.rows(PAGE, args![before, limit]).await?,
        };
        rows.iter().map(PropertyChange::read).collect()
    }

    /// Reads the change with this id.
    #[crate::boxed]
    pub async fn past(&self, id: i64) -> Result<Option<PropertyChange>, StorageError> {
        const ONE: &str = "SELECT id, changed_at, actor, scope, name, value_before, value_after FROM property_changes \
                           WHERE id = ?";
        let row = self.db.row(ONE, args![id]).await?;
        row.as_ref().map(PropertyChange::read).transpose()
    }

    /// Deletes changes older than `time`. Returns their number.
    #[crate::boxed]
    pub async fn forget_before(&self, time: Cutoff) -> Result<u64, StorageError> {
        const FORGET: &str = "DELETE FROM property_changes WHERE changed_at < ?";
        self.db.execute(FORGET, args![time]).await
    }

    async fn change(
        &self,
        scope: &Scope,
        name: &str,
        value: Option<&str>,
        actor: &str,
        audit: Audit,
    ) -> Result<(), StorageError> {
        let change = NewValue {
            name,
            value,
            is_sealed: false,
            audit,
        };
        self.set_all(scope, &[change], actor).await
    }

    /// Makes all changes in one transaction.
    pub async fn set_all(&self, scope: &Scope, changes: &[NewValue<'_>], actor: &str) -> Result<(), StorageError> {
        self.apply_all(None, scope, changes, actor).await.map(|_| ())
    }

    /// Makes all changes in one transaction, or none if a property has changed since [`Properties::version`] returned
    /// `version`. Returns `false` then.
    #[crate::boxed]
    pub async fn set_all_since(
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
            check(scope, change.name, change.value)?;
        }
        let mut tx = self.db.begin().await?;
        // This comes first: it locks the counter, so that changes from all nodes run one after another.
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

    /// Makes one change. Returns `false` if the value is the same as before.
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
            audit,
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
        let audit_of = |is_sealed: bool| if is_sealed { Audit::Masked } else { audit };
        let shown = [audit_of(was_sealed).show(before_text), audit_of(is_sealed).show(value)];
        self.record(tx, scope, name, shown, actor).await?;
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
const SET: Sql = Sql::differing(
    "INSERT INTO properties (scope, name, value, is_sealed) VALUES (?, ?, ?, ?) \
     ON CONFLICT (scope, name) DO UPDATE SET value = excluded.value, is_sealed = excluded.is_sealed",
    "INSERT INTO properties (scope, name, value, is_sealed) VALUES (?, ?, ?, ?) \
     ON DUPLICATE KEY UPDATE value = VALUES(value), is_sealed = VALUES(is_sealed)",
);

/// Returns the name under which a property is stored. Rows keep their name when the property is renamed.
fn stored_name(name: &str) -> &str {
    NameKind::Property.original(name)
}

fn current_name(stored: &str) -> String {
    NameKind::Property.current(stored).to_owned()
}

fn check(scope: &Scope, name: &str, value: Option<&str>) -> Result<(), StorageError> {
    let bounds = [
        (
            StaticText("the node's name, in bytes,"),
            scope.text().len(),
            Properties::MAX_NAME_BYTES,
        ),
        (
            StaticText("the property's name, in bytes,"),
            name.len(),
            Properties::MAX_NAME_BYTES,
        ),
        (
            StaticText("the property's value, in bytes,"),
            value.map_or(0, str::len),
            Properties::MAX_VALUE_BYTES,
        ),
    ];
    match bounds.into_iter().find(|(_, length, limit)| length > limit) {
        Some((what, _, limit)) => Err(StorageError::TooLarge { what, limit }),
        None => Ok(()),
    }
}

impl Audit {
    /// Text for a masked value in the history.
    pub const MASK: &str = "••••••";

    fn show(self, value: Option<&str>) -> Option<&str> {
        match self {
            Self::Plain => value,
            Self::Masked => value.map(|_| Self::MASK),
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
