//! Bulk account creation in a single transaction, which avoids one disk sync per account.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;

use crate::{
    AccountId, Accounts, HostId, LookalikePolicy, NewAccount, NewAccountData, StorageError, account_origins,
    db::{Transaction, args, repeat_rows},
    events::EventData,
    invitations::reserved_names,
    lookalikes::skeleton,
    new_account::{INSERT, lock_names},
};

impl Accounts {
    /// Creates several accounts on one host in a single transaction and returns their IDs.
    ///
    /// An entry is `None` if that account was not created. Pass it to [`add`](Self::add), which either creates it or
    /// reports the reason.
    pub async fn add_many(&self, new: &[NewAccount<'_>]) -> Result<Vec<Option<AccountId>>, StorageError> {
        match Box::pin(self.try_add_many(new)).await {
            // The database rejected one of the accounts, or the transaction conflicted with another.
            Err(error) if error.is_transaction_conflict() || !error.is_transient() => Ok(vec![None; new.len()]),
            result => result,
        }
    }

    async fn try_add_many(&self, new: &[NewAccount<'_>]) -> Result<Vec<Option<AccountId>>, StorageError> {
        let Some(host) = new.first().map(|new| new.host) else {
            return Ok(Vec::new());
        };
        let localparts: Vec<&str> = new.iter().map(|new| new.localpart).collect();
        self.wait_for_quarantine(host, &localparts).await?;
        let now = self.clock.now();
        let name_skeletons: Vec<String> = new.iter().map(|new| skeleton(new.localpart)).collect();

        let mut tx = self.db.begin().await?;
        let is_available = check_names(&mut tx, host, new, &name_skeletons, now).await?;
        let available_accounts = new
            .iter()
            .zip(&name_skeletons)
            .zip(&is_available)
            .filter(|(_, is_available)| **is_available);
        let rows: Vec<_> = available_accounts
            .map(|((new, name_skeleton), _)| new.values(name_skeleton, now))
            .collect();
        if rows.is_empty() {
            return Ok(vec![None; new.len()]);
        }

        tx.insert_rows(INSERT, &rows).await?;
        let ids = find_ids(&mut tx, host, new).await?;
        let id = |(new, is_available): (&NewAccount<'_>, &bool)| {
            if *is_available {
                ids.get(new.localpart).copied()
            } else {
                None
            }
        };
        let ids: Vec<Option<AccountId>> = new.iter().zip(&is_available).map(id).collect();

        let origins = new
            .iter()
            .zip(&ids)
            .filter_map(|(new, id)| Some(new.origin_values((*id)?)));
        let origins: Vec<_> = origins.collect();
        tx.insert_rows(account_origins::INSERT, &origins).await?;
        let data: Vec<(AccountId, &NewAccountData<'_>)> = new
            .iter()
            .zip(&ids)
            .filter_map(|(new, id)| (*id).zip(new.data))
            .collect();
        tx.add_initial_data(&data).await?;

        for id in ids.iter().flatten() {
            self.log
                .events
                .write_account_event(&mut tx, *id, EventData::AccountCreated)
                .await?;
        }
        tx.commit().await?;
        Ok(ids)
    }
}

/// Returns, for each account, whether it can be created in bulk. Its name must not be taken, reserved or, where its
/// policy requires, confusable with another.
///
/// Self-registered and invited accounts always yield `false`, because only [`Accounts::add`] handles them.
async fn check_names(
    tx: &mut Transaction,
    host: HostId,
    new: &[NewAccount<'_>],
    name_skeletons: &[String],
    now: Timestamp,
) -> Result<Vec<bool>, StorageError> {
    const LOOKALIKES: &str = concat!(
        "SELECT skeleton, localpart FROM accounts WHERE host_id = ? AND skeleton IN (",
        repeat_rows!("?"),
        ")"
    );
    if new.iter().any(|new| new.lookalikes == LookalikePolicy::Rejected) {
        lock_names(tx, host).await?;
    }
    let localparts = new.iter().map(NewAccount::checked_localpart);
    let localparts: Vec<&str> = localparts.collect::<Result<_, _>>()?;
    let reserved: HashSet<String> = reserved_names(tx, host, &localparts, now).await?;
    let skeletons: Vec<&str> = name_skeletons.iter().map(String::as_str).collect();
    // Existing names, grouped by skeleton (the form that confusable names share). Accepted names are added below, to
    // catch conflicts within the batch.
    let mut names_by_skeleton: HashMap<String, Vec<String>> = HashMap::new();
    for row in tx.rows_by_names(LOOKALIKES, args![host.get()], &skeletons).await? {
        names_by_skeleton.entry(row.text(0)?).or_default().push(row.text(1)?);
    }

    let mut is_available = Vec::with_capacity(new.len());
    for (new, name_skeleton) in new.iter().zip(name_skeletons) {
        let similar_names = names_by_skeleton.entry(name_skeleton.clone()).or_default();
        let is_taken = |name: &String| new.lookalikes == LookalikePolicy::Rejected || name == new.localpart;
        let can_be_created = new.invitation.is_none()
            && new.registration.is_none()
            && !reserved.contains(new.localpart)
            && !similar_names.iter().any(is_taken);
        if can_be_created {
            similar_names.push(new.localpart.to_owned());
        }
        is_available.push(can_be_created);
    }
    Ok(is_available)
}

/// Returns a map from localpart to account ID.
async fn find_ids(
    tx: &mut Transaction,
    host: HostId,
    accounts: &[NewAccount<'_>],
) -> Result<HashMap<String, AccountId>, StorageError> {
    const IDS: &str = concat!(
        "SELECT localpart, id FROM accounts WHERE host_id = ? AND localpart IN (",
        repeat_rows!("?"),
        ")"
    );
    let localparts: Vec<&str> = accounts.iter().map(|account| account.localpart).collect();
    let rows = tx.rows_by_names(IDS, args![host.get()], &localparts).await?;
    rows.iter().map(|row| Ok((row.text(0)?, row.account(1)?))).collect()
}
