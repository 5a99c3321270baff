//! Account import and export, using [`AccountRecord`]s or an XEP-0227 document.

mod document;
mod keys;
mod record;

use std::collections::HashMap;

use ops::{
    accounts::{AccountCreator, ListAccounts, Lock, lookalike_note},
    lookup::{normalize_domain, parse_account_jid},
    prelude::*,
};
use protocol::Jid;
use storage::{Credentials, HostId, NewAccount, OriginKind};

pub use self::{
    document::{ExportAccount, ImportArchive},
    keys::password_keys,
    record::AccountRecord,
};

pub(crate) fn register_operations(table: &mut impl OperationTable) {
    table.add::<ExportAccounts>();
    table.add_download::<ExportAccount>("application/xml");
    table.add::<ImportAccounts>();
    table.add::<ImportArchive>();
}

/// Maximum number of accounts per transaction. The transaction blocks all other account creation on the host.
const ACCOUNTS_PER_TRANSACTION: usize = 100;

/// Maximum number of pre-existing accounts listed in an import result.
pub const MAX_LISTED_EXISTING_ACCOUNTS: usize = 20;

/// Export a host's accounts with their SCRAM keys.
///
/// Available only from the local command line, because the keys allow anyone to impersonate this server to its users.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ExportAccounts {
    /// Host to export. Default: the first host.
    pub host: Option<String>,
    /// Export only usernames with this prefix.
    #[serde(default)]
    pub prefix: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of exported accounts, sorted by username.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordPage {
    /// Accounts with their SCRAM keys, in the format of `hearth account export`.
    #[schema(value_type = Vec<Object>)]
    pub records: Vec<AccountRecord>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

impl Operation for ExportAccounts {
    const NAME: &str = "account.export";
    const ROUTE: Route = Route::get("/export").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::FullControl];
    type Output = RecordPage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let host = self.host.as_deref().unwrap_or("the first host");
        Some(Entry::new(format!("accounts of {host}, after {:?}", self.page.after)))
    }

    async fn run(self, cx: Call<'_>) -> Result<RecordPage, OpsError> {
        let domain = normalize_domain(&cx.domain_or_first(self.host).await?);
        let list = ListAccounts {
            prefix: self.prefix,
            page: self.page,
            ..ListAccounts::default()
        };
        let size = list.page.size()?;
        let host = cx.host(&domain).await?;
        let accounts = cx.storage.accounts().list(host, &list.filter()?, size).await?;
        let mut records = Vec::with_capacity(accounts.len());
        for account in &accounts {
            // The account may have been deleted since the page was read.
            if let Some(credentials) = cx.storage.accounts().credentials(account.id).await? {
                records.push(AccountRecord::from_account(
                    format!("{}@{domain}", account.localpart),
                    account,
                    &credentials,
                ));
            }
        }
        let next = accounts.last().map(|account| account.localpart.clone());
        Ok(RecordPage { records, next })
    }
}

/// Create accounts with their passwords or SCRAM keys and their data. Existing accounts are left unchanged.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ImportAccounts {
    /// Accounts in the format of `hearth account export`, each with either SCRAM keys or a `password`.
    #[serde(default)]
    #[schema(value_type = Vec<Object>)]
    pub records: Vec<AccountRecord>,
    /// An XEP-0227 document to import instead of `records`.
    pub document: Option<String>,
    /// Create accounts even if their usernames are confusable with others on the same host.
    #[serde(default)]
    pub allow_lookalikes: bool,
    /// Set this if the accounts' message archives will be uploaded in separate requests, as the command line does for
    /// large archives. The accounts in `document` are then created locked, without their private XML, PEP data and
    /// messages. After uploading the archives, repeat the request without this option to complete the accounts.
    #[serde(default)]
    pub archives_follow: bool,
}

/// Result of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportResult {
    /// Number of accounts created.
    pub created: u64,
    /// Number of accounts that already existed and were left unchanged.
    pub existing: u64,
    /// JIDs of the first 20 accounts that already existed.
    #[serde(rename = "existing_named")]
    pub existing_jids: Vec<String>,
    /// JIDs of accounts created without a password. Their users cannot log in until one is set.
    pub without_password: Vec<String>,
    /// Number of accounts created with only SCRAM-SHA-1 keys. Many clients cannot log in to these accounts until the
    /// host is added to the property `sasl.scram_sha_1_hosts`.
    pub sha_1_only: u64,
    /// Accounts that were rejected.
    #[serde(rename = "refused")]
    pub rejected: Vec<RejectedAccount>,
    /// Data omitted from the created accounts.
    #[serde(rename = "left_out")]
    pub omitted: Vec<OmittedData>,
}

/// Data omitted from an imported account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OmittedData {
    /// Bare JID of the account.
    pub jid: String,
    /// Description of the omitted data, with the reason where there is a specific one.
    #[schema(value_type = String)]
    pub what: Text,
}

/// An account that the import rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RefusedAccount)]
pub struct RejectedAccount {
    /// The account's JID, as given in the input.
    pub jid: String,
    /// Reason for the rejection.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for ImportAccounts {
    const NAME: &str = "account.import";
    const ROUTE: Route = Route::post("/import").body("NewRecords");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ImportResult;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let entry = match &self.document {
            Some(xml) => Entry::new(format!("a document of {} bytes", xml.len())).with_name("account.import.portable"),
            None => Entry::new(counted(self.records.len(), "record", "records")),
        };
        Some(entry.after(lookalike_note(self.allow_lookalikes)))
    }

    async fn run(self, cx: Call<'_>) -> Result<ImportResult, OpsError> {
        let importer = Importer {
            cx,
            creator: AccountCreator::new(cx, self.allow_lookalikes),
            expects_archives: self.archives_follow,
        };
        let result = match &self.document {
            Some(xml) => importer.import_document(xml).await?,
            None => importer.import_records(&self.records).await?,
        };
        tracing::info!(actor = %cx.actor, created = result.created, "imported accounts");
        Ok(result)
    }
}

impl ImportResult {
    /// Counts a pre-existing account, and lists its JID unless the list is full.
    fn add_existing(&mut self, jid: &str) {
        self.existing += 1;
        if self.existing_jids.len() < MAX_LISTED_EXISTING_ACCOUNTS {
            self.existing_jids.push(jid.to_owned());
        }
    }
}

/// A validated account that is ready to be created.
struct Candidate {
    jid: Jid,
    localpart: String,
    host: HostId,
    credentials: Credentials,
    lock: Option<storage::Lock>,
}

impl Candidate {
    /// Builds the storage record. A locked account is created together with its lock, so that there is no window in
    /// which its user could log in.
    fn to_new_account(&self) -> NewAccount<'_> {
        NewAccount {
            lock: self.lock.as_ref(),
            source: OriginKind::Import,
            ..NewAccount::new(self.host, &self.localpart, &self.credentials)
        }
    }
}

/// Imports the accounts in one request.
struct Importer<'a> {
    cx: Call<'a>,
    creator: AccountCreator<'a>,
    /// Whether message archives will follow in separate requests. If so, accounts are created without their private
    /// XML, PEP data and messages, and a second import completes them.
    expects_archives: bool,
}

impl Importer<'_> {
    /// Imports `records` in batches.
    ///
    /// Plaintext passwords are converted to SCRAM keys one at a time, which is slow. Callers with many accounts should
    /// send keys instead.
    async fn import_records(&self, records: &[AccountRecord]) -> Result<ImportResult, OpsError> {
        let mut hosts = HashMap::new();
        let mut summary = ImportResult::default();
        for records in records.chunks(ACCOUNTS_PER_TRANSACTION) {
            let mut candidates = Vec::with_capacity(records.len());
            for record in records {
                match self.check_record(record, &mut hosts).await {
                    Err(error) if error.is_unavailable() => return Err(error),
                    candidate => candidates.push(candidate),
                }
            }
            self.create_candidates(records, candidates, &mut summary).await?;
        }
        Ok(summary)
    }

    /// Creates the accounts for one batch of records and adds the results to `summary`.
    async fn create_candidates(
        &self,
        records: &[AccountRecord],
        candidates: Vec<Result<Candidate, OpsError>>,
        summary: &mut ImportResult,
    ) -> Result<(), OpsError> {
        let new_accounts: Vec<(&Jid, NewAccount<'_>)> = candidates
            .iter()
            .flatten()
            .map(|candidate| (&candidate.jid, candidate.to_new_account()))
            .collect();
        let mut results = self.creator.create_many(&new_accounts).await?.into_iter();
        for (record, candidate) in records.iter().zip(candidates) {
            let created = candidate.and_then(|candidate| {
                let id = results.next().expect("each candidate has a result")?;
                Ok(id.map(|_| candidate.jid))
            });
            match created {
                Ok(Some(jid)) => {
                    self.cx.sessions.evict_account(&jid);
                    summary.created += 1;
                    summary.sha_1_only += u64::from(record.sha1.is_some() && record.sha256.is_none());
                }
                Ok(None) => summary.add_existing(&record.jid),
                Err(OpsError::Storage(error)) => return Err(OpsError::Storage(error)),
                Err(error) => summary.rejected.push(RejectedAccount {
                    jid: record.jid.clone(),
                    reason: error.text(),
                }),
            }
        }
        Ok(())
    }

    /// Validates a record and derives its SCRAM keys. `hosts` caches host IDs by domain.
    async fn check_record(
        &self,
        record: &AccountRecord,
        hosts: &mut HashMap<String, HostId>,
    ) -> Result<Candidate, OpsError> {
        let (jid, localpart) = parse_account_jid(&record.jid)?;
        let host = match hosts.get(jid.domain()) {
            Some(host) => *host,
            None => {
                let host = self.cx.host(jid.domain()).await?;
                hosts.insert(jid.domain().to_owned(), host);
                host
            }
        };
        let credentials = match record.password()? {
            Some(password) => self.cx.authenticator.derive_credentials(password.reveal()).await?,
            None => record.credentials()?,
        };
        Ok(Candidate {
            jid,
            localpart,
            host,
            credentials,
            lock: record.lock.as_ref().map(Lock::to_stored),
        })
    }
}
