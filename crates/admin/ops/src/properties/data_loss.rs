//! Detects property changes that permanently delete data and therefore require confirmation.

use storage::Scope;

use super::{Properties, ValueScope};
use crate::OpsError;

/// Name of the archive retention property. A value of 0 keeps messages forever.
const ARCHIVE_RETENTION_PROPERTY: &str = "archive.retention_days";

/// A proposed change to one property.
#[derive(Debug, Clone, Copy)]
pub enum PropertyEdit<'a> {
    /// Set a property: scope, name and new value.
    Set(ValueScope, &'a str, &'a str),
    /// Unset the named property in this scope.
    Unset(ValueScope, &'a str),
    /// Undo the change with this ID.
    Undo(i64),
}

/// Returns whether changing `name` from `before` to `after` shortens archive retention. Values are in days, with 0
/// meaning forever.
#[must_use]
pub fn deletes_messages(name: &str, before: i64, after: i64) -> bool {
    name == ARCHIVE_RETENTION_PROPERTY && after > 0 && (before == 0 || after < before)
}

impl Properties {
    /// Checks that an unconfirmed change would not delete any data.
    ///
    /// # Errors
    /// Returns [`OpsError::DeletesMessages`] if it would. Also fails on a database error.
    pub async fn require_no_data_loss(&self, edit: PropertyEdit<'_>) -> Result<(), OpsError> {
        let (scope, name, new_value) = match edit {
            PropertyEdit::Set(scope, name, text) => (self.storage_scope(scope), name.to_owned(), Some(text.to_owned())),
            PropertyEdit::Unset(scope, name) => (self.storage_scope(scope), name.to_owned(), None),
            PropertyEdit::Undo(id) => match self.storage.properties().history_entry(id).await? {
                Some(change) => (change.scope, change.name, change.before),
                None => return Ok(()),
            },
        };
        if name != ARCHIVE_RETENTION_PROPERTY {
            return Ok(());
        }

        let current = self.storage.properties().get(&scope, &name).await?;
        let before = self.archive_days(&scope, current).await?;
        let after = self.archive_days(&scope, new_value).await?;
        match deletes_messages(&name, before, after) {
            true => Err(OpsError::DeletesMessages(after)),
            false => Ok(()),
        }
    }

    /// Returns the retention period, in days, that would apply in `scope` if `scope_value` were the value stored for that
    /// scope.
    ///
    /// With no stored value, a node inherits the cluster-wide value, and the cluster uses the default. An invalid value
    /// counts as 0.
    async fn archive_days(&self, scope: &Scope, scope_value: Option<String>) -> Result<i64, OpsError> {
        let definition = self.definition(ARCHIVE_RETENTION_PROPERTY)?;
        let text = match (scope_value, scope) {
            (None, Scope::Node(_)) => {
                self.storage
                    .properties()
                    .get(&Scope::Cluster, ARCHIVE_RETENTION_PROPERTY)
                    .await?
            }
            (scope_value, _) => scope_value,
        };
        let value = match text {
            Some(text) => self.parse_value(definition, &text).ok(),
            None => Some(definition.default.clone()),
        };
        Ok(value.and_then(|value| value.as_int()).unwrap_or(0))
    }
}
