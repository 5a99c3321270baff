//! Changes that delete data permanently. They need a confirmation.

use storage::Scope;

use super::{Properties, ValueScope};
use crate::OpsError;

/// Age in days at which messages leave the archives; 0: never.
const ARCHIVE_DAYS: &str = "archive.retention_days";

/// A change of one property.
#[derive(Debug, Clone, Copy)]
pub enum PropertyEdit<'a> {
    /// A new value for the property with this name.
    Set(ValueScope, &'a str, &'a str),
    /// No value of its own for the property with this name.
    Unset(ValueScope, &'a str),
    /// Undo of the change with this ID.
    Undo(i64),
}

/// Whether another age limit deletes archived messages, if the property is about that. Limits are days; 0: none.
#[must_use]
pub fn deletes_messages(name: &str, before: i64, after: i64) -> bool {
    name == ARCHIVE_DAYS && after > 0 && (before == 0 || after < before)
}

impl Properties {
    /// Checks that a change that nobody has confirmed deletes no data.
    ///
    /// # Errors
    /// [`OpsError::DeletesMessages`] if it does. Other errors if the database fails.
    pub async fn require_no_loss(&self, edit: PropertyEdit<'_>) -> Result<(), OpsError> {
        let (scope, name, own) = match edit {
            PropertyEdit::Set(scope, name, text) => (self.scope(scope), name.to_owned(), Some(text.to_owned())),
            PropertyEdit::Unset(scope, name) => (self.scope(scope), name.to_owned(), None),
            PropertyEdit::Undo(id) => match self.storage.properties().past(id).await? {
                Some(change) => (change.scope, change.name, change.before),
                None => return Ok(()),
            },
        };
        if name != ARCHIVE_DAYS {
            return Ok(());
        }
        let now = self.storage.properties().get(&scope, &name).await?;
        let (before, after) = (
            self.archive_days(&scope, now).await?,
            self.archive_days(&scope, own).await?,
        );
        match deletes_messages(&name, before, after) {
            true => Err(OpsError::DeletesMessages(after)),
            false => Ok(()),
        }
    }

    /// The age limit that applies in a scope with this value of its own. A value that is not allowed deletes nothing.
    async fn archive_days(&self, scope: &Scope, own: Option<String>) -> Result<i64, OpsError> {
        let definition = self.definition(ARCHIVE_DAYS)?;
        let text = match (own, scope) {
            (None, Scope::Node(_)) => self.storage.properties().get(&Scope::Cluster, ARCHIVE_DAYS).await?,
            (own, _) => own,
        };
        let value = match text {
            Some(text) => self.read(definition, &text).ok(),
            None => Some(definition.default.clone()),
        };
        Ok(value.and_then(|value| value.as_int()).unwrap_or(0))
    }
}
