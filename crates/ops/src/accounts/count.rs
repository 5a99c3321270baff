//! Numbers of accounts and of failed logins.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use storage::HostId;

use crate::operation::prelude::*;

/// Smaller counts are never cached.
const UNCACHED_MAX: u64 = 2_000;
/// Lifetime of a cached count.
const CACHE_LIFETIME: Duration = Duration::from_secs(30);

/// Count the accounts of a host. A large number may be up to 30 seconds old.
#[derive(Debug, Default)]
pub struct CountAccounts {
    /// The host.
    pub host: String,
}

impl Operation for CountAccounts {
    const NAME: &str = "account.count";
    const NEEDS: Needs = Needs::Login;
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        let host = cx.host(&self.host).await?;
        if let Some(count) = cx.account_counts.known(host) {
            return Ok(count);
        }
        let count = cx.storage.accounts().count(host).await?;
        cx.account_counts.remember(host, count);
        Ok(count)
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
    type Output = u64;

    async fn run(self, cx: Call<'_>) -> Result<u64, OpsError> {
        let (host, now) = (cx.only_host(None).await?, cx.storage.now());
        Ok(cx.storage.failed_logins().count_last_hour(host, now).await?)
    }
}

/// Large numbers of accounts, each with the time of counting. Databases count row by row: with 100,000 accounts that is
/// most of a page's time.
#[derive(Clone, Default)]
pub struct AccountCounts(Arc<Mutex<HashMap<HostId, (Instant, u64)>>>);

impl AccountCounts {
    fn known(&self, host: HostId) -> Option<u64> {
        let counts = self.0.lock();
        let (at, count) = counts.get(&host)?;
        (at.elapsed() < CACHE_LIFETIME).then_some(*count)
    }

    fn remember(&self, host: HostId, count: u64) {
        if count > UNCACHED_MAX {
            self.0.lock().insert(host, (Instant::now(), count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_counts_are_cached() {
        let counts = AccountCounts::default();
        let host = HostId::new(1);
        counts.remember(host, UNCACHED_MAX);
        assert_eq!(counts.known(host), None);
        counts.remember(host, UNCACHED_MAX + 1);
        assert_eq!(counts.known(host), Some(UNCACHED_MAX + 1));
        assert_eq!(counts.known(HostId::new(2)), None);
    }
}
