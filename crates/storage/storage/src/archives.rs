//! Users' archiving preferences (XEP-0441), and the retention limits that administrators set per host or account.

use std::collections::BTreeSet;

use base::settings::Choice;
use i18n::StaticText;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_JID_BYTES, Row, Sql, args, checked_key};
use crate::{AccountId, HostId, Invalidation, StorageError};

/// Storage handle for archiving preferences and retention limits.
#[derive(Clone)]
pub struct Archives {
    db: Db,
}

/// Archiving behavior for JIDs on neither the `always` nor the `never` list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArchiveRule {
    /// Archive all messages.
    #[default]
    Always,
    /// Archive no messages.
    Never,
    /// Archive only messages exchanged with contacts.
    Roster,
}

impl Choice for ArchiveRule {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Always, "always", StaticText("All messages")),
        (Self::Never, "never", StaticText("No messages")),
        (Self::Roster, "roster", StaticText("Messages with contacts")),
    ];
}

/// A user's archiving preferences.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivePreferences {
    /// Rule for JIDs on neither list.
    pub default: ArchiveRule,
    /// JIDs whose messages are always archived.
    pub always: BTreeSet<String>,
    /// JIDs whose messages are never archived.
    pub never: BTreeSet<String>,
}

/// Retention limits for an archive. Zero means unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ArchiveLimits {
    /// Maximum message age in days.
    pub max_days: u32,
    /// Maximum number of messages.
    pub max_messages: u32,
}

/// Retention overrides for one host or account. A `None` field inherits the host's or the server-wide limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ArchiveLimitOverrides {
    /// Maximum message age in days, or 0 for unlimited.
    pub max_days: Option<u32>,
    /// Maximum number of messages, or 0 for unlimited.
    pub max_messages: Option<u32>,
}

const RULES: [(ArchiveRule, &str); 3] = [
    (ArchiveRule::Always, "always"),
    (ArchiveRule::Never, "never"),
    (ArchiveRule::Roster, "roster"),
];

impl ArchiveRule {
    fn as_str(self) -> &'static str {
        RULES
            .iter()
            .find(|(rule, _)| *rule == self)
            .map_or("", |(_, name)| name)
    }

    fn parse(text: &str) -> Result<Self, StorageError> {
        let rule = RULES.iter().find(|(_, name)| *name == text);
        rule.map(|(rule, _)| *rule)
            .ok_or_else(|| StorageError::corrupt("unknown archive rule"))
    }
}

impl ArchivePreferences {
    /// Returns whether to archive a JID's messages, or `None` if it is on neither list. The full JID takes precedence
    /// over the bare JID (XEP-0441 §2.3).
    #[must_use]
    pub fn explicit_preference(&self, full: &str, bare: &str) -> Option<bool> {
        let lookup = |jid: &str| match (self.never.contains(jid), self.always.contains(jid)) {
            (true, _) => Some(false),
            (false, true) => Some(true),
            (false, false) => None,
        };
        lookup(full).or_else(|| lookup(bare))
    }
}

impl ArchiveLimitOverrides {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let limit = |column| Ok::<_, StorageError>(row.maybe_int(column)?.and_then(|limit| u32::try_from(limit).ok()));
        Ok(Self {
            max_days: limit(0)?,
            max_messages: limit(1)?,
        })
    }
}

impl Archives {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Replaces an account's preferences.
    ///
    /// # Errors
    /// Fails if a JID is too long or the database is unavailable.
    #[crate::boxed]
    pub async fn set_preferences(
        &self,
        account: AccountId,
        preferences: &ArchivePreferences,
    ) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO archive_rules (account_id, jid, rule) VALUES (?, ?, ?)";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute("DELETE FROM archive_rules WHERE account_id = ?", args![account])
            .await?;
        tx.execute(ADD, args![account, "", preferences.default.as_str()])
            .await?;
        // `never` wins if a JID is on both lists.
        let always = preferences.always.difference(&preferences.never);
        let always = always.map(|jid| (jid, ArchiveRule::Always));
        let never = preferences.never.iter().map(|jid| (jid, ArchiveRule::Never));
        for (jid, rule) in always.chain(never) {
            let jid = checked_key(StaticText("the size of a JID in bytes"), jid, MAX_JID_BYTES)?;
            tx.execute(ADD, args![account, jid, rule.as_str()]).await?;
        }
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await
    }

    /// Reads an account's retention overrides.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn account_limits(&self, account: AccountId) -> Result<ArchiveLimitOverrides, StorageError> {
        const GET: &str = "SELECT max_days, max_messages FROM archive_account_limits WHERE account_id = ?";
        let row = self.db.row(GET, args![account]).await?;
        row.map_or(Ok(ArchiveLimitOverrides::default()), |row| {
            ArchiveLimitOverrides::read(&row)
        })
    }

    /// Sets an account's retention overrides.
    ///
    /// # Errors
    /// Fails if the account does not exist or the database is unavailable.
    #[crate::boxed]
    pub async fn set_account_limits(
        &self,
        account: AccountId,
        limits: ArchiveLimitOverrides,
    ) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO archive_account_limits (account_id, max_days, max_messages) VALUES (?, ?, ?) \
             ON CONFLICT (account_id) DO UPDATE SET max_days = excluded.max_days, max_messages = excluded.max_messages",
            "INSERT INTO archive_account_limits (account_id, max_days, max_messages) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE max_days = VALUES(max_days), max_messages = VALUES(max_messages)",
        );
        self.set_limits(SET, account.get(), limits).await
    }

    /// Reads the retention overrides that apply to a host's accounts.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn host_limits(&self, host: HostId) -> Result<ArchiveLimitOverrides, StorageError> {
        const GET: &str = "SELECT max_days, max_messages FROM archive_host_limits WHERE host_id = ?";
        let row = self.db.row(GET, args![host.get()]).await?;
        row.map_or(Ok(ArchiveLimitOverrides::default()), |row| {
            ArchiveLimitOverrides::read(&row)
        })
    }

    /// Sets the retention overrides that apply to a host's accounts.
    ///
    /// # Errors
    /// Fails if the host does not exist or the database is unavailable.
    #[crate::boxed]
    pub async fn set_host_limits(&self, host: HostId, limits: ArchiveLimitOverrides) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO archive_host_limits (host_id, max_days, max_messages) VALUES (?, ?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET max_days = excluded.max_days, max_messages = excluded.max_messages",
            "INSERT INTO archive_host_limits (host_id, max_days, max_messages) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE max_days = VALUES(max_days), max_messages = VALUES(max_messages)",
        );
        self.set_limits(SET, host.get(), limits).await
    }

    async fn set_limits(&self, set: Sql, id: i64, limits: ArchiveLimitOverrides) -> Result<(), StorageError> {
        let max_days = limits.max_days.map(i64::from);
        let max_messages = limits.max_messages.map(i64::from);
        self.db
            .execute(set, args![id, max_days, max_messages])
            .await
            .map(|_| ())
    }
}

impl ArchivePreferences {
    /// Applies a `(jid, rule)` row from `archive_rules`. The row with an empty JID holds the default rule.
    pub(crate) fn add_rule(&mut self, row: &Row) -> Result<(), StorageError> {
        let jid = row.text(0)?;
        let rule = ArchiveRule::parse(&row.text(1)?)?;
        match rule {
            rule if jid.is_empty() => self.default = rule,
            ArchiveRule::Never => _ = self.never.insert(jid),
            ArchiveRule::Always | ArchiveRule::Roster => _ = self.always.insert(jid),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_jid_takes_precedence_over_bare_jid() {
        let list = |jids: &[&str]| jids.iter().map(|jid| (*jid).to_owned()).collect();
        let preferences = ArchivePreferences {
            always: list(&["romeo@localhost/orchard", "nurse@localhost"]),
            never: list(&["romeo@localhost", "nurse@localhost"]),
            ..ArchivePreferences::default()
        };
        for (full, bare, expected) in [
            ("romeo@localhost/orchard", "romeo@localhost", Some(true)),
            ("romeo@localhost/street", "romeo@localhost", Some(false)),
            ("nurse@localhost/x", "nurse@localhost", Some(false)),
            ("paris@localhost/x", "paris@localhost", None),
        ] {
            assert_eq!(preferences.explicit_preference(full, bare), expected, "{full}");
        }
    }
}
