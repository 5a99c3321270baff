//! Mapping between roster items and database rows.

use crate::db::{Row, Value};
use crate::roster::{RosterItem, Subscription};
use crate::{AccountId, StorageError};

/// Separator between group names. XML does not allow this character, so no group name contains it.
const GROUP_SEPARATOR: char = '\u{1f}';
/// Quota overhead for each of a contact's groups after the first, since a short name takes far more memory than its
/// length suggests. Must match the constant in the roster size query.
const EXTRA_GROUP_BYTES: usize = 64;

/// The columns for [`RosterItem::read`], in order.
macro_rules! columns {
    () => {
        "i.jid, i.name, i.subscription, i.ask, i.pending_in, i.approved, i.groups_text, i.listed"
    };
}

/// Prefix of the `INSERT` statement for roster items.
macro_rules! insert {
    () => {
        "INSERT INTO roster_items (account_id, jid, name, subscription, ask, pending_in, approved, groups_text, \
         listed, version, removed) VALUES "
    };
}

/// Placeholders for one inserted item, bound with [`RosterItem::values`].
macro_rules! row {
    () => {
        "(?, ?, ?, ?, ?, ?, ?, ?, ?, ?, 0)"
    };
}
pub(crate) use {columns, insert, row};

impl RosterItem {
    /// Reads the item whose columns start at `first`.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        let groups = row.text(first + 6)?;
        Ok(Self {
            jid: row.text(first)?,
            name: row.text(first + 1)?,
            subscription: Subscription::from_number(row.int(first + 2)?)?,
            ask: row.flag(first + 3)?,
            pending_in: row.maybe_bytes(first + 4)?,
            approved: row.flag(first + 5)?,
            groups: groups
                .split(GROUP_SEPARATOR)
                .filter(|group| !group.is_empty())
                .map(str::to_owned)
                .collect(),
            listed: row.flag(first + 7)?,
        })
    }

    /// Returns the bind parameters for inserting the item. `groups` must be its [`groups_text`](Self::groups_text).
    pub(crate) fn values<'a>(&'a self, account: AccountId, groups: &'a str, version: i64) -> [Value<'a>; 10] {
        [
            account.into(),
            self.jid.as_str().into(),
            self.name.as_str().into(),
            self.subscription.number().into(),
            self.ask.into(),
            self.pending_in.as_deref().into(),
            self.approved.into(),
            groups.into(),
            self.listed.into(),
            version.into(),
        ]
    }

    /// Returns the number of bytes that the item counts against the roster quota. Unlisted items are pending
    /// subscription requests from non-contacts. They have a separate limit and count as zero here.
    pub(crate) fn size(&self) -> usize {
        if self.listed {
            let extra_groups = self.groups.len().saturating_sub(1);
            self.jid.len() + self.name.len() + self.groups_text().len() + extra_groups * EXTRA_GROUP_BYTES
        } else {
            0
        }
    }

    /// Joins the group names into a single column value.
    pub(crate) fn groups_text(&self) -> String {
        self.groups.join("\u{1f}")
    }
}

impl Subscription {
    pub(crate) fn number(self) -> i64 {
        match self {
            Self::None => 0,
            Self::To => 1,
            Self::From => 2,
            Self::Both => 3,
        }
    }

    fn from_number(number: i64) -> Result<Self, StorageError> {
        match number {
            0 => Ok(Self::None),
            1 => Ok(Self::To),
            2 => Ok(Self::From),
            3 => Ok(Self::Both),
            _ => Err(StorageError::corrupt("invalid subscription state in a roster item")),
        }
    }
}
