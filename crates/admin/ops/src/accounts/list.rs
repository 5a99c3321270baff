//! The `Account` type that listings and detail views return, and the operations that show one account or list the
//! locked ones.

use std::{collections::HashMap, slice};

use protocol::{Jid, xep::search::full_name};
use storage::{AccountId, VcardNames};

use super::AccountOrigin;
use crate::operation::prelude::*;

/// An account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Account {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Full name from the vCard or the authentication backend, if known.
    pub name: Option<String>,
    /// Email address from the vCard, if known.
    pub email: Option<String>,
    /// Creation time.
    pub created_at: Timestamp,
    /// Time of the last login. Null if never.
    pub last_login: Option<Timestamp>,
    /// When the last session ended. Null if never.
    pub last_logout: Option<Timestamp>,
    /// Set while the account is locked.
    pub lock: Option<AccountLock>,
    /// Whether the account has a session on any node.
    pub is_online: bool,
    /// Whether the account has a password, either locally or in its authentication backend.
    pub has_password: bool,
    /// The most recent failed login. Only included when fetching a single account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failed_login: Option<FailedLogin>,
    /// The account's origin, if known. Only included when fetching a single account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<AccountOrigin>,
    /// Whether the account is locked pending approval.
    #[serde(skip)]
    pub is_pending_approval: bool,
    /// Name of the account's authentication backend. Omitted for accounts with a local password.
    #[serde(rename = "source", default, skip_serializing_if = "Option::is_none")]
    pub backend: Option<String>,
    /// When the user was found to have been removed from, or disabled in, the authentication backend.
    #[serde(rename = "left_source_at", default, skip_serializing_if = "Option::is_none")]
    pub deprovisioned_at: Option<Timestamp>,
    /// A version number for the account's avatar, or `None` if its vCard has none. The number is likely, but not
    /// guaranteed, to change whenever the avatar does.
    #[serde(skip)]
    pub avatar_version: Option<u64>,
}

/// A failed login.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailedLogin {
    /// Time of the attempt.
    pub at: Timestamp,
    /// Human-readable reason for the failure.
    #[schema(value_type = String)]
    #[schema(example = "wrong password")]
    pub reason: Text,
    /// IP address of the client.
    pub address: String,
    /// Name of the client software, if known.
    pub client: Option<String>,
    /// Number of failed logins in the last hour.
    pub last_hour: u64,
}

/// A lock that blocks all logins to an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AccountLock {
    /// Reason, for other administrators.
    pub reason: Option<String>,
    /// When the lock expires. Null if it lasts until the account is unlocked.
    pub until: Option<Timestamp>,
}

/// Show an account, including its origin and the reason for its last failed login.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowAccount {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ShowAccount {
    const NAME: &str = "account.show";
    const ROUTE: Route = Route::get("/accounts/{jid}");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Account;

    async fn run(self, cx: Call<'_>) -> Result<Account, OpsError> {
        let target = cx.account(&self.jid).await?;
        let vcard_summaries = VcardSummaries::read(cx, slice::from_ref(&target.account)).await?;
        let failed = cx
            .storage
            .failed_logins()
            .last(target.account.id, cx.storage.now())
            .await?;
        Ok(Account {
            last_failed_login: failed.map(|(failed, last_hour)| FailedLogin {
                at: failed.at,
                reason: failed.reason.text(),
                address: failed.address,
                client: failed.client,
                last_hour,
            }),
            origin: AccountOrigin::find(cx, target.account.id).await?,
            ..Account::from_stored(cx, target.jid.domain(), &target.account, &vcard_summaries)
        })
    }
}

impl Command for ShowAccount {
    fn print(&self, account: &Account) -> Printout {
        Printout::details(&[
            ("account", account.jid.clone()),
            ("name", or_dash(account.name.as_deref())),
            ("email", or_dash(account.email.as_deref())),
            ("online", yes_or_no(account.is_online)),
            ("created", format_timestamp(account.created_at)),
            ("origin", or_dash(account.origin.as_ref().map(AccountOrigin::summary))),
            ("last login", or_dash(account.last_login.map(format_timestamp))),
            ("last logout", or_dash(account.last_logout.map(format_timestamp))),
            ("password", if account.has_password { "yes" } else { "none" }.to_owned()),
            ("auth backend", or_dash(account.backend.clone())),
            ("left backend", or_dash(account.deprovisioned_at.map(format_timestamp))),
            ("locked", or_dash(account.lock.as_ref().map(AccountLock::summary))),
            (
                "last failed login",
                or_dash(account.last_failed_login.as_ref().map(FailedLogin::summary)),
            ),
        ])
    }
}

/// List the bare JIDs of a host's locked accounts.
#[derive(Debug, Default)]
pub struct ListLockedAccounts {
    /// Domain of the host.
    pub host: String,
    /// Maximum number of accounts.
    pub limit: u32,
}

impl Operation for ListLockedAccounts {
    const NAME: &str = "account.locked";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        let host = cx.host(&self.host).await?;
        let size = Page::validate_size(Some(self.limit))?;
        let names = cx.storage.accounts().list_locked(host, size).await?;
        Ok(names.iter().map(|name| format!("{name}@{}", self.host)).collect())
    }
}

/// vCard names and avatar versions, prefetched for a batch of accounts.
pub(super) struct VcardSummaries {
    names: HashMap<AccountId, VcardNames>,
    avatars: HashMap<AccountId, u64>,
}

impl VcardSummaries {
    pub(super) async fn read(cx: Call<'_>, accounts: &[storage::Account]) -> Result<Self, OpsError> {
        let vcards = cx.storage.vcards();
        Ok(Self {
            names: vcards.names_by_account(accounts).await?,
            avatars: vcards.with_avatars(accounts).await?,
        })
    }
}

impl Account {
    pub(super) fn from_stored(
        cx: Call<'_>,
        domain: &str,
        account: &storage::Account,
        vcard_summaries: &VcardSummaries,
    ) -> Self {
        let jid = Jid::from_parts(Some(&account.localpart), domain, None);
        let backend = cx.authenticator.managing_backend(domain, &account.link);
        let names = vcard_summaries.names.get(&account.id).cloned().unwrap_or_default();
        let vcard_name = full_name(&names);
        let [_, _, _, email, _] = names;
        Self {
            jid: format!("{}@{domain}", account.localpart),
            name: [vcard_name, account.link.display_name.clone()]
                .map(|name| name.trim().to_owned())
                .into_iter()
                .find(|name| !name.is_empty()),
            email: Some(email).filter(|email| !email.is_empty()),
            created_at: account.created_at,
            last_login: account.last_login,
            last_logout: account.last_logout,
            lock: account.lock.as_ref().map(|lock| AccountLock {
                reason: lock.reason.clone(),
                until: lock.until,
            }),
            is_online: jid.is_ok_and(|jid| cx.sessions.is_online(&jid)),
            has_password: account.has_keys || backend.is_some(),
            last_failed_login: None,
            origin: None,
            is_pending_approval: account.lock.as_ref().is_some_and(storage::Lock::is_pending_approval),
            backend: backend.map(str::to_owned),
            deprovisioned_at: account.link.deprovisioned_at,
            avatar_version: vcard_summaries.avatars.get(&account.id).copied(),
        }
    }

    /// Returns the account's lock, unless it has expired.
    #[must_use]
    pub fn active_lock(&self) -> Option<&AccountLock> {
        self.lock
            .as_ref()
            .filter(|lock| lock.until.is_none_or(|until| Timestamp::now() < until))
    }

    /// Returns the full name and email address, omitting whichever is unknown.
    #[must_use]
    pub fn name_and_email(&self) -> Option<String> {
        match (&self.name, &self.email) {
            (Some(name), Some(email)) => Some(format!("{name}, {email}")),
            (name, email) => name.clone().or_else(|| email.clone()),
        }
    }

    /// Formats accounts as a CLI table.
    #[must_use]
    pub fn table(accounts: &[Self]) -> Printout {
        let headings = ["ACCOUNT", "CREATED", "LAST LOGIN", "PASSWORD", "LOCKED", "NAME"];
        Printout::table(accounts, headings, |account| {
            [
                account.jid.clone(),
                format_timestamp(account.created_at),
                or_dash(account.last_login.map(format_timestamp)),
                if account.has_password { "yes" } else { "none" }.to_owned(),
                or_dash(account.lock.as_ref().map(AccountLock::summary)),
                or_dash(account.name.as_deref()),
            ]
        })
    }
}

impl AccountLock {
    fn summary(&self) -> String {
        match (self.until.map(format_timestamp), &self.reason) {
            (Some(until), Some(reason)) => format!("until {until}: {reason}"),
            (Some(until), None) => format!("until {until}"),
            (None, reason) => reason.as_deref().unwrap_or("yes").to_owned(),
        }
    }
}

impl FailedLogin {
    /// Returns the client's name for display. For compatibility with version 0.1.0, the database and the API still call
    /// the account portal "page for users".
    #[must_use]
    pub fn client_label(&self) -> Option<Text> {
        self.client.as_deref().map(|client| match client {
            "page for users" => text!("account portal"),
            other => Text::untranslated(other),
        })
    }

    fn summary(&self) -> String {
        let Self {
            reason,
            address,
            last_hour,
            ..
        } = self;
        let client = self.client_label().map_or_default(|client| format!(", {client}"));
        format!(
            "{}: {reason}, from {address}{client}; {last_hour} in the last hour",
            format_timestamp(self.at)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_login_names_the_account_portal() {
        for (client, expected) in [("page for users", ", account portal;"), ("Gajim", ", Gajim;")] {
            let failed = FailedLogin {
                at: Timestamp::UNIX_EPOCH,
                reason: Text::default(),
                address: "192.0.2.1".to_owned(),
                client: Some(client.to_owned()),
                last_hour: 1,
            };
            let summary = failed.summary();
            assert!(summary.contains(expected), "{summary}");
        }
    }
}
