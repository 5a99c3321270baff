//! Numbers of accounts and of failed logins.

use crate::operation::prelude::*;

/// Count the accounts of a host. A number above 10,000 may be five minutes old.
#[derive(Debug, Default)]
pub struct CountAccounts {
    /// The host.
    pub host: String,
}

impl Operation for CountAccounts {
    const NAME: &str = "account.count";
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        Ok(cx.storage.accounts().recent_count(cx.host(&self.host).await?).await?)
    }
}

/// Count the locked accounts of a host.
#[derive(Debug, Default)]
pub struct CountLockedAccounts {
    /// The host.
    pub host: String,
}

impl Operation for CountLockedAccounts {
    const NAME: &str = "account.locked.count";
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        Ok(cx.storage.accounts().count_locked(cx.host(&self.host).await?).await?)
    }
}

/// Count the failed logins of the last hour at all accounts that the actor may see, on all servers.
#[derive(Debug, Default)]
pub struct CountFailedLogins;

impl Operation for CountFailedLogins {
    const NAME: &str = "account.failed-logins.count";
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        let (host, now) = (cx.only_host(None).await?, cx.storage.now());
        Ok(cx.storage.failed_logins().count_last_hour(host, now).await?)
    }
}
