//! Administrators and their roles.

use std::{fmt, net::IpAddr};

use protocol::Jid;
use storage::{AccountId, RoleChange, Storage};

use super::grants::{find_successor, require_nothing_to_transfer};
use crate::{
    Role, Services,
    lookup::{find_account, parse_account_jid},
    operation::prelude::*,
};

/// Role of an administrator or token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum RoleName {
    /// All operations.
    Owner,
    /// All operations on one host.
    Host,
    /// Read-only access to everything.
    ReadOnly,
}

/// List the administrators.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListAdministrators {}

/// All administrators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdministratorList {
    /// Administrators, sorted by JID.
    pub administrators: Vec<Administrator>,
}

/// An account with an administrator role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Administrator {
    /// Bare JID.
    pub jid: String,
    /// The administrator's role.
    pub role: RoleName,
    /// Host that the administrator manages, if the role is `host`.
    pub host: Option<String>,
    /// When the role was granted.
    pub granted_at: Timestamp,
    /// Administrator, token or process that granted the role.
    pub granted_by: String,
    /// Whether two-factor authentication is enabled for console logins.
    pub has_second_factor: bool,
}

impl Operation for ListAdministrators {
    const NAME: &str = "admin.list";
    const ROUTE: Route = Route::get("/administrators");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = AdministratorList;

    async fn run(self, cx: Call<'_>) -> Result<AdministratorList, OpsError> {
        let hosts = cx.storage.hosts().list().await?;
        let domain = |id| {
            let host = hosts.iter().find(|host| host.id == id);
            host.map_or_else(|| "a deleted host".to_owned(), |host| host.domain.clone())
        };
        let administrators = cx.storage.administrators().list().await?.into_iter().map(|stored| {
            let (role, host) = match stored.role {
                storage::Role::Owner => (RoleName::Owner, None),
                storage::Role::Host(id) => (RoleName::Host, Some(domain(id))),
                storage::Role::ReadOnly => (RoleName::ReadOnly, None),
            };
            Administrator {
                jid: format!("{}@{}", stored.localpart, stored.domain),
                role,
                host,
                granted_at: stored.granted_at,
                granted_by: stored.granted_by,
                has_second_factor: stored.has_second_factor,
            }
        });
        Ok(AdministratorList {
            administrators: administrators.collect(),
        })
    }
}

impl Command for ListAdministrators {
    fn print(&self, list: &AdministratorList) -> Printout {
        Printout::table(
            &list.administrators,
            ["ACCOUNT", "ROLE", "SINCE", "GRANTED BY"],
            |admin| {
                [
                    admin.jid.clone(),
                    admin.role.to_role(admin.host.as_deref()).to_string(),
                    format_timestamp(admin.granted_at),
                    admin.granted_by.clone(),
                ]
            },
        )
    }
}

/// Show an account's role, or `None` if it is not an administrator.
#[derive(Debug, Default)]
pub struct ShowRole {
    /// Bare JID of the account.
    pub jid: String,
}

impl Operation for ShowRole {
    const NAME: &str = "admin.role";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Option<Role>;

    async fn run(self, cx: Call<'_>) -> Result<Option<Role>, OpsError> {
        cx.actor.require_host(parse_account_jid(&self.jid)?.0.domain())?;
        current_role(&cx.storage, account_id(&cx.storage, &self.jid).await?).await
    }
}

/// Make an account an administrator, or change its role.
#[derive(Debug, Serialize, Deserialize, ToSchema, Args)]
pub struct GrantRole {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// Role to grant.
    #[arg(long)]
    pub role: RoleName,
    /// Host to manage. Required for the `host` role.
    #[arg(long, required_if_eq("role", "host"))]
    pub host: Option<String>,
}

impl Operation for GrantRole {
    const NAME: &str = "admin.grant";
    const ROUTE: Route = Route::put("/administrators/{jid}").body("NewRole");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let role = self.role.to_role(self.host.as_deref());
        Some(
            Entry::new(&self.jid)
                .before(describe_current_role(cx, &self.jid).await)
                .after(role.to_string()),
        )
    }

    async fn has_effect(&self, _: Call<'_>, effect: Effect) -> Result<bool, OpsError> {
        let role = self.role.try_to_role(self.host.as_deref())?;
        Ok(effect != Effect::FullControl || role == Role::Owner)
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let role = self.role.try_to_role(self.host.as_deref())?;
        let account = account_id(&cx.storage, &self.jid).await?;
        let stored = to_stored_role(cx, &role).await?;
        if cx.storage.accounts().has_weak_password(account).await? {
            return Err(weak_password_error());
        }
        check_role_change(
            cx.storage
                .administrators()
                .grant(account, stored, &cx.actor.to_string())
                .await?,
            &self.jid,
        )?;
        tracing::info!(actor = %cx.actor, account = self.jid, %role, "role granted");
        Ok(())
    }
}

/// Returns the error for granting a role to an account that was imported with a weak password.
pub fn weak_password_error() -> OpsError {
    OpsError::Rejected(text!(
        "the imported password is too weak for an administrator: replace it with hearth account password, \
         then run hearth admin grant"
    ))
}

impl Command for GrantRole {
    fn usage_error(&self) -> Option<&str> {
        self.role.flag_error(self.host.as_deref())
    }

    fn print(&self, (): &()) -> Printout {
        format!("{} is now: {}", self.jid, self.role.to_role(self.host.as_deref())).into()
    }
}

/// Remove an account's administrator role and revoke its console logins, API tokens and password reset links.
///
/// If the administrator created invitations, webhooks or hooks, you must choose whether to transfer them to another
/// owner or end them.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RevokeRole {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
    /// Owner to transfer the administrator's invitations, webhooks and hooks to.
    #[arg(long, value_name = "ACCOUNT", conflicts_with = "revoke_grants")]
    pub transfer_to: Option<String>,
    /// Revoke the administrator's invitations, and disable their webhooks and hooks.
    #[serde(default, rename = "end")]
    #[arg(long = "end")]
    pub revoke_grants: bool,
}

impl Operation for RevokeRole {
    const NAME: &str = "admin.revoke";
    const ROUTE: Route = Route::delete("/administrators/{jid}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess];
    type Output = ();

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.jid)
                .before(describe_current_role(cx, &self.jid).await)
                .with_log(|actor, _, account| tracing::info!(%actor, account, "role revoked")),
        )
    }

    async fn has_effect(&self, _: Call<'_>, _: Effect) -> Result<bool, OpsError> {
        // Transferred invitations and hooks are no longer tied to the token that created them, so they can outlive it.
        Ok(self.transfer_to.is_some())
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let account = account_id(&cx.storage, &self.jid).await?;
        let administrators = cx.storage.administrators();
        if administrators.is_last_owner(account).await? {
            return Err(OpsError::LastOwner(self.jid));
        }

        let successor = match (&self.transfer_to, self.revoke_grants) {
            (_, true) => None,
            (Some(address), false) => Some(find_successor(cx, address, account).await?),
            (None, false) => {
                require_nothing_to_transfer(cx, &self.jid).await?;
                None
            }
        };
        check_role_change(
            administrators.revoke_with_successor(account, successor).await?,
            &self.jid,
        )
    }
}

impl Command for RevokeRole {
    fn print(&self, (): &()) -> Printout {
        format!("{} is no longer an administrator", self.jid).into()
    }
}

impl Services {
    /// Returns the actor for an XMPP session, using the account's current role.
    ///
    /// Returns `None` if the account is not an administrator or its role requires single sign-on.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn administrator_actor(&self, jid: &Jid, address: IpAddr) -> Result<Option<Actor>, OpsError> {
        let account = match account_id(&self.storage, jid.bare_str()).await {
            Ok(account) => account,
            Err(OpsError::Storage(error)) => return Err(error.into()),
            Err(_) => return Ok(None),
        };
        if self.storage.administrators().requires_sso(account).await? {
            return Ok(None);
        }
        let role = current_role(&self.storage, account).await?;
        Ok(role.map(|role| Actor::Account {
            jid: jid.to_bare(),
            role,
            address: Some(address),
        }))
    }
}

async fn current_role(storage: &Storage, account: AccountId) -> Result<Option<Role>, OpsError> {
    Ok(match storage.administrators().role(account).await? {
        None => None,
        Some(storage::Role::Owner) => Some(Role::Owner),
        Some(storage::Role::ReadOnly) => Some(Role::ReadOnly),
        Some(storage::Role::Host(id)) => {
            let hosts = storage.hosts().list().await?;
            let host = hosts.into_iter().find(|host| host.id == id);
            host.map(|host| Role::Host(host.domain))
        }
    })
}

/// Looks up an account by its bare JID.
pub async fn account_id(storage: &Storage, address: &str) -> Result<AccountId, OpsError> {
    let (jid, _) = parse_account_jid(address)?;
    let account = find_account(storage, &jid).await?;
    Ok(account.ok_or(OpsError::AccountNotFound(jid))?.id)
}

/// Describes the account's current role for the audit log, or returns `None` if the lookup fails.
async fn describe_current_role(cx: Call<'_>, address: &str) -> Option<String> {
    let account = account_id(&cx.storage, address).await.ok()?;
    let role = cx.storage.administrators().role(account).await.ok()?;
    Some(match role {
        None => "no role".to_owned(),
        Some(storage::Role::Owner) => Role::Owner.to_string(),
        Some(storage::Role::ReadOnly) => Role::ReadOnly.to_string(),
        Some(storage::Role::Host(_)) => "administrator of a host".to_owned(),
    })
}

fn check_role_change(change: RoleChange, address: &str) -> Result<(), OpsError> {
    match change {
        RoleChange::Done => Ok(()),
        RoleChange::NotAdministrator => Err(OpsError::NotAdministrator(address.to_owned())),
        RoleChange::LastOwner => Err(OpsError::LastOwner(address.to_owned())),
        RoleChange::NotFirst => Err(OpsError::AlreadySetUp),
    }
}

pub(super) async fn to_stored_role(cx: Call<'_>, role: &Role) -> Result<storage::Role, OpsError> {
    Ok(match role {
        Role::Owner => storage::Role::Owner,
        Role::Host(domain) => storage::Role::Host(cx.host(domain).await?),
        // A request cannot specify `GroupAdmin`, `User` or `Scoped`.
        Role::ReadOnly | Role::GroupAdmin | Role::User | Role::Scoped { .. } => storage::Role::ReadOnly,
    })
}

impl RoleName {
    /// Splits a role into its name and its host.
    #[must_use]
    pub fn from_role(role: &Role) -> (Self, Option<String>) {
        match role {
            Role::Owner => (Self::Owner, None),
            Role::Host(domain) => (Self::Host, Some(domain.clone())),
            // Listed tokens and administrators never have the `GroupAdmin` or `User` role.
            Role::ReadOnly | Role::GroupAdmin | Role::User | Role::Scoped { .. } => (Self::ReadOnly, None),
        }
    }

    /// Converts the name to a role. `host` is ignored unless this is the host role.
    #[must_use]
    pub fn to_role(self, host: Option<&str>) -> Role {
        match self {
            Self::Owner => Role::Owner,
            Self::Host => Role::Host(host.unwrap_or_default().to_owned()),
            Self::ReadOnly => Role::ReadOnly,
        }
    }

    /// Returns a usage error if the `--role` and `--host` flags are inconsistent.
    #[must_use]
    pub fn flag_error(self, host: Option<&str>) -> Option<&'static str> {
        self.try_to_role(host)
            .err()
            .map(|_| "--host is required with --role host, and not allowed otherwise")
    }

    /// Like [`RoleName::to_role`], but fails unless `host` is present for the host role and absent for all others.
    pub(super) fn try_to_role(self, host: Option<&str>) -> Result<Role, OpsError> {
        if (self == Self::Host) != host.is_some() {
            return Err(OpsError::invalid(
                "host",
                text!("The host role requires a host. Other roles cannot have one."),
            ));
        }
        Ok(self.to_role(host))
    }
}

impl fmt::Display for RoleName {
    /// Writes the same name that is used in JSON.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
