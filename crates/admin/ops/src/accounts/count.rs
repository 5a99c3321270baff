//! Account and failed-login counts.

use crate::operation::prelude::*;

/// Count a host's accounts. Counts above 10,000 may be up to five minutes stale.
#[derive(Debug, Default)]
pub struct CountAccounts {
    /// Domain of the host.
    pub host: String,
}

impl Operation for CountAccounts {
    const NAME: &str = "account.count";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        Ok(cx.storage.accounts().recent_count(cx.host(&self.host).await?).await?)
    }
}

/// Count a host's locked accounts.
#[derive(Debug, Default)]
pub struct CountLockedAccounts {
    /// Domain of the host.
    pub host: String,
}

impl Operation for CountLockedAccounts {
    const NAME: &str = "account.locked.count";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        Ok(cx.storage.accounts().count_locked(cx.host(&self.host).await?).await?)
    }
}

/// Count failed logins in the last hour, across all nodes and all accounts visible to the actor.
#[derive(Debug, Default)]
pub struct CountFailedLogins;

impl Operation for CountFailedLogins {
    const NAME: &str = "account.failed-logins.count";
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        let host = cx.host_filter(None).await?;
        let now = cx.storage.now();
        Ok(cx.storage.failed_logins().count_last_hour(host, now).await?)
    }
}
