//! Grants: the tokens, links, webhooks and hooks that derive their permissions from the administrator who created them.
//!
//! [`storage::GrantKind::outcome_after`] decides when a grant is revoked.

use protocol::Jid;
use storage::{AccountId, ChildGrant, GrantKind, GrantParent};

use super::administrators::{account_id, to_stored_role};
use crate::{Role, operation::prelude::*};

/// Maximum number of grants listed in an error message.
const MAX_LISTED: usize = 20;

/// List the API tokens, links, webhooks and hooks that an administrator created.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListGrants {
    /// Account JID, such as alice@localhost.
    #[arg(value_name = "ACCOUNT")]
    pub jid: String,
}

/// All grants created by an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GrantList {
    /// Grants, grouped by kind.
    pub grants: Vec<GrantInfo>,
}

/// An API token, link, webhook or hook created by an administrator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GrantInfo {
    /// The grant's kind and its name or ID.
    #[schema(value_type = String)]
    pub description: Text,
    /// Whether the grant can be transferred to another owner. If not, it is revoked along with the role.
    pub is_transferable: bool,
}

impl Operation for ListGrants {
    const NAME: &str = "admin.grants";
    const ROUTE: Route = Route::get("/administrators/{jid}/grants");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = GrantList;

    async fn run(self, cx: Call<'_>) -> Result<GrantList, OpsError> {
        let account = account_id(&cx.storage, &self.jid).await?;
        let stored = cx.storage.administrators().child_grants(account).await?;
        Ok(GrantList {
            grants: stored.iter().map(GrantInfo::from_stored).collect(),
        })
    }
}

impl Command for ListGrants {
    fn print(&self, list: &GrantList) -> Printout {
        Printout::table(&list.grants, ["GRANT", "TRANSFERABLE"], |grant| {
            [grant.description.to_string(), yes_or_no(grant.is_transferable)]
        })
    }
}

impl GrantInfo {
    fn from_stored(grant: &ChildGrant) -> Self {
        let name = grant.name.as_str();
        let description = match grant.kind {
            GrantKind::ApiToken | GrantKind::ScopedToken => text!("API token {name}"),
            GrantKind::IssuedPasswordLink => text!("password reset link {name}"),
            GrantKind::Invitation => text!("invitation {name}"),
            GrantKind::Webhook => text!("webhook {name}"),
            GrantKind::Hook => text!("hook {name}"),
            GrantKind::RoomWebhook => text!("room webhook {name}"),
            other => Text::untranslated(format!("{}: {name}", other.description())),
        };
        Self {
            description,
            is_transferable: grant.kind.is_transferable(),
        }
    }
}

/// Fails if the administrator has transferable grants, which the caller must explicitly transfer or end.
pub(super) async fn require_nothing_to_transfer(cx: Call<'_>, account: &str) -> Result<(), OpsError> {
    let grants = cx
        .call(ListGrants {
            jid: account.to_owned(),
        })
        .await?
        .grants;
    if !grants.iter().any(|grant| grant.is_transferable) {
        return Ok(());
    }

    let mut names: Vec<_> = grants
        .iter()
        .take(MAX_LISTED)
        .map(|grant| grant.description.to_string())
        .collect();
    if grants.len() > MAX_LISTED {
        names.push("…".to_owned());
    }
    Err(OpsError::Rejected(text!(
        "{account} created {list}: transfer or end them (CLI: --transfer-to or --end; REST: transfer_to or end)",
        list = names.join(", ")
    )))
}

/// Looks up and validates the owner who will inherit the grants of `predecessor`.
pub(super) async fn find_successor(cx: Call<'_>, address: &str, predecessor: AccountId) -> Result<AccountId, OpsError> {
    let account = cx.account(address).await?.account;
    let role = cx.storage.administrators().role(account.id).await?;
    if account.id == predecessor || account.is_locked(cx.now()) || role != Some(storage::Role::Owner) {
        return Err(OpsError::Rejected(text!(
            "the successor must be another owner whose account is not locked"
        )));
    }
    Ok(account.id)
}

/// Returns a notice listing the API tokens that survive a password change, or `None` if there are none.
pub fn token_reminder(names: &[String]) -> Option<Text> {
    if names.is_empty() {
        return None;
    }
    Some(text!(
        "These API tokens remain valid after the password change: {list}.",
        list = names.join(", ")
    ))
}

impl Call<'_> {
    /// Returns the account, role and API token that this call runs under. They are recorded as the parent of any grant
    /// that the call creates, so that revoking the parent also revokes the grant.
    pub(crate) async fn grant_parent(self) -> Result<GrantParent, OpsError> {
        let (jid, token) = match self.actor {
            Actor::Local { .. } => return Ok(GrantParent::SERVER),
            Actor::Account { jid, .. } => (jid, None),
            Actor::Token { jid, name, .. } => (jid, Some(name.clone())),
        };
        let role = match self.actor.role() {
            role @ (Role::Owner | Role::Host(_) | Role::ReadOnly) => Some(to_stored_role(self, role).await?),
            Role::GroupAdmin | Role::User | Role::Scoped { .. } => None,
        };
        let account = account_id(&self.storage, jid.bare_str()).await?;
        Ok(GrantParent {
            account: Some(account),
            role,
            token,
        })
    }
}

impl Services {
    /// Returns the names of the account's unexpired API tokens.
    pub async fn api_token_names(&self, account: &Jid) -> Result<Vec<String>, OpsError> {
        let mut tokens = self.storage.api_tokens().list().await?;
        tokens.retain(|token| {
            !token.has_expired && account.local() == Some(token.localpart.as_str()) && account.domain() == token.domain
        });
        Ok(tokens.into_iter().map(|token| token.name).collect())
    }
}
