//! Stores the accounts from an XEP-0227 document.
//!
//! Accounts are created in batches. Each batch is one transaction that also stores the accounts' rosters, blocklists
//! and vCards.
//!
//! Private XML, PEP nodes, offline messages and archives ("other data") cannot be part of that transaction. An account
//! that has any is created in a batch of its own, and that data is stored right afterward. If the server stops in
//! between, the next import completes the account (see the `incomplete` module).

use std::{mem, thread, time::Duration};

use futures_util::future::try_join_all;
use i18n::{Text, Translatable, text};
use ops::{OpsError, accounts::CreationResult, lookup::parse_account_jid};
use protocol::{Jid, stream::tree, xep::search::fields_from_vcard};
use storage::{AccountId, NewAccount, NewAccountData, StorageError, StoredMessage, VcardNames};

use super::{incomplete, quotas::ImportQuotas};
use crate::{
    accounts::{ACCOUNTS_PER_TRANSACTION, Candidate, ImportResult, Importer, OmittedData, RejectedAccount},
    xep0227::{AccountData, DOCUMENT_MAX_BYTES, Omissions, too_large},
};

/// Maximum number of roster and blocklist rows per transaction, which bounds how long other writers are blocked.
const ROWS_PER_TRANSACTION: usize = 5000;
/// How long before the account's creation the IDs of imported offline messages are dated.
///
/// Message IDs are derived from timestamps. Any live message from that long ago has already been stored, so an imported
/// ID cannot collide with one that has yet to be written.
const OFFLINE_ID_BACKDATE: Duration = Duration::from_secs(60);

/// A validated account and its data, ready to be created.
struct PreparedAccount {
    candidate: Candidate,
    has_password: bool,
    is_sha_1_only: bool,
    /// Names extracted from the vCard.
    names: Option<VcardNames>,
    data: AccountData,
}

/// An account's JID as written in the document, and its validation result.
type Entry = (String, Result<PreparedAccount, OpsError>);

impl PreparedAccount {
    /// Returns whether the account has data that cannot be stored in the transaction that creates it.
    fn has_other_data(&self) -> bool {
        let AccountData {
            private,
            nodes,
            offline_messages,
            archive,
            ..
        } = &self.data;
        !(private.is_empty() && nodes.is_empty() && offline_messages.is_empty() && archive.is_empty())
    }

    /// Returns how many rows the account counts as toward [`ROWS_PER_TRANSACTION`].
    ///
    /// An account with other data uses the whole budget, so that it gets a batch of its own. Every other account has a
    /// minimum cost, which limits a batch to `ACCOUNTS_PER_TRANSACTION` accounts.
    fn row_cost(&self) -> usize {
        if self.has_other_data() {
            return ROWS_PER_TRANSACTION;
        }
        let rows = self.data.contacts.len() + self.data.blocked.len();
        rows.max(ROWS_PER_TRANSACTION / ACCOUNTS_PER_TRANSACTION)
    }

    fn initial_data(&self, quotas: ImportQuotas) -> NewAccountData<'_> {
        NewAccountData {
            contacts: &self.data.contacts,
            contacts_quota: quotas.contacts,
            blocked: &self.data.blocked,
            blocked_quota: quotas.blocked,
            vcard: self.data.vcard.as_deref(),
            names: self.names.as_ref(),
        }
    }
}

impl Importer<'_> {
    /// Creates the accounts in a document. Existing accounts are left unchanged, unless an authentication backend
    /// created them and they have never been used.
    pub(in crate::accounts) async fn import_document(&self, xml: &str) -> Result<ImportResult, OpsError> {
        if xml.len() > DOCUMENT_MAX_BYTES {
            return Err(too_large().into());
        }
        let accounts = crate::xep0227::read(xml).map_err(OpsError::InvalidRecord)?;
        let quotas = self.import_quotas().await?;

        // Key derivation is CPU-bound, so prepare as many accounts at a time as there are CPUs.
        let concurrency = thread::available_parallelism().map_or(1, usize::from);
        let mut accounts = accounts.into_iter();
        let mut summary = ImportResult::default();
        let mut batch = Vec::new();
        let mut batch_rows = 0;
        loop {
            let pending = accounts.by_ref().take(concurrency);
            let pending: Vec<_> = pending.map(|(jid, data)| self.check_entry(jid, data, quotas)).collect();
            if pending.is_empty() {
                break;
            }
            for entry in try_join_all(pending).await? {
                let rows = entry.1.as_ref().map_or(0, PreparedAccount::row_cost);
                if batch_rows + rows > ROWS_PER_TRANSACTION {
                    self.create_entries(mem::take(&mut batch), quotas, &mut summary).await?;
                    batch_rows = 0;
                }
                batch.push(entry);
                batch_rows += rows;
            }
        }
        self.create_entries(batch, quotas, &mut summary).await?;
        Ok(summary)
    }

    /// Validates one account from a document.
    ///
    /// # Errors
    /// Fails only if the database is unavailable, in which case there is no point in checking the remaining accounts.
    async fn check_entry(
        &self,
        jid: String,
        data: Result<AccountData, Text>,
        quotas: ImportQuotas,
    ) -> Result<Entry, OpsError> {
        let prepared = match data {
            Ok(data) => self.prepare(&jid, data, quotas).await,
            Err(reason) => Err(OpsError::InvalidRecord(reason)),
        };
        match prepared {
            Err(error) if error.is_unavailable() => Err(error),
            prepared => Ok((jid, prepared)),
        }
    }

    /// Validates an account and derives SCRAM keys from its password.
    async fn prepare(
        &self,
        raw_jid: &str,
        mut data: AccountData,
        quotas: ImportQuotas,
    ) -> Result<PreparedAccount, OpsError> {
        let (jid, localpart) = parse_account_jid(raw_jid)?;
        let host = self.cx.host(jid.domain()).await?;
        let is_in_backend = self.is_in_backend(&jid, &data).await?;

        if data.has_name_as_password && !is_in_backend {
            data.omissions.add(text!(
                "the password, because it is the same as the username: set a new one, or send the user a password \
                 reset link"
            ));
        }
        // COMPAT(Openfire, 5.1): since its switch to PBKDF2, Openfire exports old passwords as random characters.
        let is_unusable = |password: &mut String| protocol::sasl::saslprep(password).is_err();
        if data.password.take_if(is_unusable).is_some() {
            data.omissions.add(text!(
                "the password, because it is too long or contains invalid characters"
            ));
        }
        if data.contacts.len() > quotas.roster_max_items {
            data.omissions.add(text!(
                "space for new contacts, because the account already has more than roster.max_items allows"
            ));
        }

        let credentials = match &data.password {
            Some(password) => self.cx.authenticator.derive_credentials(password).await?,
            None => data.credentials.clone(),
        };
        let card = data.vcard.as_ref().and_then(|card| tree::parse(card, "").ok());
        Ok(PreparedAccount {
            candidate: Candidate {
                jid,
                localpart,
                host,
                credentials,
                lock: data.lock.take(),
            },
            has_password: is_in_backend || data.has_password(),
            is_sha_1_only: data.has_only_sha_1_keys(),
            names: card.map(|card| fields_from_vcard(&card)),
            data,
        })
    }

    /// Returns `true` if the document has no password for this user because an authentication backend holds it.
    ///
    /// # Errors
    /// Fails if the host's backends do not know the user or do not respond.
    async fn is_in_backend(&self, jid: &Jid, data: &AccountData) -> Result<bool, OpsError> {
        let host = jid.domain();
        if data.has_password() || !self.cx.backends.can_look_up(host) {
            return Ok(false);
        }
        match self.cx.authenticator.exists_in_backend(jid).await {
            Some(true) => Ok(true),
            Some(false) => Err(OpsError::InvalidRecord(text!(
                "no password or keys were given, and no authentication backend on {host} has this user"
            ))),
            None => Err(OpsError::InvalidRecord(text!(
                "an authentication backend did not respond"
            ))),
        }
    }

    /// Creates a batch of accounts and adds the results to `summary` in document order.
    async fn create_entries(
        &self,
        entries: Vec<Entry>,
        quotas: ImportQuotas,
        summary: &mut ImportResult,
    ) -> Result<(), OpsError> {
        let mut created = self.create_prepared(&entries, quotas).await?.into_iter();
        for (jid, prepared) in entries {
            let result = match prepared {
                Ok(account) => {
                    let created = created.next().expect("each prepared account has a result");
                    self.finish(&jid, account, created, quotas, summary).await
                }
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => {}
                Err(error) if error.is_unavailable() => return Err(error),
                Err(error) => summary.rejected.push(RejectedAccount {
                    jid,
                    reason: error.text(),
                }),
            }
        }
        Ok(())
    }

    async fn create_prepared(&self, entries: &[Entry], quotas: ImportQuotas) -> Result<Vec<CreationResult>, OpsError> {
        let accounts: Vec<&PreparedAccount> = entries
            .iter()
            .filter_map(|(_, account)| account.as_ref().ok())
            .collect();
        let data: Vec<NewAccountData<'_>> = accounts.iter().map(|account| account.initial_data(quotas)).collect();
        let incomplete_lock = incomplete::lock();
        let new: Vec<(&Jid, NewAccount<'_>)> = accounts
            .iter()
            .zip(&data)
            .map(|(account, data)| {
                let lock = account.candidate.lock.as_ref();
                let is_incomplete = self.is_created_incomplete(account);
                let new = NewAccount {
                    lock: if is_incomplete { Some(&incomplete_lock) } else { lock },
                    data: Some(data),
                    ..account.candidate.to_new_account()
                };
                (&account.candidate.jid, new)
            })
            .collect();
        self.creator.create_many(&new).await
    }

    fn is_created_incomplete(&self, account: &PreparedAccount) -> bool {
        self.expects_archives || account.has_other_data()
    }

    /// Stores the remaining data for a new or incomplete account and records the result in `summary`.
    async fn finish(
        &self,
        jid: &str,
        account: PreparedAccount,
        created: CreationResult,
        quotas: ImportQuotas,
        summary: &mut ImportResult,
    ) -> Result<(), OpsError> {
        let (id, is_incomplete) = match created? {
            Some(id) => (Some(id), self.is_created_incomplete(&account)),
            None => (
                self.find_incomplete(&account.candidate, &account.initial_data(quotas))
                    .await?,
                true,
            ),
        };
        let Some(id) = id else {
            summary.add_existing(jid);
            return Ok(());
        };
        if self.expects_archives {
            summary.created += 1;
            return Ok(());
        }

        let omissions = self.complete(id, &account.candidate, account.data, is_incomplete);
        let omissions = omissions.await?.into_texts().into_iter();
        summary.omitted.extend(omissions.map(|what| OmittedData {
            jid: jid.to_owned(),
            what,
        }));
        summary.created += 1;
        summary.sha_1_only += u64::from(account.is_sha_1_only);
        if !account.has_password {
            summary.without_password.push(jid.to_owned());
        }
        Ok(())
    }

    /// Stores an account's remaining data and removes the incomplete-import lock, if set. Returns notes on any omitted
    /// data.
    async fn complete(
        &self,
        id: AccountId,
        candidate: &Candidate,
        data: AccountData,
        is_incomplete: bool,
    ) -> Result<Omissions, OpsError> {
        // If this fails, the next import completes the account.
        let omissions = self.store_other_data(id, &candidate.jid, data).await?;
        if is_incomplete {
            let accounts = self.cx.storage.accounts();
            accounts.set_lock(id, candidate.lock.as_ref()).await?;
        }
        self.cx.sessions.evict_account(&candidate.jid);
        Ok(omissions)
    }

    /// Stores the data that was not part of account creation. An interrupted import may already have stored some of it.
    async fn store_other_data(&self, id: AccountId, jid: &Jid, data: AccountData) -> Result<Omissions, OpsError> {
        let mut omissions = data.omissions;
        let private = self.cx.storage.private_xml();
        for (name, namespace, xml) in &data.private {
            let stored = private.set(id, name, namespace, xml, DOCUMENT_MAX_BYTES).await;
            omit_if_rejected(stored, &mut omissions)?;
        }
        for node in &data.nodes {
            let stored = crate::xep0227::store_node(&self.cx.storage, id, jid, node).await;
            omit_if_rejected(stored, &mut omissions)?;
        }
        self.store_messages(id, data.offline_messages).await?;
        crate::xep0227::store_archive(&self.cx.storage, id, data.archive).await?;
        Ok(omissions)
    }

    async fn store_messages(&self, id: AccountId, messages: Vec<(String, Vec<u8>)>) -> Result<(), StorageError> {
        if messages.is_empty() {
            return Ok(());
        }
        let Some(account) = self.cx.storage.accounts().get(id).await? else {
            // The account was deleted concurrently.
            return Ok(());
        };
        // IDs are deterministic, so retrying an interrupted import creates no duplicates.
        let first = account.created_at - OFFLINE_ID_BACKDATE;
        let times = (0..).map(|offset| first + Duration::from_micros(offset));
        let rows = times.zip(messages).map(|(at, (peer, stanza))| {
            let message_id = self.cx.storage.clock().backdated_id(crate::xep0227::id_at(at, id));
            StoredMessage::received(id, message_id, &peer, stanza)
        });
        self.cx.storage.log().add_backdated(rows.collect()).await.map(drop)
    }
}

/// Records a storage error as an omission so that the import can continue, unless the database is unavailable, in which
/// case the error is returned.
fn omit_if_rejected(stored: Result<(), StorageError>, omissions: &mut Omissions) -> Result<(), OpsError> {
    match stored.map_err(OpsError::from) {
        Err(error) if !error.is_unavailable() => {
            omissions.add(error.text());
            Ok(())
        }
        stored => stored,
    }
}
