//! Origins of accounts, and accounts that people have registered themselves: where they came from, and their approval.

use std::net::IpAddr;

use storage::{AccountId, Lock, OriginKind, RegistrationFilter};
use transport::Network;

use super::{account_change, change::delete};
use crate::{
    Services,
    lookup::{FoundAccount, account_address},
    operation::prelude::*,
};

/// Days after which an account that nobody has approved is deleted.
pub const APPROVAL_DAYS: u32 = 14;

/// The origin of an account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccountOrigin {
    /// `administrator`, `import`, `directory`, `invitation` (of an administrator), `user-invitation` or
    /// `open-registration`.
    #[schema(value_type = String)]
    #[schema(example = "open-registration")]
    pub source: OriginKind,
    /// Person or program that made its invitation. None: it had none.
    pub invited_by: Option<String>,
    /// IP address from which it was registered. None: it was not, or `registration.ip_retention_days` are over.
    #[schema(value_type = Option<String>)]
    pub address: Option<IpAddr>,
    /// End of its lower limits. None: it is not young.
    pub young_until: Option<Timestamp>,
}

/// List the accounts that people have registered, the newest first, as long as their IP addresses are kept.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRegistrations {
    /// Only accounts of this host.
    #[arg(long)]
    pub host: Option<String>,
    /// Only those from this IP address or network, such as 192.0.2.0/24.
    #[arg(long = "from", value_name = "NETWORK")]
    pub network: Option<String>,
    /// Only accounts that wait for approval.
    #[serde(default)]
    #[arg(long = "pending")]
    pub waiting: bool,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of registrations, the newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RegistrationPage {
    /// The registrations.
    pub registrations: Vec<Registration>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// An account that its user has registered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Registration {
    /// Bare JID.
    #[schema(example = "alice@example.org")]
    pub jid: String,
    /// Time of the registration.
    pub registered_at: Timestamp,
    /// Whether the account waits for approval.
    pub is_waiting: bool,
    /// Its origin.
    pub origin: AccountOrigin,
}

impl Operation for ListRegistrations {
    const NAME: &str = "registration.list";
    const ROUTE: Route = Route::get("/registrations");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = RegistrationPage;

    async fn run(self, cx: Call<'_>) -> Result<RegistrationPage, OpsError> {
        let size = self.page.size()?;
        let host = cx
            .only_host(self.host.as_deref().filter(|host| !host.is_empty()))
            .await?;
        let addresses = match self.network.unwrap_or_default().trim() {
            "" => None,
            text => Some(parse_network(text)?.addresses()),
        };
        let filter = RegistrationFilter {
            host,
            addresses,
            is_waiting: self.waiting,
            before: self.page.number()?.map(AccountId::new),
        };
        let mut stored = cx.storage.accounts().registrations(&filter, size + 1).await?;
        Ok(RegistrationPage {
            next: cut_page(&mut stored, size).map(|last| last.account.get().to_string()),
            registrations: stored.into_iter().map(|it| Registration::of(it, cx.now())).collect(),
        })
    }
}

impl Command for ListRegistrations {
    fn print(&self, page: &RegistrationPage) -> Printout {
        Printout::table(
            &page.registrations,
            ["ACCOUNT", "REGISTERED", "WAITS", "ORIGIN"],
            |it| {
                [
                    it.jid.clone(),
                    time_text(it.registered_at),
                    yes_or_no(it.is_waiting),
                    it.origin.line(),
                ]
            },
        )
    }
}

/// Let an account that waits for approval log in.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ApproveAccount {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ApproveAccount {
    const NAME: &str = "account.approve";
    const ROUTE: Route = Route::post("/registrations/{jid}/approve");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[Effect::LastingAccess];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid))
    }

    async fn has_effect(&self, cx: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        cx.opening_has_effect(&self.jid, effect).await
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        let is_approved = end_waiting(cx, found.account.id).await?;
        is_approved.then_some(()).ok_or_else(|| not_waiting(&found))
    }
}

impl Command for ApproveAccount {
    const COMMAND: &str = "registration.approve";

    fn print(&self, (): &()) -> Printout {
        format!("{} approved", self.jid).into()
    }
}

/// Lets an account log in, and begins its young days. Returns `false` if it does not wait for approval.
pub(super) async fn end_waiting(cx: Call<'_>, account: AccountId) -> Result<bool, OpsError> {
    let now = cx.storage.now();
    let young_until = cx.authenticator.settings().registration.young_until(now);
    Ok(cx.storage.accounts().approve(account, young_until).await?)
}

/// Delete an account that waits for approval.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RejectAccount {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for RejectAccount {
    const NAME: &str = "account.reject";
    const ROUTE: Route = Route::delete("/registrations/{jid}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let found = cx.account_to_change(&self.jid).await?;
        if !found.account.lock.as_ref().is_some_and(Lock::is_until_approval) || found.account.last_login.is_some() {
            return Err(not_waiting(&found));
        }
        delete(cx, found).await.map(drop)
    }
}

impl Command for RejectAccount {
    const COMMAND: &str = "registration.reject";

    fn print(&self, (): &()) -> Printout {
        format!("{} rejected", self.jid).into()
    }
}

/// End the lower limits of a young account.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct LiftLimits {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for LiftLimits {
    const NAME: &str = "account.lift-limits";
    const ROUTE: Route = Route::delete("/registrations/{jid}/limits");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(account_change(&self.jid))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = cx.account_to_change(&self.jid).await?.account.id;
        Ok(cx.storage.accounts().end_young_limits(id).await?)
    }
}

impl Command for LiftLimits {
    const COMMAND: &str = "registration.lift-limits";

    fn print(&self, (): &()) -> Printout {
        format!("{} has the usual limits", self.jid).into()
    }
}

/// List the deleted accounts of a host whose names nobody can register.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListDeletedAccounts {
    /// Domain of the host.
    pub host: String,
    /// The page of the list.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of deleted accounts whose names are reserved, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccountPage {
    /// The accounts.
    pub accounts: Vec<DeletedAccount>,
    /// Value of `after` for the next page. None after the last page.
    pub next: Option<String>,
}

/// A deleted account. Nobody can register its name, for `registration.reserved_days`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedAccount {
    /// Bare JID.
    pub jid: String,
    /// Time of the deletion.
    pub deleted_at: Timestamp,
}

impl Operation for ListDeletedAccounts {
    const NAME: &str = "account.deleted";
    const ROUTE: Route = Route::get("/deleted-accounts");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedAccountPage;

    async fn run(self, cx: Call<'_>) -> Result<DeletedAccountPage, OpsError> {
        let (size, host) = (self.page.size()?, cx.host(&self.host).await?);
        let since = cx
            .authenticator
            .settings()
            .registration
            .reserved_since(cx.storage.now());
        let mut names = cx
            .storage
            .accounts()
            .deleted(host, since, &self.page.after, size + 1)
            .await?;
        let next = cut_page(&mut names, size).map(|(name, _)| name.clone());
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
            [account.jid.clone(), time_text(account.deleted_at)]
        })
    }
}

/// Let everybody register the name of a deleted account again.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseAccountName {
    /// Address, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

impl Operation for ReleaseAccountName {
    const NAME: &str = "account.release";
    const ROUTE: Route = Route::delete("/deleted-accounts/{jid}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::of(&self.jid).logged(
                |actor, _, account| tracing::info!(%actor, %account, "the name of a deleted account was released"),
            ),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (jid, local) = account_address(&self.jid)?;
        let is_released = cx
            .storage
            .accounts()
            .release_name(cx.host(jid.domain()).await?, &local)
            .await?;
        is_released.then_some(()).ok_or(OpsError::NoAccount(jid))
    }
}

impl Command for ReleaseAccountName {
    fn print(&self, (): &()) -> Printout {
        format!("{} released", self.jid).into()
    }
}

impl Services {
    /// Returns the accounts that have begun to wait for approval. They are new only once, on whatever server this is
    /// called.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn take_newly_waiting(&self) -> Result<Vec<Registration>, OpsError> {
        let rows = self.storage.accounts().take_newly_waiting().await?;
        Ok(rows.into_iter().map(|row| Registration::of(row, self.now())).collect())
    }

    /// Rejects the accounts that have waited for [`APPROVAL_DAYS`]. Forgets the IP addresses of registrations, the names of
    /// deleted accounts and the counts of young ones when their time is over. This is a job of the server; the audit log
    /// names `actor` for the rejections.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn expire_registrations(&self, actor: &Actor) -> Result<(), OpsError> {
        let accounts = self.storage.accounts();
        let cutoff = |days| self.storage.cutoff_days(days);
        let rules = self.authenticator.settings().registration.clone();
        accounts.forget_registrations(cutoff(rules.address_days)).await?;
        accounts.forget_deleted(cutoff(rules.reserved_days)).await?;
        accounts.forget_young_uses().await?;
        for waiting in accounts.waiting_since(cutoff(APPROVAL_DAYS)).await? {
            match self.call(actor, RejectAccount { jid: waiting.jid }).await {
                Err(error) if error.is_unavailable() => return Err(error),
                // An administrator has decided in the meantime.
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}

impl Registration {
    fn of(stored: storage::Registration, now: Timestamp) -> Self {
        Self {
            jid: stored.jid,
            registered_at: stored.registered_at,
            is_waiting: stored.is_waiting,
            origin: AccountOrigin::of(stored.origin, Some(stored.address), now),
        }
    }
}

impl AccountOrigin {
    /// The origin of an account. `None` if an earlier version has created it.
    pub(super) async fn find(cx: Call<'_>, account: AccountId) -> Result<Option<Self>, OpsError> {
        let address = cx.storage.accounts().registration(account).await?.map(|it| it.address);
        let origin = cx.storage.accounts().origin(account).await?;
        Ok(origin.map(|origin| Self::of(origin, address, cx.now())))
    }

    fn of(stored: storage::AccountOrigin, address: Option<IpAddr>, now: Timestamp) -> Self {
        Self {
            source: stored.source,
            invited_by: stored.invited_by,
            address,
            young_until: stored.young_until.filter(|until| *until > now),
        }
    }

    /// The origin in one line.
    pub(super) fn line(&self) -> String {
        let parts = [
            Some(self.source.word().to_owned()),
            self.invited_by.as_ref().map(|by| format!("by {by}")),
            self.address.map(|address| format!("from {address}")),
            self.young_until
                .map(|until| format!("young until {}", time_text(until))),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

/// An address with a prefix means its network, whatever the bits after the prefix are.
fn parse_network(text: &str) -> Result<Network, OpsError> {
    match text.parse() {
        Ok(network) | Err(transport::NetworkError::HostBits(_, network)) => Ok(network),
        Err(_) => Err(OpsError::Field(text!(
            "write an IP address, or a network such as 192.0.2.0/24"
        ))),
    }
}

fn not_waiting(found: &FoundAccount) -> OpsError {
    OpsError::Refused(text!("{account} is not waiting for approval", account = &found.jid))
}
