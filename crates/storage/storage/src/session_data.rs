//! Loads everything that a new session needs. `start_session` runs one query per login, and `profile` runs a second one
//! if the router has not cached the account's routing data.
//!
//! The queries combine many tables because a round trip costs far more than a lookup by key.

use std::time::Duration;

use tokio::time::timeout;

use crate::db::{Row, Sql, args};
use crate::log::end_columns;
use crate::roster::first_version;
use crate::{
    AccountId, Accounts, ArchiveEnds, ArchivePreferences, HostId, Lock, PushRegistration, RosterItem, StorageError,
    StrangerPolicy, roster_row,
};

/// How long a login waits for queued messages to be committed.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Result of [`Accounts::start_session`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionStart {
    /// The account has been deleted or locked, or its password has changed.
    Rejected,
    /// The database is unavailable, but the login is valid according to the login cache that each node keeps for
    /// outages.
    ValidFromCache {
        /// See [`SessionData::revocations_version`].
        revocations_version: i64,
    },
    /// The login is valid.
    Valid(SessionData),
}

/// Account state at resource binding. Most fields exist to let the caller skip further queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionData {
    /// The current [`Login::revocations_version`](crate::Login::revocations_version).
    pub revocations_version: i64,
    /// The current roster version.
    pub roster_version: i64,
    /// Whether the account may have unacknowledged messages in the log.
    pub may_have_messages: bool,
    /// Identifies the last message of the day (MOTD) that was sent to the account; see [`Accounts::mark_motd_sent`].
    pub last_motd: i64,
    /// Whether the account is still eligible for the welcome message; see [`Accounts::mark_welcome_sent`].
    pub is_new: bool,
    /// Whether the account has or had rooms through its groups; see
    /// [`Rooms::group_bookmarks`](crate::Rooms::group_bookmarks).
    pub has_group_rooms: bool,
    /// Whether the account has bookmarks in private XML (XEP-0049) but no PEP bookmarks node (XEP-0402).
    pub has_only_legacy_bookmarks: bool,
    /// Whether the account has a PEP vCard node (XEP-0292).
    pub has_vcard_node: bool,
    /// The XEP-0054 vCard as XML, loaded only if the PEP vCard node or avatar node is missing.
    pub unconverted_vcard: Option<Vec<u8>>,
    /// Configuration of the avatar metadata node (XEP-0084), if it exists.
    pub avatar_config: Option<String>,
    /// Payload of the avatar metadata node's latest item.
    pub avatar_metadata: Option<Vec<u8>>,
    /// Result of [`Log::archive_ends`](crate::Log::archive_ends). The outer `Option` is `None` if it was not requested,
    /// and the inner one if the archive is empty.
    pub archive: Option<Option<ArchiveEnds>>,
}

/// The account data needed for routing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredProfile {
    /// Roster items, in no particular order.
    pub contacts: Vec<RosterItem>,
    /// The roster version that `contacts` reflects.
    pub roster_version: i64,
    /// JIDs on the account's blocklist.
    pub blocked: Vec<String>,
    /// JIDs that the user has sent messages to, most recent last.
    pub correspondents: Vec<String>,
    /// Room registrations as `(bare JID, nickname)` pairs, sorted by JID.
    pub rooms: Vec<(String, String)>,
    /// The user's archiving preferences, if set.
    pub archive: Option<ArchivePreferences>,
    /// The user's policy for messages from strangers, if set.
    pub strangers: Option<StrangerPolicy>,
    /// Push registrations, oldest first.
    pub push: Vec<PushRegistration>,
}

/// Selects the [`SessionData`] columns, optionally followed by extra ones.
macro_rules! select {
    (@with $undelivered:literal $(, $more:expr)?) => {
        concat!(
            "SELECT a.credentials_version, a.locked, a.locked_until, \
            (SELECT r.version FROM rosters r WHERE r.account_id = a.id), ",
            $undelivered,
            ", a.greeting, a.welcomed, a.last_logout, \
            COALESCE((SELECT k.room_id FROM group_bookmarks k WHERE k.account_id = a.id LIMIT 1), \
              (SELECT g.room_id FROM roster_group_members m JOIN room_groups g ON g.group_id = m.group_id \
               WHERE m.account_id = a.id LIMIT 1)), \
            CASE WHEN b.id IS NULL THEN (SELECT p.account_id FROM private_xml p WHERE p.account_id = a.id \
              AND p.namespace = 'storage:bookmarks' AND p.name = 'storage') END, \
            v.id, CASE WHEN v.id IS NULL OR n.id IS NULL THEN (SELECT c.xml FROM vcards c WHERE c.account_id = a.id) END, \
            n.config, (SELECT i.payload FROM pubsub_items i WHERE i.node_id = n.id \
              AND (i.expires_at IS NULL OR i.expires_at > ?) ORDER BY i.ordinal DESC LIMIT 1), \
            (SELECT MAX(d.version) FROM device_revocations d WHERE d.account_id = a.id)",
            $(", ", $more,)?
            " FROM accounts a LEFT JOIN pubsub_nodes b ON b.owner = ? AND b.name = 'urn:xmpp:bookmarks:1' \
            LEFT JOIN pubsub_nodes v ON v.owner = ? AND v.name = 'urn:xmpp:vcard4' \
            LEFT JOIN pubsub_nodes n ON n.owner = ? AND n.name = 'urn:xmpp:avatar:metadata' WHERE a.id = ?"
        )
    };
    ($($more:expr)?) => {
        select!(
            @with "(SELECT m.id FROM message_log m WHERE m.owner_kind = 0 AND m.owner_id = a.id \
                   AND m.delivered = 0 LIMIT 1)"
            $(, $more)?
        )
    };
}

impl Accounts {
    /// Revalidates an earlier login, like [`Accounts::revalidate_login`], and loads the data for its session.
    ///
    /// `jid` is the account's bare JID. [`SessionData::archive`] is loaded only if `with_archive` is set.
    #[crate::boxed]
    pub async fn start_session(
        &self,
        host: HostId,
        jid: &str,
        account: AccountId,
        credentials_version: i64,
        with_archive: bool,
    ) -> Result<SessionStart, StorageError> {
        // Reports that the account may have messages.
        const WITHOUT_LOG: &str = select!(@with "a.id");
        const WITH_ARCHIVE: Sql = Sql::with_mysql(
            select!(end_columns!("")),
            select!(end_columns!(" FORCE INDEX (message_log_archive)")),
        );

        let is_flushed = matches!(timeout(FLUSH_TIMEOUT, self.log.flush_messages()).await, Ok(Ok(())));
        let now = self.clock.now();
        let (sql, archive_values) = match with_archive {
            true => (WITH_ARCHIVE, self.log.archive_ends_params(account.into()).to_vec()),
            false => (select!().into(), Vec::new()),
        };
        let values = [&args![now][..], &archive_values, args![jid, jid, jid, account]].concat();
        let mut result = self.cancel_on_outage(self.db.row(sql, &values)).await;
        let is_log_locked = result.is_err() && self.db.log_lock().check().is_err();
        if is_log_locked {
            result = self.db.row(WITHOUT_LOG, args![now, jid, jid, jid, account]).await;
        }
        let row = match result {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(SessionStart::Rejected),
            Err(error) if error.is_transient() && self.db.is_unavailable() => {
                let localpart = jid.split('@').next().unwrap_or_default();
                let login = self
                    .revalidate_login(host, localpart, account, credentials_version)
                    .await?;
                return Ok(
                    login.map_or(SessionStart::Rejected, |login| SessionStart::ValidFromCache {
                        revocations_version: login.revocations_version,
                    }),
                );
            }
            Err(error) => return Err(error),
        };

        let lock = Lock {
            reason: None,
            until: row.maybe_time(2)?,
        };
        if row.int(0)? != credentials_version || row.flag(1)? && lock.is_active(now) {
            return Ok(SessionStart::Rejected);
        }

        let mut archive = None;
        if with_archive && !is_log_locked {
            let ends = self.log.read_ends(&row, 15)?;
            archive = Some(self.log.confirm_last_delivered(account.into(), ends).await?);
        }
        let has = |column| row.maybe_int(column).map(|value| value.is_some());
        Ok(SessionStart::Valid(SessionData {
            revocations_version: row.maybe_int(14)?.unwrap_or(0),
            roster_version: row.maybe_int(3)?.unwrap_or(first_version(account)),
            may_have_messages: has(4)? || !is_flushed,
            last_motd: row.int(5)?,
            is_new: !row.flag(6)? && !has(7)?,
            has_group_rooms: has(8)?,
            has_only_legacy_bookmarks: has(9)?,
            has_vcard_node: has(10)?,
            unconverted_vcard: row.maybe_bytes(11)?,
            avatar_config: row.maybe_text(12)?,
            avatar_metadata: row.maybe_bytes(13)?,
            archive,
        }))
    }

    /// Loads an account's routing data in a single query.
    #[crate::boxed]
    pub async fn profile(&self, account: AccountId) -> Result<StoredProfile, StorageError> {
        // Every row has the shape of a roster item, plus an extra string and a tag that identifies the row's kind.
        const READ: &str = concat!(
            "SELECT ",
            roster_row::columns!(),
            ", '', 'contact' FROM roster_items i WHERE i.account_id = ? AND i.removed = 0 \
             UNION ALL SELECT service, node, id, failing_since, options, NULL, resource, NULL, client, 'push' \
             FROM push_services WHERE account_id = ? \
             UNION ALL SELECT '', '', version, NULL, NULL, NULL, '', NULL, '', 'version' FROM rosters WHERE account_id = ? \
             UNION ALL SELECT jid, '', NULL, NULL, NULL, NULL, '', NULL, '', 'blocked' FROM blocked WHERE account_id = ? \
             UNION ALL SELECT jid, '', written, NULL, NULL, NULL, '', NULL, '', 'correspondent' \
             FROM correspondents WHERE account_id = ? \
             UNION ALL SELECT jid, nick, NULL, NULL, NULL, NULL, '', NULL, '', 'room' \
             FROM room_registrations WHERE account_id = ? \
             UNION ALL SELECT jid, rule, NULL, NULL, NULL, NULL, '', NULL, '', 'archive' \
             FROM archive_rules WHERE account_id = ? \
             UNION ALL SELECT '', policy, NULL, NULL, NULL, NULL, '', NULL, '', 'strangers' \
             FROM account_stranger_policies WHERE account_id = ?"
        );
        let mut rows = self.db.rows(READ, &[account.into(); 8]).await?;
        // Orders push registrations by ID and correspondents by time.
        rows.sort_by_cached_key(|row| row.maybe_int(2).ok());
        let mut profile = StoredProfile {
            roster_version: first_version(account),
            ..StoredProfile::default()
        };
        for row in &rows {
            profile.add(row)?;
        }
        profile.rooms.sort();
        Ok(profile)
    }
}

impl StoredProfile {
    fn add(&mut self, row: &Row) -> Result<(), StorageError> {
        match row.text(9)?.as_str() {
            "contact" => self.contacts.push(RosterItem::read(row, 0)?),
            "push" => self
                .push
                .push(PushRegistration::read_columns(row, [2, 0, 1, 6, 4, 3, 8])?),
            "version" => self.roster_version = row.int(2)?,
            "blocked" => self.blocked.push(row.text(0)?),
            "correspondent" => self.correspondents.push(row.text(0)?),
            "room" => self.rooms.push((row.text(0)?, row.text(1)?)),
            "archive" => self.archive.get_or_insert_default().add_rule(row)?,
            "strangers" => self.strangers = Some(StrangerPolicy::from_stored(&row.text(1)?)),
            kind => return Err(StorageError::corrupt(format!("unknown profile row kind {kind}"))),
        }
        Ok(())
    }
}
