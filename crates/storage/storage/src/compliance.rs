//! Per-host compliance archives: settings, legal holds and user notices.
//!
//! A compliance archive keeps a host's messages for legal purposes, independently of the account and room archives. The
//! messages themselves live in the message log under [`LogOwner::Host`].
//!
//! When the archive is enabled, it can be *backfilled* with earlier messages from those other archives. The columns
//! `copy_after` and `copy_before` delimit the log IDs that remain to be copied.

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{MAX_JID_BYTES, Row, Sql, args, checked_key};
use crate::{AccountId, HostId, Hosts, LogDirection, LogId, LogOwner, RoomService, StorageError, StoredMessage};

/// Number of log rows scanned per call to [`Hosts::next_backfill_batch`].
const BACKFILL_BATCH_SIZE: i64 = 500;

/// A host's compliance archive settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ComplianceSettings {
    /// When the archive was enabled, or `None` while it is disabled.
    pub since: Option<Timestamp>,
    /// Retention period in days, or 0 to keep messages forever.
    pub retention_days: u32,
    /// Notice that informs users about the archive. If empty, the default text is used.
    pub notice: String,
    /// Whether a backfill from other archives is still in progress.
    pub is_backfilling: bool,
}

/// Exempts a JID's messages from compliance archive retention.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LegalHold {
    /// Bare JID of an account or room, or the host's domain to hold all messages.
    pub address: String,
    /// Justification, such as a case number.
    pub reason: String,
    /// The administrator who placed the hold.
    pub created_by: String,
    /// When the hold was placed.
    pub created_at: Timestamp,
}

/// A message to backfill from another archive into the compliance archive.
#[derive(Debug)]
pub struct BackfillMessage {
    /// The row, with the host as its owner.
    pub row: StoredMessage,
    /// The room's subdomain ([`RoomService::subdomain`]) and localpart, or `None` if the message is from an account's
    /// archive.
    pub room: Option<(String, String)>,
}

impl ComplianceSettings {
    /// Decodes the five columns starting at `first`. They are NULL if the host has never had a compliance archive.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        Ok(Self {
            since: row.maybe_time(first)?,
            retention_days: u32::try_from(row.maybe_int(first + 1)?.unwrap_or(0)).unwrap_or(0),
            notice: row.maybe_text(first + 2)?.unwrap_or_default(),
            is_backfilling: row.maybe_int(first + 3)? < row.maybe_int(first + 4)?,
        })
    }
}

impl Hosts {
    /// Enables a host's compliance archive or updates its settings, and notifies all nodes.
    ///
    /// If `backfill` is set, the messages from the period when the archive was disabled are scheduled to be copied from
    /// the account and room archives.
    #[crate::boxed]
    pub async fn enable_compliance_archive(
        &self,
        host: HostId,
        retention_days: u32,
        notice: &str,
        backfill: bool,
    ) -> Result<(), StorageError> {
        macro_rules! add {
            ($else:literal) => {
                concat!(
                    "INSERT INTO compliance_archives (host_id, keep_days, notice, copy_after, copy_before) \
                     VALUES (?, 0, '', ?, ?) ",
                    $else
                )
            };
        }
        const ADD: Sql = Sql::with_mysql(
            add!("ON CONFLICT (host_id) DO NOTHING"),
            add!("ON DUPLICATE KEY UPDATE host_id = host_id"),
        );
        // MySQL assigns from left to right, so `since` comes last.
        const SET: &str = "UPDATE compliance_archives SET keep_days = ?, notice = ?, \
                           copy_before = CASE WHEN since IS NULL THEN ? ELSE copy_before END, \
                           since = COALESCE(since, ?) WHERE host_id = ?";
        self.db.execute(ADD, args![host.get(), LogId::MIN, LogId::MIN]).await?;
        let copy_before = if backfill { self.log.next_id() } else { LogId::MIN };
        let values = args![
            i64::from(retention_days),
            notice,
            copy_before,
            self.clock.now(),
            host.get()
        ];
        self.db.execute_config_change(SET.into(), values).await.map(drop)
    }

    /// Disables a host's compliance archive and notifies all nodes. Existing messages and legal holds are kept.
    #[crate::boxed]
    pub async fn disable_compliance_archive(&self, host: HostId) -> Result<(), StorageError> {
        const STOP: &str = "UPDATE compliance_archives SET since = NULL, \
                            copy_after = CASE WHEN copy_after < copy_before THEN copy_after ELSE ? END \
                            WHERE host_id = ? AND since IS NOT NULL";
        let values = args![self.log.next_id(), host.get()];
        self.db.execute_config_change(STOP.into(), values).await.map(drop)
    }

    /// Reads the next batch to backfill. The backfill covers the messages that the host's users sent, those that they
    /// received from other domains, and those in the host's rooms.
    ///
    /// Returns the batch and the position to pass to [`Hosts::advance_backfill`], or `None` if the backfill is
    /// complete.
    #[crate::boxed]
    pub async fn next_backfill_batch(
        &self,
        host: HostId,
        domain: &str,
    ) -> Result<Option<(Vec<BackfillMessage>, LogId)>, StorageError> {
        const RANGE: &str = "SELECT copy_after, copy_before FROM compliance_archives \
                             WHERE host_id = ? AND copy_after < copy_before";
        // `owner_kind` is 0 for an account's archive and 1 for a room's.
        const NEXT: &str = "SELECT m.id, m.peer, m.peer_resource, m.direction, m.stanza, a.localpart, r.name \
            FROM message_log m LEFT JOIN accounts a ON m.owner_kind = 0 AND a.id = m.owner_id AND a.host_id = ? \
            LEFT JOIN rooms r ON m.owner_kind = 1 AND r.id = m.owner_id AND r.host_id = ? \
            WHERE m.id > ? AND m.id < ? ORDER BY m.id LIMIT ?";
        let Some(range) = self.db.row(RANGE, args![host.get()]).await? else {
            return Ok(None);
        };
        let values = args![
            host.get(),
            host.get(),
            range.int(0)?,
            range.int(1)?,
            BACKFILL_BATCH_SIZE
        ];
        let rows = self.db.rows(NEXT, values).await?;
        let mut messages = Vec::new();
        for row in &rows {
            let peer = row.text(1)?;
            let resource = row.text(2)?;
            let user = row.maybe_text(5)?;
            let room = row.maybe_text(6)?;
            let is_sent = row.int(3)? == LogDirection::Sent.column();
            let sender = match (user.map(|user| format!("{user}@{domain}")), &room) {
                (Some(user), _) if is_sent || user == peer => user,
                // This message is copied from the sender's archive instead.
                (Some(_), _) if peer.rsplit('@').next() == Some(domain) => continue,
                (None, None) => continue,
                _ => format!("{peer}/{resource}"),
            };
            let room = room.as_deref().map(RoomService::split_key);
            messages.push(BackfillMessage {
                row: StoredMessage::archived(LogOwner::Host(host), row.log_id(0)?, &sender, row.bytes(4)?),
                room: room.map(|(subdomain, name)| (subdomain.to_owned(), name.to_owned())),
            });
        }
        let position = rows.last().map_or(range.log_id(1), |row| row.log_id(0))?;
        Ok(Some((messages, position)))
    }

    /// Advances the backfill to a position returned by [`Hosts::next_backfill_batch`].
    #[crate::boxed]
    pub async fn advance_backfill(&self, host: HostId, position: LogId) -> Result<(), StorageError> {
        const ADVANCE: &str = "UPDATE compliance_archives SET copy_after = ? WHERE host_id = ? AND copy_after < ?";
        let values = args![position, host.get(), position];
        self.db.execute(ADVANCE, values).await.map(drop)
    }

    /// Records that a user has been notified of the compliance archive enabled at `since`. Returns `false` if they had
    /// already been notified.
    #[crate::boxed]
    pub async fn record_compliance_notice(&self, account: AccountId, since: Timestamp) -> Result<bool, StorageError> {
        const LAST: &str = "SELECT since FROM compliance_notices WHERE account_id = ?";
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO compliance_notices (account_id, since) VALUES (?, ?) \
             ON CONFLICT (account_id) DO UPDATE SET since = excluded.since",
            "INSERT INTO compliance_notices (account_id, since) VALUES (?, ?) \
             ON DUPLICATE KEY UPDATE since = VALUES(since)",
        );
        let last = self.db.row(LAST, args![account]).await?;
        if last.map(|row| row.time(0)).transpose()? == Some(since) {
            return Ok(false);
        }
        self.db.execute(SET, args![account, since]).await.map(|_| true)
    }

    /// Reads a host's legal holds, sorted by JID.
    #[crate::boxed]
    pub async fn legal_holds(&self, host: HostId) -> Result<Vec<LegalHold>, StorageError> {
        const LIST: &str =
            "SELECT address, reason, created_by, created_at FROM legal_holds WHERE host_id = ? ORDER BY address";
        let read = |row: &Row| {
            Ok(LegalHold {
                address: row.text(0)?,
                reason: row.text(1)?,
                created_by: row.text(2)?,
                created_at: row.time(3)?,
            })
        };
        self.db.rows(LIST, args![host.get()]).await?.iter().map(read).collect()
    }

    /// Places a legal hold, or changes its reason.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the JID is too long.
    #[crate::boxed]
    pub async fn place_legal_hold(&self, host: HostId, hold: &LegalHold) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO legal_holds (host_id, address, reason, created_by, created_at) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (host_id, address) DO UPDATE SET reason = excluded.reason",
            "INSERT INTO legal_holds (host_id, address, reason, created_by, created_at) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE reason = VALUES(reason)",
        );
        let address = checked_key(StaticText("the size of the JID in bytes"), &hold.address, MAX_JID_BYTES)?;
        let reason = hold.reason.as_str();
        let created_by = hold.created_by.as_str();
        let values = args![host.get(), address, reason, created_by, hold.created_at];
        self.db.execute(SET, values).await.map(drop)
    }

    /// Releases a legal hold. Returns `false` if there is none.
    #[crate::boxed]
    pub async fn release_legal_hold(&self, host: HostId, address: &str) -> Result<bool, StorageError> {
        const DELETE: &str = "DELETE FROM legal_holds WHERE host_id = ? AND address = ?";
        Ok(self.db.execute(DELETE, args![host.get(), address]).await? > 0)
    }

    /// Deletes messages from a host's compliance archive.
    #[crate::boxed]
    pub async fn delete_compliance_messages(&self, host: HostId, messages: &[LogId]) -> Result<(), StorageError> {
        // `owner_kind` 2 is a host. The `+ 0` keeps the query planner from choosing an index on that column.
        const DELETE: &str = concat!(
            "DELETE FROM message_log WHERE id IN (",
            crate::db::repeat_rows!("?"),
            ") AND owner_kind + 0 = 2"
        );
        if let Some(primary) = self.db.primary() {
            primary.commit_marks.clear_last_message(LogOwner::Host(host));
        }
        let ids: Vec<_> = messages.iter().map(|id| [(*id).into()]).collect();
        let mut tx = self.db.begin().await?;
        tx.execute_for_rows(DELETE.into(), &ids).await?;
        tx.commit().await
    }
}
