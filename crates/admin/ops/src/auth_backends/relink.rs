//! Relinks accounts to users in an authentication backend.
//!
//! An account is tied to its user's unique ID in the backend, so that someone who is later given the same username does
//! not inherit it. If the ID changes legitimately, for example because the directory was rebuilt, an administrator must
//! relink the account.

use super::{audit_entry, find_backend, load_settings};
use crate::operation::prelude::*;

/// Link an account to the user who now has the same username in an authentication backend. That user gets the account's
/// data and role.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RelinkBackend {
    /// Domain of the host.
    pub host: String,
    /// Backend name.
    pub name: String,
    /// The account to link, such as kim@example.org.
    #[arg(long, value_name = "ACCOUNT")]
    pub account: Option<String>,
    /// The user's exact name in the backend, if it is spelled differently.
    #[serde(rename = "person")]
    #[arg(long = "user", value_name = "NAME")]
    pub username: Option<String>,
    /// Relink all accounts whose IDs changed when the backend was rebuilt.
    #[serde(default)]
    #[arg(long)]
    pub all: bool,
    /// When relinking all accounts, include those whose users are marked as having left the organization.
    #[serde(default)]
    #[arg(long)]
    pub include_leavers: bool,
}

impl Operation for RelinkBackend {
    const NAME: &str = "source.relink";
    const ROUTE: Route = Route::post("/auth-backends/{host}/{name}/relink").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::PersistentAccess, Effect::FullControl, Effect::Outbound];
    type Output = u64;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let accounts = match (&self.account, &self.username) {
            (Some(account), Some(user)) => format!("{account} as {user}"),
            (Some(account), None) => account.clone(),
            (None, _) if self.include_leavers => "all accounts, including leavers".to_owned(),
            (None, _) => "all accounts".to_owned(),
        };
        Some(audit_entry(&self.host, &self.name).after(accounts))
    }

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        let settings = load_settings(cx).await?;
        find_backend(&settings.by_host(), &self.host, &self.name)?;
        // This node may not have seen the latest settings yet.
        cx.backends.configure(&settings);

        let invalid_selection = || {
            OpsError::invalid(
                "account",
                text!("choose either one account of this host, or all accounts"),
            )
        };
        match &self.account {
            None if self.all && self.username.is_none() => Ok(cx
                .backends
                .relink_all(&self.host, &self.name, self.include_leavers)
                .await?),
            Some(account) if !self.all => {
                let jid = cx.writable_account(account).await?.jid;
                if jid.domain() != self.host {
                    return Err(invalid_selection());
                }
                cx.backends.relink(&self.name, &jid, self.username.as_deref()).await?;
                Ok(1)
            }
            _ => Err(invalid_selection()),
        }
    }
}

impl Command for RelinkBackend {
    const COMMAND: &str = "auth-backend.relink";

    fn print(&self, count: &u64) -> Printout {
        let skipped = if self.all && !self.include_leavers {
            "\nany users marked as having left were skipped: relink them with --account, or add --include-leavers"
        } else {
            ""
        };
        format!("accounts approved for linking: {count}; SSO and token users must log in within 7 days{skipped}").into()
    }
}
