//! Virtual hosts: the XMPP domains that this server serves. They can be added, disabled and deleted at runtime.

use storage::{HostChangeOutcome, StrangerPolicy};

use crate::{
    Success,
    accounts::{ArchiveLimits, PolicyName},
    lookup::parse_domain,
    operation::prelude::*,
};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add_with_command::<ListHosts>();
    table.add_with_command::<AddHost>();
    table.add_with_command::<DisableHost>();
    table.add_with_command::<EnableHost>();
    table.add_with_command::<ShowStatistics>();
    table.add::<DeleteHost>();
    table.add::<ShowHostArchiveLimits>();
    table.add::<SetHostArchiveLimits>();
    table.add::<ShowHostStrangerPolicy>();
    table.add::<SetHostStrangerPolicy>();
}

/// Retention period for statistics, in days (three years).
pub const MAX_STATISTICS_DAYS: u32 = 1_096;
/// Number of days of statistics shown by default.
const DEFAULT_STATISTICS_DAYS: u32 = 30;

/// List the host domains that the actor can access, with the default host first.
#[derive(Debug, Default)]
pub struct ListDomains;

impl Operation for ListDomains {
    const NAME: &str = "host.domains";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Vec<String>;

    async fn run(self, cx: Call<'_>) -> Result<Vec<String>, OpsError> {
        cx.domains().await
    }
}

/// List virtual hosts, including disabled ones.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListHosts {}

/// The virtual hosts that the token can access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostList {
    /// Hosts, with the default host first.
    pub hosts: Vec<Host>,
}

/// A virtual host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Host {
    /// The host's XMPP domain.
    #[schema(example = "example.org")]
    pub domain: String,
    /// Number of accounts.
    pub accounts: u64,
    /// When the host was disabled. Null if it is enabled.
    pub disabled_at: Option<Timestamp>,
    /// The host's policy for messages from strangers (senders who are not contacts of the recipient).
    #[serde(skip)]
    pub strangers: StrangerPolicy,
}

impl Operation for ListHosts {
    const NAME: &str = "host.list";
    const ROUTE: Route = Route::get("/hosts");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = HostList;

    async fn run(self, cx: Call<'_>) -> Result<HostList, OpsError> {
        let mut hosts = Vec::new();
        for host in cx.storage.hosts().list().await? {
            if cx.actor.can_access(&host.domain) {
                hosts.push(Host {
                    accounts: cx.storage.accounts().count(host.id).await?,
                    domain: host.domain,
                    disabled_at: host.disabled_at,
                    strangers: host.strangers,
                });
            }
        }
        Ok(HostList { hosts })
    }
}

impl Command for ListHosts {
    fn print(&self, list: &HostList) -> Printout {
        Printout::table(&list.hosts, ["HOST", "ACCOUNTS", "STATE"], |host| {
            let state = host.disabled_at.map_or("served", |_| "disabled");
            [host.domain.clone(), host.accounts.to_string(), state.to_owned()]
        })
    }
}

/// Add a virtual host. All running nodes start serving it within seconds.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct AddHost {
    /// Domain, such as chat.example.org.
    #[schema(example = "example.org")]
    pub domain: String,
}

impl Operation for AddHost {
    const NAME: &str = "host.add";
    const ROUTE: Route = Route::post("/hosts")
        .body("NewHost")
        .success(Success::Created("/hosts"));
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Host;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.domain).with_log(|actor, _, domain| tracing::info!(%actor, domain, "host added")))
    }

    async fn run(self, cx: Call<'_>) -> Result<Host, OpsError> {
        let domain = parse_domain(&self.domain)?;
        crate::rooms::require_no_service(cx, &domain).await?;
        if !cx.storage.hosts().add_and_notify(&domain).await? {
            return Err(OpsError::HostExists(domain));
        }
        Ok(Host {
            domain,
            accounts: 0,
            disabled_at: None,
            strangers: StrangerPolicy::default(),
        })
    }
}

impl Command for AddHost {
    fn print(&self, _: &Host) -> Printout {
        format!("now serving {}", self.domain).into()
    }
}

/// Disable a virtual host, closing its sessions and blocking logins. Its accounts are kept.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct DisableHost {
    /// Domain, such as example.org.
    #[arg(value_name = "DOMAIN")]
    pub host: String,
}

impl Operation for DisableHost {
    const NAME: &str = "host.disable";
    const ROUTE: Route = Route::put("/hosts/{host}/disabled");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).with_log(|actor, _, domain| tracing::info!(%actor, domain, "host disabled")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        check_host_change(cx, &self.host, cx.storage.hosts().set_disabled(&self.host, true).await?).await
    }
}

impl Command for DisableHost {
    fn print(&self, (): &()) -> Printout {
        format!("{} is no longer served", self.host).into()
    }
}

/// Re-enable a disabled virtual host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct EnableHost {
    /// Domain, such as example.org.
    #[arg(value_name = "DOMAIN")]
    pub host: String,
}

impl Operation for EnableHost {
    const NAME: &str = "host.enable";
    const ROUTE: Route = Route::delete("/hosts/{host}/disabled");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).with_log(|actor, _, domain| tracing::info!(%actor, domain, "host enabled")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        check_host_change(
            cx,
            &self.host,
            cx.storage.hosts().set_disabled(&self.host, false).await?,
        )
        .await
    }
}

impl Command for EnableHost {
    fn print(&self, (): &()) -> Printout {
        format!("serving {} again", self.host).into()
    }
}

/// Delete a virtual host with its groups, accounts and all their data. This cannot be undone.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteHost {
    /// Domain of the host.
    pub host: String,
    /// The host's domain again, to confirm the deletion.
    pub confirm: Option<String>,
}

/// Counts of the objects deleted along with a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletedHost {
    /// Number of deleted accounts.
    pub accounts: u64,
    /// Number of deleted groups.
    pub groups: u64,
}

impl Operation for DeleteHost {
    const NAME: &str = "host.delete";
    const ROUTE: Route = Route::delete("/hosts/{host}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedHost;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).with_log(|actor, _, domain| tracing::info!(%actor, domain, "host deleted")))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedHost, OpsError> {
        let host = &self.host;
        if self.confirm.as_ref() != Some(host) {
            return Err(OpsError::invalid(
                "confirm",
                text!("nothing was deleted: to confirm, add confirm={host} to the query"),
            ));
        }
        crate::compliance::require_no_hold(cx, cx.host(host).await?).await?;

        let id = check_host_change(cx, host, cx.storage.hosts().begin_deletion(host).await?).await?;
        // Notify contacts on other hosts.
        cx.sessions.announce_host_deletion(id, host).await;
        let deleted = check_host_change(cx, host, cx.storage.hosts().delete(host).await?).await?;
        if let Err(error) = crate::auth_backends::remove_all(cx, host).await {
            tracing::warn!(host, %error, "failed to remove the deleted host's authentication backends; use `hearth auth-backend remove`");
        }
        Ok(DeletedHost {
            accounts: deleted.accounts,
            groups: deleted.groups,
        })
    }

    fn outcome(deleted: &DeletedHost) -> String {
        format!("done: {} deleted", deleted.counts())
    }
}

impl DeletedHost {
    /// Formats the counts, as in "2 accounts and 1 group".
    #[must_use]
    pub fn counts(&self) -> String {
        let accounts = counted(self.accounts, "account", "accounts");
        format!("{accounts} and {}", counted(self.groups, "group", "groups"))
    }
}

/// Converts the database's response to a host change into a `Result`.
async fn check_host_change<T>(cx: Call<'_>, domain: &str, change: HostChangeOutcome<T>) -> Result<T, OpsError> {
    match change {
        HostChangeOutcome::Done(value) => Ok(value),
        HostChangeOutcome::LastHost => Err(OpsError::LastHost(domain.to_owned())),
        HostChangeOutcome::LastOwner => Err(OpsError::LastOwnerHost(domain.to_owned())),
        HostChangeOutcome::NotFound => Err(cx.unknown_host_error(domain).await),
    }
}

/// Show daily usage statistics for a host.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ShowStatistics {
    /// Domain, such as example.org.
    pub host: String,
    /// Number of days to show, including today: 1 to 1,096. Default: 30.
    #[arg(long)]
    pub days: Option<u32>,
}

/// A host's daily usage statistics. Days on which no node was running are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostStatistics {
    /// One entry per day, oldest first.
    pub days: Vec<HostDay>,
}

/// A host's usage on one UTC day. Updated hourly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostDay {
    /// Start of the day.
    pub day: Timestamp,
    /// Accounts that logged in.
    pub active_accounts: u64,
    /// New accounts.
    pub new_accounts: u64,
    /// Messages sent by the host's users.
    pub messages: u64,
    /// Peak number of concurrent client sessions.
    pub sessions: u64,
}

impl Operation for ShowStatistics {
    const NAME: &str = "host.statistics";
    const ROUTE: Route = Route::get("/hosts/{host}/statistics");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = HostStatistics;

    async fn run(self, cx: Call<'_>) -> Result<HostStatistics, OpsError> {
        let host = cx.host(&self.host).await?;
        let days_back = self
            .days
            .unwrap_or(DEFAULT_STATISTICS_DAYS)
            .clamp(1, MAX_STATISTICS_DAYS)
            - 1;
        let stored = cx
            .storage
            .statistics()
            .since(host, cx.storage.days_ago(days_back))
            .await?;
        let days = stored.into_iter().map(|day| HostDay {
            day: day.at,
            active_accounts: day.active_accounts,
            new_accounts: day.new_accounts,
            messages: day.messages,
            sessions: day.sessions,
        });
        Ok(HostStatistics { days: days.collect() })
    }
}

impl Command for ShowStatistics {
    fn print(&self, statistics: &HostStatistics) -> Printout {
        Printout::table(
            &statistics.days,
            ["DAY", "ACTIVE", "NEW", "MESSAGES", "SESSIONS"],
            |day| {
                [
                    day.day.strftime("%Y-%m-%d").to_string(),
                    day.active_accounts.to_string(),
                    day.new_accounts.to_string(),
                    day.messages.to_string(),
                    day.sessions.to_string(),
                ]
            },
        )
    }
}

/// Show a host's default archive retention limits.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowHostArchiveLimits {
    /// Domain of the host.
    pub host: String,
}

impl Operation for ShowHostArchiveLimits {
    const NAME: &str = "host.archive.show";
    const ROUTE: Route = Route::get("/hosts/{host}/archive");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = ArchiveLimits;

    async fn run(self, cx: Call<'_>) -> Result<ArchiveLimits, OpsError> {
        let stored = cx.storage.archives().host_limits(cx.host(&self.host).await?).await?;
        Ok(ArchiveLimits::from_stored(stored))
    }
}

/// Set a host's default archive retention limits. Individual accounts can override them.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetHostArchiveLimits {
    /// Domain of the host.
    pub host: String,
    /// New retention limits.
    pub body: ArchiveLimits,
}

impl Operation for SetHostArchiveLimits {
    const NAME: &str = "host.archive.limits";
    const ROUTE: Route = Route::put("/hosts/{host}/archive").body("ArchiveLimits");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let host = cx.host(&self.host).await?;
        Ok(cx
            .storage
            .archives()
            .set_host_limits(host, self.body.to_stored())
            .await?)
    }
}

/// Show a host's policy for messages from strangers.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowHostStrangerPolicy {
    /// Domain of the host.
    pub host: String,
}

impl Operation for ShowHostStrangerPolicy {
    const NAME: &str = "host.strangers.show";
    const ROUTE: Route = Route::get("/hosts/{host}/strangers");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = PolicyName;

    async fn run(self, cx: Call<'_>) -> Result<PolicyName, OpsError> {
        let policy = cx.host_details(&self.host).await?.strangers;
        Ok(PolicyName {
            policy: Some(policy.as_str().to_owned()),
        })
    }
}

/// Set a host's policy for messages from strangers. Individual accounts can override it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SetHostStrangerPolicy {
    /// Domain of the host.
    pub host: String,
    /// New policy.
    pub body: PolicyName,
}

impl Operation for SetHostStrangerPolicy {
    const NAME: &str = "host.strangers";
    const ROUTE: Route = Route::put("/hosts/{host}/strangers").body("StrangerPolicy");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let policy = self
            .body
            .policy
            .as_deref()
            .unwrap_or(StrangerPolicy::default().as_str());
        Some(Entry::new(&self.host).after(policy.to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let policy = self.body.parse()?.unwrap_or_default();
        let host = cx.host(&self.host).await?;
        Ok(cx.storage.stranger_policies().set_for_host(host, policy).await?)
    }
}
