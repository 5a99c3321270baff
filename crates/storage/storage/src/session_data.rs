//! The data that a new session needs, from many tables: one query for each login, and one more if the account is not in
//! memory. A round trip costs far more than a row that is found by its key.

use std::time::Duration;

use tokio::time::timeout;

use crate::db::{Row, Sql, args};
use crate::log::end_columns;
use crate::roster::first_version;
use crate::{
    AccountId, Accounts, ArchiveEnds, ArchivePreferences, HostId, Lock, PushService, RosterItem, StorageError,
    StrangerPolicy, roster_row,
};

/// Time that a login waits for the commit of queued messages.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// Result of [`Accounts::start_session`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionStart {
    /// The account was deleted or locked, or has another password.
    Refused,
    /// The login is valid, as far as that is known without the database.
    WithoutDatabase {
        /// See [`SessionData::revocations_version`].
        revocations_version: i64,
    },
    /// The login is valid.
    Valid(SessionData),
}

/// State of an account when one of its clients binds a resource. Most of it tells that further queries are not needed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionData {
    /// The current [`Login::revocations_version`](crate::Login::revocations_version).
    pub revocations_version: i64,
    /// Version of the roster.
    pub roster_version: i64,
    /// Whether the log may have messages for the account that no client has acknowledged.
    pub may_have_messages: bool,
    /// Number of the last message of the day that it has got: see [`Accounts::greet`].
    pub greeting: i64,
    /// Whether it may still get the welcome message: see [`Accounts::welcome`].
    pub is_new: bool,
    /// Whether its groups have rooms, or have had some: see [`Rooms::group_bookmarks`](crate::Rooms::group_bookmarks).
    pub has_group_rooms: bool,
    /// Whether it has bookmarks in private XML (XEP-0049), but no node for them (XEP-0402).
    pub has_only_old_bookmarks: bool,
    /// Whether it has the node for its vCard (XEP-0292).
    pub has_vcard_node: bool,
    /// Its vCard (XEP-0054) in XML, if it lacks that node or the one for its picture.
    pub unconverted_vcard: Option<Vec<u8>>,
    /// Configuration of the node for its picture (XEP-0084), if it has that node.
    pub avatar_config: Option<String>,
    /// Payload of the last item of that node.
    pub avatar_metadata: Option<Vec<u8>>,
    /// Result of [`Log::archive_ends`](crate::Log::archive_ends), if it was requested.
    pub archive: Option<Option<ArchiveEnds>>,
}

/// The data of an account that routing needs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredProfile {
    /// The roster, in no order.
    pub contacts: Vec<RosterItem>,
    /// Its version.
    pub roster_version: i64,
    /// The block list.
    pub blocked: Vec<String>,
    /// Addresses that the user has written to, the last one last.
    pub correspondents: Vec<String>,
    /// Bare JIDs of the rooms that it has registered with, sorted, each with the user's nickname there.
    pub rooms: Vec<(String, String)>,
    /// The user's choice of messages to archive.
    pub archive: Option<ArchivePreferences>,
    /// The user's policy for the messages of strangers.
    pub strangers: Option<StrangerPolicy>,
    /// Push registrations, the oldest first.
    pub push: Vec<PushService>,
}

/// Selects [`SessionData`], and perhaps more columns.
macro_rules! select {
    ($($more:expr)?) => {
        concat!(
            "SELECT a.credentials_version, a.locked, a.locked_until, \
            (SELECT r.version FROM rosters r WHERE r.account_id = a.id), \
            (SELECT m.id FROM message_log m WHERE m.owner_kind = 0 AND m.owner_id = a.id AND m.delivered = 0 LIMIT 1), \
            a.greeting, a.welcomed, a.last_logout, \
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
}

impl Accounts {
    /// Checks that an earlier login is still valid, like [`Accounts::valid_login`], and reads what its session needs.
    /// `jid` is the account's bare JID. `with_archive` also reads [`SessionData::archive`].
    #[crate::boxed]
    pub async fn start_session(
        &self,
        host: HostId,
        jid: &str,
        account: AccountId,
        credentials_version: i64,
        with_archive: bool,
    ) -> Result<SessionStart, StorageError> {
        const WITH_ARCHIVE: Sql = Sql::differing(
            select!(end_columns!("")),
            select!(end_columns!(" FORCE INDEX (message_log_archive)")),
        );
        let is_flushed = matches!(timeout(FLUSH_TIMEOUT, self.log.flush_messages()).await, Ok(Ok(())));
        let now = self.clock.now();
        let (sql, more) = match with_archive {
            true => (WITH_ARCHIVE, self.log.ends_values(account.into()).to_vec()),
            false => (select!().into(), Vec::new()),
        };
        let values = [&args![now][..], &more, args![jid, jid, jid, account]].concat();
        let row = match self.unless_away(self.db.row(sql, &values)).await {
            Ok(Some(row)) => row,
            Ok(None) => return Ok(SessionStart::Refused),
            Err(error) if error.is_transient() && self.db.is_away() => {
                let localpart = jid.split('@').next().unwrap_or_default();
                let login = self.valid_login(host, localpart, account, credentials_version).await?;
                return Ok(
                    login.map_or(SessionStart::Refused, |login| SessionStart::WithoutDatabase {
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
        if row.int(0)? != credentials_version || row.flag(1)? && lock.is_in_force(now) {
            return Ok(SessionStart::Refused);
        }
        let mut archive = None;
        if with_archive {
            let ends = self.log.read_ends(&row, 15)?;
            archive = Some(self.log.confirm_last_delivered(account.into(), ends).await?);
        }
        let has = |column| row.maybe_int(column).map(|value| value.is_some());
        Ok(SessionStart::Valid(SessionData {
            revocations_version: row.maybe_int(14)?.unwrap_or(0),
            roster_version: row.maybe_int(3)?.unwrap_or(first_version(account)),
            may_have_messages: has(4)? || !is_flushed,
            greeting: row.int(5)?,
            is_new: !row.flag(6)? && !has(7)?,
            has_group_rooms: has(8)?,
            has_only_old_bookmarks: has(9)?,
            has_vcard_node: has(10)?,
            unconverted_vcard: row.maybe_bytes(11)?,
            avatar_config: row.maybe_text(12)?,
            avatar_metadata: row.maybe_bytes(13)?,
            archive,
        }))
    }

    /// Reads the data of an account that routing needs.
    #[crate::boxed]
    pub async fn profile(&self, account: AccountId) -> Result<StoredProfile, StorageError> {
        // All rows have the columns of a contact, one more text, and the name of their kind.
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
        // By the id of a push registration, and the time of a correspondent.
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
            "push" => self.push.push(PushService::read_columns(row, [2, 0, 1, 6, 4, 3, 8])?),
            "version" => self.roster_version = row.int(2)?,
            "blocked" => self.blocked.push(row.text(0)?),
            "correspondent" => self.correspondents.push(row.text(0)?),
            "room" => self.rooms.push((row.text(0)?, row.text(1)?)),
            "archive" => self.archive.get_or_insert_default().add_rule(row)?,
            "strangers" => self.strangers = Some(StrangerPolicy::stored(&row.text(1)?)),
            kind => return Err(StorageError::corrupt(format!("a profile has a row of the kind {kind}"))),
        }
        Ok(())
    }
}
