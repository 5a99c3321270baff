//! Self-registered accounts and their approval, account origins, and names reserved after deletion.

use std::net::IpAddr;

use storage::{AccountId, Lock, OriginKind, RegistrationFilter};
use transport::Network;

use super::{account_audit_entry, change::delete};
use crate::{
    Services,
    lookup::{FoundAccount, parse_account_jid},
    operation::prelude::*,
};

/// Number of days after which an unapproved account is deleted.
pub const APPROVAL_TIMEOUT_DAYS: u32 = 14;

/// Describes how an account was created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountOrigin {
    /// One of `administrator`, `import`, `directory`, `invitation` (from an administrator), `user-invitation` or
    /// `open-registration`.
    #[schema(value_type = String)]
    #[schema(example = "open-registration")]
    pub source: OriginKind,
    /// User or API client that created the invitation, if there was one.
    pub invited_by: Option<String>,
    /// IP address that the account was registered from. Null if the account was not self-registered, or once
    /// `registration.ip_retention_days` have passed.
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
    /// When the stricter limits for new accounts expire. Null if they do not apply.
    #[serde(rename = "young_until")]
    pub new_account_limits_until: Option<Timestamp>,
}

/// List self-registered accounts, newest first. Accounts are listed for as long as their IP address is retained.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRegistrations {
    /// Only accounts on this host.
    #[arg(long)]
    pub host: Option<String>,
    /// Only accounts registered from this IP address or network, such as 192.0.2.0/24.
    #[arg(long = "from", value_name = "NETWORK")]
    pub network: Option<String>,
    /// Only accounts awaiting approval.
    #[serde(rename = "waiting", default)]
    #[arg(long = "pending")]
    pub pending_only: bool,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of registrations, newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegistrationPage {
    /// Registrations on this page.
    pub registrations: Vec<Registration>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A self-registered account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Registration {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// When the account was registered.
    pub registered_at: Timestamp,
    /// Whether the account is awaiting approval.
    #[serde(rename = "is_waiting")]
    pub is_pending_approval: bool,
    /// Details of how the account was created.
    pub origin: AccountOrigin,
}

impl Operation for ListRegistrations {
    const NAME: &str = "registration.list";
    const ROUTE: Route = Route::get("/registrations");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RegistrationPage;

    async fn run(self, cx: Call<'_>) -> Result<RegistrationPage, OpsError> {
        let size = self.page.size()?;
        let host = cx
            .host_filter(self.host.as_deref().filter(|host| !host.is_empty()))
            .await?;
        let addresses = match self.network.unwrap_or_default().trim() {
            "" => None,
            text => Some(parse_network(text)?.addresses()),
        };
        let filter = RegistrationFilter {
            host,
            addresses,
            pending_only: self.pending_only,
            before: self.page.numeric_cursor()?.map(AccountId::new),
        };
        let mut stored = cx.storage.accounts().registrations(&filter, size + 1).await?;
        Ok(RegistrationPage {
            next: truncate_page(&mut stored, size).map(|last| last.account.get().to_string()),
            registrations: stored
                .into_iter()
                .map(|row| Registration::from_stored(row, cx.now()))
                .collect(),
        })
    }
}

impl Command for ListRegistrations {
    fn print(&self, page: &RegistrationPage) -> Printout {
        Printout::table(
            &page.registrations,
            ["ACCOUNT", "REGISTERED", "PENDING", "ORIGIN"],
            |registration| {
                [
                    registration.jid.clone(),
                    format_timestamp(registration.registered_at),
                    yes_or_no(registration.is_pending_approval),
                    registration.origin.summary(),
                ]
            },
        )
    }
}

/// Approve a pending registration so that the account can log in.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ApproveAccount {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ApproveAccount {
    const NAME: &str = "account.approve";
    const ROUTE: Route = Route::post("/registrations/{jid}/approve");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        cx.account_access_has_effect(&self.jid, effect).await
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        let is_approved = approve_pending(cx, target.account.id).await?;
        is_approved.then_some(()).ok_or_else(|| not_pending_error(&target))
    }
}

impl Command for ApproveAccount {
    const COMMAND: &str = "registration.approve";

    fn print(&self, (): &()) -> Printout {
        format!("{} approved", self.jid).into()
    }
}

/// Approves an account, which starts the period during which the stricter limits for new accounts apply. Returns
/// `false` if the account was not awaiting approval.
pub(super) async fn approve_pending(cx: Call<'_>, account: AccountId) -> Result<bool, OpsError> {
    let now = cx.storage.now();
    let new_account_limits_until = cx.authenticator.settings().registration.new_account_limits_expiry(now);
    Ok(cx.storage.accounts().approve(account, new_account_limits_until).await?)
}

/// Reject a pending registration and delete the account.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RejectAccount {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for RejectAccount {
    const NAME: &str = "account.reject";
    const ROUTE: Route = Route::delete("/registrations/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let target = cx.writable_account(&self.jid).await?;
        if !target.account.lock.as_ref().is_some_and(Lock::is_pending_approval) || target.account.last_login.is_some() {
            return Err(not_pending_error(&target));
        }
        delete(cx, target).await.map(drop)
    }
}

impl Command for RejectAccount {
    const COMMAND: &str = "registration.reject";

    fn print(&self, (): &()) -> Printout {
        format!("{} rejected", self.jid).into()
    }
}

/// Lift the stricter limits on a new account.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct LiftLimits {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for LiftLimits {
    const NAME: &str = "account.lift-limits";
    const ROUTE: Route = Route::delete("/registrations/{jid}/limits");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_audit_entry(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = cx.writable_account(&self.jid).await?.account.id;
        Ok(cx.storage.accounts().lift_new_account_limits(id).await?)
    }
}

impl Command for LiftLimits {
    const COMMAND: &str = "registration.lift-limits";

    fn print(&self, (): &()) -> Printout {
        format!("{} now has the standard limits", self.jid).into()
    }
}

/// List a host's deleted accounts whose names are still reserved.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListDeletedAccounts {
    /// Domain of the host.
    pub host: String,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of deleted accounts with reserved names, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccountPage {
    /// Accounts on this page.
    pub accounts: Vec<DeletedAccount>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A deleted account. Its name cannot be registered again for `registration.reserved_days`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccount {
    /// Bare JID.
    pub jid: String,
    /// When the account was deleted.
    pub deleted_at: Timestamp,
}

impl Operation for ListDeletedAccounts {
    const NAME: &str = "account.deleted";
    const ROUTE: Route = Route::get("/deleted-accounts");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedAccountPage;

    async fn run(self, cx: Call<'_>) -> Result<DeletedAccountPage, OpsError> {
        let size = self.page.size()?;
        let host = cx.host(&self.host).await?;
        let since = cx
            .authenticator
            .settings()
            .registration
            .reserved_since(cx.storage.now());
        let mut names = cx
            .storage
            .accounts()
            .list_deleted(host, since, &self.page.after, size + 1)
            .await?;
        let next = truncate_page(&mut names, size).map(|(name, _)| name.clone());
        let accounts = names.into_iter().map(|(name, at)| DeletedAccount {
            jid: format!("{name}@{}", self.host),
            deleted_at: time(at),
        });
        Ok(DeletedAccountPage {
            accounts: accounts.collect(),
            next,
        })
    }
}

impl Command for ListDeletedAccounts {
    fn print(&self, page: &DeletedAccountPage) -> Printout {
        Printout::table(&page.accounts, ["ACCOUNT", "DELETED"], |account| {
            [account.jid.clone(), format_timestamp(account.deleted_at)]
        })
    }
}

/// Make a deleted account's name available for registration again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseAccountName {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ReleaseAccountName {
    const NAME: &str = "account.release";
    const ROUTE: Route = Route::delete("/deleted-accounts/{jid}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.jid)
                .with_log(|actor, _, account| tracing::info!(%actor, %account, "reserved account name released")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (jid, local) = parse_account_jid(&self.jid)?;
        let is_released = cx
            .storage
            .accounts()
            .release_name(cx.host(jid.domain()).await?, &local)
            .await?;
        is_released.then_some(()).ok_or(OpsError::AccountNotFound(jid))
    }
}

impl Command for ReleaseAccountName {
    fn print(&self, (): &()) -> Printout {
        format!("{} released", self.jid).into()
    }
}

impl Services {
    /// Returns the pending registrations that administrators have not been notified of yet. Each is returned only once
    /// across the cluster.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn take_newly_pending(&self) -> Result<Vec<Registration>, OpsError> {
        let rows = self.storage.accounts().take_newly_pending().await?;
        Ok(rows
            .into_iter()
            .map(|row| Registration::from_stored(row, self.now()))
            .collect())
    }

    /// Rejects accounts that have been pending for [`APPROVAL_TIMEOUT_DAYS`], and prunes expired registration IP addresses,
    /// reserved names and new-account counters.
    ///
    /// Called from a scheduled job. The audit log attributes the rejections to `actor`.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn expire_registrations(&self, actor: &Actor) -> Result<(), OpsError> {
        let accounts = self.storage.accounts();
        let cutoff = |days| self.storage.cutoff_days(days);
        let rules = self.authenticator.settings().registration.clone();
        accounts.prune_registrations(cutoff(rules.ip_retention_days)).await?;
        accounts.prune_deleted(cutoff(rules.reserved_days)).await?;
        accounts.prune_new_account_charges().await?;
        for pending in accounts
            .pending_registrations_before(cutoff(APPROVAL_TIMEOUT_DAYS))
            .await?
        {
            match self.call(actor, RejectAccount { jid: pending.jid }).await {
                Err(error) if error.is_unavailable() => return Err(error),
                // Any other error means an administrator approved or rejected the account first.
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}

impl Registration {
    fn from_stored(stored: storage::Registration, now: Timestamp) -> Self {
        Self {
            jid: stored.jid,
            registered_at: stored.registered_at,
            is_pending_approval: stored.is_pending,
            origin: AccountOrigin::from_stored(stored.origin, Some(stored.address), now),
        }
    }
}

impl AccountOrigin {
    /// Loads an account's origin. Returns `None` if the account predates origin tracking.
    pub(super) async fn find(cx: Call<'_>, account: AccountId) -> Result<Option<Self>, OpsError> {
        let address = cx
            .storage
            .accounts()
            .registration(account)
            .await?
            .map(|registration| registration.address);
        let origin = cx.storage.accounts().origin(account).await?;
        Ok(origin.map(|origin| Self::from_stored(origin, address, cx.now())))
    }

    fn from_stored(stored: storage::AccountOrigin, address: Option<IpAddr>, now: Timestamp) -> Self {
        Self {
            source: stored.source,
            invited_by: stored.invited_by,
            address,
            new_account_limits_until: stored.new_account_limits_until.filter(|until| *until > now),
        }
    }

    /// Formats the origin as one line of CLI output.
    pub(super) fn summary(&self) -> String {
        let parts = [
            Some(self.source.as_str().to_owned()),
            self.invited_by.as_ref().map(|by| format!("by {by}")),
            self.address.map(|address| format!("from {address}")),
            self.new_account_limits_until
                .map(|until| format!("new account until {}", format_timestamp(until))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

/// Parses an IP address or CIDR network, ignoring any host bits.
fn parse_network(text: &str) -> Result<Network, OpsError> {
    match text.parse() {
        Ok(network) | Err(transport::NetworkError::HostBits(_, network)) => Ok(network),
        Err(_) => Err(OpsError::InvalidInput(text!(
            "enter an IP address or a network such as 192.0.2.0/24"
        ))),
    }
}

fn not_pending_error(target: &FoundAccount) -> OpsError {
    OpsError::Rejected(text!("{account} is not awaiting approval", account = &target.jid))
}
