//! Initial data for new accounts: rosters, blocklists and vCards.

use std::collections::{BTreeMap, BTreeSet};

use i18n::StaticText;

use crate::db::{InsertRows, MAX_JID_BYTES, Transaction, Value, checked_key, insert_rows};
use crate::roster::first_version;
use crate::{AccountId, ListQuota, RosterItem, StorageError, VcardNames, blocking, roster, roster_row};

/// Initial data, stored in the same transaction that creates the account.
#[derive(Debug, Clone, Copy)]
pub struct NewAccountData<'a> {
    /// Roster items. If a JID appears more than once, the last item wins.
    pub contacts: &'a [RosterItem],
    /// Size limits for `contacts`.
    pub contacts_quota: ListQuota,
    /// JIDs on the blocklist.
    pub blocked: &'a [String],
    /// Size limits for `blocked`.
    pub blocked_quota: ListQuota,
    /// The serialized vCard.
    pub vcard: Option<&'a [u8]>,
    /// Names extracted from the vCard, for user search.
    pub names: Option<&'a VcardNames>,
}

const INSERT_ROSTERS: InsertRows = insert_rows!(
    "INSERT INTO rosters (account_id, version, floor_version) VALUES ",
    "(?, ?, ?)"
);
const INSERT_CONTACTS: InsertRows = insert_rows!(roster_row::insert!(), roster_row::row!());
const INSERT_BLOCKED: InsertRows = insert_rows!("INSERT INTO blocked (account_id, jid) VALUES ", "(?, ?)");

impl Transaction {
    /// Stores the initial data for accounts created in this transaction.
    pub(crate) async fn add_initial_data(
        &mut self,
        accounts: &[(AccountId, &NewAccountData<'_>)],
    ) -> Result<(), StorageError> {
        self.add_rosters(accounts).await?;
        let mut blocked: Vec<[Value<'_>; 2]> = Vec::new();
        for (account, data) in accounts {
            let jids = data.unique_blocked()?;
            blocked.extend(jids.into_iter().map(|jid| [Value::from(*account), Value::from(jid)]));
        }
        self.insert_rows(INSERT_BLOCKED, &blocked).await?;
        for (account, data) in accounts {
            if let Some(vcard) = data.vcard {
                self.add_vcard(*account, vcard, data.names).await?;
            }
        }
        Ok(())
    }

    async fn add_rosters(&mut self, accounts: &[(AccountId, &NewAccountData<'_>)]) -> Result<(), StorageError> {
        let mut rosters: Vec<[Value<'_>; 3]> = Vec::new();
        let mut contacts: Vec<(AccountId, &RosterItem, String, i64)> = Vec::new();
        for (account, data) in accounts {
            let first = first_version(*account);
            let mut version = first;
            for item in data.unique_contacts()? {
                version += 1;
                contacts.push((*account, item, item.groups_text(), version));
            }
            // An empty roster needs no row.
            if version > first {
                rosters.push([Value::from(*account), Value::from(version), Value::from(first)]);
            }
        }
        let contacts: Vec<[Value<'_>; 10]> = contacts
            .iter()
            .map(|(account, item, groups, version)| item.values(*account, groups, *version))
            .collect();
        self.insert_rows(INSERT_ROSTERS, &rosters).await?;
        self.insert_rows(INSERT_CONTACTS, &contacts).await
    }

    pub(crate) async fn add_vcard(
        &mut self,
        account: AccountId,
        vcard: &[u8],
        names: Option<&VcardNames>,
    ) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO vcards (account_id, xml) VALUES (?, ?)";
        self.execute(ADD, &[Value::from(account), Value::from(vcard)]).await?;
        match names {
            Some(names) => self.add_names(account, names).await,
            None => Ok(()),
        }
    }
}

impl<'a> NewAccountData<'a> {
    fn unique_contacts(&self) -> Result<Vec<&'a RosterItem>, StorageError> {
        for item in self.contacts {
            checked_key(
                StaticText("the size of the contact JID in bytes"),
                &item.jid,
                MAX_JID_BYTES,
            )?;
        }
        let unique: BTreeMap<&str, &RosterItem> = self.contacts.iter().map(|item| (item.jid.as_str(), item)).collect();
        let bytes: usize = unique.values().map(|item| item.size()).sum();
        self.contacts_quota
            .check_size([unique.len(), bytes], roster::QUOTA_LABELS)?;
        Ok(unique.into_values().collect())
    }

    fn unique_blocked(&self) -> Result<BTreeSet<&'a str>, StorageError> {
        for jid in self.blocked {
            checked_key(StaticText("the size of the blocked JID in bytes"), jid, MAX_JID_BYTES)?;
        }
        let unique: BTreeSet<&str> = self.blocked.iter().map(String::as_str).collect();
        let bytes: usize = unique.iter().map(|jid| jid.len()).sum();
        self.blocked_quota
            .check_size([unique.len(), bytes], blocking::QUOTA_LABELS)?;
        Ok(unique)
    }
}
