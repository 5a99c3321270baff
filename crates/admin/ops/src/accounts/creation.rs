//! Account creation.
//!
//! A *lookalike* is a name that is visually confusable with an existing one on the same host, such as `alice` written
//! with a Cyrillic letter. The server can reject these to prevent impersonation.

use protocol::Jid;
use storage::{AccountId, CreateAccountOutcome, HostId, LookalikePolicy, NewAccount};

use super::{Account, ShowAccount, initial_vcard};
use crate::{Success, accounts::Password, lookup::parse_account_jid, operation::prelude::*};

/// Create an account.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct AddAccount {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Initial password.
    #[schema(value_type = String, format = Password)]
    pub password: Password,
    /// Full name to store in the vCard.
    #[serde(default)]
    pub full_name: String,
    /// Email address to store in the vCard.
    #[serde(default)]
    pub email: String,
    /// Create the account even if its name is confusable with another on the same host.
    #[serde(default)]
    pub allow_lookalike: bool,
    /// Whether to apply the stricter password policy for administrators.
    #[serde(skip)]
    pub is_administrator: bool,
}

impl Operation for AddAccount {
    const NAME: &str = "account.add";
    const ROUTE: Route = Route::post("/accounts")
        .body("NewAccount")
        .success(Success::Created("/accounts/{jid}"));
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Account;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.jid).after(lookalike_note(self.allow_lookalike)))
    }

    async fn run(self, cx: Call<'_>) -> Result<Account, OpsError> {
        let creator = AccountCreator::new(cx, self.allow_lookalike);
        let (jid, local, host) = creator.check_available(&self.jid).await?;
        cx.check_new_password(&local, &self.password, self.is_administrator)?;
        let card = initial_vcard(&self.full_name, &self.email)?;
        let credentials = cx.authenticator.derive_credentials(self.password.reveal()).await?;
        let new = NewAccount {
            vcard: card.as_ref(),
            ..NewAccount::new(host, &local, &credentials)
        };
        let created = creator.create(&jid, new).await?;
        created.ok_or_else(|| OpsError::AccountExists(jid.clone()))?;
        cx.sessions.evict_account(&jid);
        tracing::info!(actor = %cx.actor, account = %jid, "account created");
        cx.call(ShowAccount { jid: self.jid }).await
    }
}

/// Validate a new account's name and password without creating it.
#[derive(Debug, Default)]
pub struct CheckNewAccount {
    /// Bare JID to validate.
    pub jid: String,
    /// Password to validate.
    pub password: Password,
    /// Whether to accept a name that is confusable with another on the same host.
    pub allow_lookalike: bool,
}

/// Validation errors for a new account, by field.
#[derive(Debug)]
pub struct NewAccountErrors {
    /// `None` if the name is valid and available.
    pub name: Option<OpsError>,
    /// `None` if the password is acceptable.
    pub password: Option<OpsError>,
}

impl Operation for CheckNewAccount {
    const NAME: &str = "account.check";
    const PERMISSION: Permission = AddAccount::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = NewAccountErrors;

    async fn run(self, cx: Call<'_>) -> Result<NewAccountErrors, OpsError> {
        let local = parse_account_jid(&self.jid).map_or_else(|_| self.jid.clone(), |(_, local)| local);
        let password = cx
            .authenticator
            .check_new_password(&local, self.password.reveal(), false);
        Ok(NewAccountErrors {
            name: AccountCreator::new(cx, self.allow_lookalike)
                .check_available(&self.jid)
                .await
                .err(),
            password: password.err().map(OpsError::from),
        })
    }
}

/// Returns an audit log note if lookalike names were explicitly allowed.
pub fn lookalike_note(is_allowed: bool) -> Option<String> {
    is_allowed.then(|| "lookalike names allowed".to_owned())
}

/// Creates accounts in the database.
pub struct AccountCreator<'a> {
    cx: Call<'a>,
    /// Whether new names may look like existing ones.
    allows_lookalikes: bool,
}

/// The new account's ID, or `None` if the name is taken.
pub type CreationResult = Result<Option<AccountId>, OpsError>;

impl<'a> AccountCreator<'a> {
    /// Returns a creator that acts on behalf of `cx.actor`.
    pub fn new(cx: Call<'a>, allows_lookalikes: bool) -> Self {
        Self { cx, allows_lookalikes }
    }

    /// Checks that a JID is valid and available. Returns it along with its localpart and host.
    async fn check_available(&self, address: &str) -> Result<(Jid, String, HostId), OpsError> {
        let (jid, local) = parse_account_jid(address)?;
        let host = self.cx.host(jid.domain()).await?;
        if self.cx.storage.accounts().find(host, &local).await?.is_some() {
            return Err(OpsError::AccountExists(jid));
        }
        // If the authentication backend is unreachable (`None`), proceed anyway: an administrator may need a new local
        // account in order to fix the backend's settings.
        if self.cx.authenticator.exists_in_backend(&jid).await == Some(true) {
            return Err(OpsError::InAuthBackend(jid));
        }
        if self.rejects_lookalikes()
            && let Some(other) = self.cx.storage.accounts().find_lookalike(host, &local).await?
        {
            return Err(lookalike_error(&jid, &other));
        }
        Ok((jid, local, host))
    }

    /// Creates one account. Returns `None` if the name is taken.
    async fn create(&self, jid: &Jid, new: NewAccount<'_>) -> CreationResult {
        match self.cx.storage.accounts().add(&self.with_lookalike_policy(new)).await? {
            CreateAccountOutcome::Created(id) => Ok(Some(id)),
            CreateAccountOutcome::NameTaken => Ok(None),
            CreateAccountOutcome::NameReserved
            | CreateAccountOutcome::NotInvited
            | CreateAccountOutcome::LimitReached(_) => Err(OpsError::NameReserved(jid.clone())),
            CreateAccountOutcome::ConfusableWith(other) => Err(lookalike_error(jid, &other)),
        }
    }

    /// Creates accounts in bulk, using one transaction per host where possible. Results are in input order.
    ///
    /// # Errors
    /// Fails if the database is unavailable. Per-account errors are reported in the returned list.
    pub async fn create_many(&self, accounts: &[(&Jid, NewAccount<'_>)]) -> Result<Vec<CreationResult>, OpsError> {
        let mut created = Vec::with_capacity(accounts.len());
        for accounts in accounts.chunk_by(|(_, one), (_, next)| one.host == next.host) {
            let new: Vec<NewAccount<'_>> = accounts
                .iter()
                .map(|(_, new)| self.with_lookalike_policy(*new))
                .collect();
            let ids = self.cx.storage.accounts().add_many(&new).await?;
            for ((jid, new), id) in accounts.iter().zip(ids) {
                created.push(match id {
                    Some(id) => Ok(Some(id)),
                    // Retry the account on its own to find out why it failed.
                    None => self.create(jid, *new).await,
                });
            }
        }
        Ok(created)
    }

    fn rejects_lookalikes(&self) -> bool {
        self.cx.authenticator.settings().rejects_lookalikes && !self.allows_lookalikes
    }

    fn with_lookalike_policy<'n>(&self, new: NewAccount<'n>) -> NewAccount<'n> {
        let lookalikes = if self.rejects_lookalikes() {
            LookalikePolicy::Rejected
        } else {
            LookalikePolicy::Allowed
        };
        NewAccount { lookalikes, ..new }
    }
}

/// Builds the error for a name that is confusable with `other`, an existing localpart on the same host.
fn lookalike_error(jid: &Jid, other: &str) -> OpsError {
    let other = Jid::from_parts(Some(other), jid.domain(), None);
    OpsError::LookalikeName {
        other: other.unwrap_or_else(|_| jid.clone()),
    }
}
