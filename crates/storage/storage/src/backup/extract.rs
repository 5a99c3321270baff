//! Extracts one account or room from a snapshot into a scratch database, from which it can then be restored.
//!
//! The scratch database goes through the normal migrations, so this also works for a snapshot with an older schema
//! version. The messages of all other accounts and rooms are skipped, which keeps the scratch database small.

use std::collections::HashSet;

use super::columns::{ColumnValue, TableColumns};
use super::partial_restore::ACCOUNT_TABLES;
use super::{Restore, RestoreError, SnapshotInfo};
use crate::{AccountId, LogOwner, Options};

/// The account or room that an [`Extract`] takes from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExtractSubject {
    /// An account.
    Account {
        /// Domain of the account's host.
        host: String,
        /// Localpart of the account's JID.
        localpart: String,
    },
    /// A room.
    Room {
        /// Domain of the room's host.
        host: String,
        /// See [`RoomService::subdomain`](crate::RoomService::subdomain).
        subdomain: String,
        /// Localpart of the room's JID.
        localpart: String,
    },
}

/// Populates a scratch database with the rows needed to restore one account or room.
pub struct Extract {
    restore: Restore,
    selector: RowSelector,
}

/// Selects the subject's rows using IDs collected from earlier tables. This works because a snapshot lists each table
/// after the tables it references.
struct RowSelector {
    subject: ExtractSubject,
    host: Option<i64>,
    account: Option<i64>,
    room: Option<i64>,
    pubsub_nodes: HashSet<i64>,
    files: HashSet<String>,
}

/// A row whose values are accessed by column name.
#[derive(Clone, Copy)]
struct NamedRow<'a>(&'a TableColumns, &'a [ColumnValue]);

impl Extract {
    /// Initializes the scratch database.
    ///
    /// # Errors
    /// [`RestoreError::TooNew`] if the snapshot is from a newer version of Hearth.
    #[crate::boxed]
    pub async fn begin(options: &Options, info: &SnapshotInfo, subject: ExtractSubject) -> Result<Self, RestoreError> {
        Ok(Self {
            restore: Restore::begin(options, info, false).await?,
            selector: RowSelector {
                subject,
                host: None,
                account: None,
                room: None,
                pubsub_nodes: HashSet::new(),
                files: HashSet::new(),
            },
        })
    }

    /// Inserts the rows in `lines` that the subject needs. Tables must be added in snapshot order.
    #[crate::boxed]
    pub async fn add(&mut self, table: &str, lines: &[u8]) -> Result<(), RestoreError> {
        let Self { restore, selector } = self;
        restore
            .add_filtered(table, lines, |table, row| selector.select(NamedRow(table, row)))
            .await
    }

    /// Commits all rows and migrates the schema to the current version.
    #[crate::boxed]
    pub async fn finish(self) -> Result<(), RestoreError> {
        self.restore.finish().await
    }
}

impl RowSelector {
    /// Returns whether `row` is needed, and records any IDs that later tables may reference.
    fn select(&mut self, row: NamedRow<'_>) -> bool {
        let references = |column: &str, id: Option<i64>| id.is_some() && row.number(column) == id;
        let belongs_to_account = references("account_id", self.account);
        match row.0.table.name {
            "hosts" | "accounts" | "rooms" => {
                self.find_subject(row);
                true
            }
            "roster_groups" | "room_affiliations" => true,
            "rosters" | "roster_items" | "blocked" | "vcards" | "private_xml" | "roster_group_members" => {
                belongs_to_account
            }
            "room_hats" | "room_groups" => references("room_id", self.room),
            "pubsub_nodes" => belongs_to_account && row.number("id").is_some_and(|id| self.pubsub_nodes.insert(id)),
            "pubsub_items" | "pubsub_affiliations" | "pubsub_subscriptions" => {
                row.number("node_id").is_some_and(|id| self.pubsub_nodes.contains(&id))
            }
            "files" => belongs_to_account && row.text("id").is_some_and(|id| self.files.insert(id.to_owned())),
            "file_pieces" => row.text("file_id").is_some_and(|id| self.files.contains(id)),
            "message_log" => {
                let account = self.account.map(|id| LogOwner::Account(AccountId::new(id)));
                let owner = account.or(self.room.map(LogOwner::Room)).map(LogOwner::columns);
                owner.is_some() && row.number("owner_kind").zip(row.number("owner_id")) == owner
            }
            other => belongs_to_account && ACCOUNT_TABLES.contains(&other),
        }
    }

    fn find_subject(&mut self, row: NamedRow<'_>) {
        let (ExtractSubject::Account { host, localpart } | ExtractSubject::Room { host, localpart, .. }) =
            &self.subject;
        let is_on_host = self.host.is_some() && row.number("host_id") == self.host;
        match (row.0.table.name, &self.subject) {
            ("hosts", _) if row.text("domain") == Some(host) => self.host = row.number("id"),
            ("accounts", ExtractSubject::Account { .. }) if is_on_host && row.text("localpart") == Some(localpart) => {
                self.account = row.number("id");
            }
            ("rooms", ExtractSubject::Room { subdomain, .. })
                if is_on_host
                    && row.text("name").map(crate::RoomService::split_key) == Some((subdomain, localpart)) =>
            {
                self.room = row.number("id");
            }
            _ => {}
        }
    }
}

impl<'a> NamedRow<'a> {
    fn number(self, column: &str) -> Option<i64> {
        match self.1[self.0.position(column)?] {
            ColumnValue::Number(number) => number,
            _ => None,
        }
    }

    fn text(self, column: &str) -> Option<&'a str> {
        match &self.1[self.0.position(column)?] {
            ColumnValue::Text(text) => text.as_deref(),
            _ => None,
        }
    }
}
