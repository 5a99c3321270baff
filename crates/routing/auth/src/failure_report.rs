//! Reports failed logins to administrators by logging them and storing each account's most recent failure.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::limits::{Batches, Bound, Limit, Unit};
use protocol::Jid;
use storage::{AccountId, FailedLogin, LoginFailure};
use tokio::runtime::Handle;

use crate::ConnectionInfo;
use crate::account_lookup::AccountLookup;
use crate::authenticator::Inner;
use crate::exchange::Exchange;
use crate::lockout::{Attempt, LoginSource};

/// Minimum interval between database writes. Failures for the same account are coalesced in the meantime.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of accounts per batch. Failures for any others are only logged.
const MAX_ACCOUNTS_PER_BATCH: usize = 256;

/// Stands in for a login name that has no account, since it may be a password typed into the wrong field.
pub const UNKNOWN_ACCOUNT: &str = "(unknown)";

/// Maximum number of failures queued for writing.
pub(crate) const MAX_QUEUED_FAILURES: usize = 10_000;

pub(crate) const QUEUED_FAILURES: Limit = Limit {
    name: "auth_unwritten_failures",
    subject: "Failed logins queued for storage",
    unit: Unit::Count,
    bounds: &[("node", Bound::Fixed(MAX_QUEUED_FAILURES))],
    when_exceeded: "Further failures are logged but not stored.",
};

impl Exchange {
    /// Reports why this login failed.
    pub(crate) fn report_failure(&self, lookup: &AccountLookup, reason: LoginFailure) {
        let account = lookup.found.as_ref().map(|found| found.login.account);
        self.inner
            .report_failure(&self.connection, &lookup.name, account, reason);
    }
}

impl Inner {
    /// Reports a failed login. `name` is the localpart supplied by the client.
    pub(crate) fn report_failure(
        self: &Arc<Self>,
        connection: &ConnectionInfo,
        name: &str,
        account: Option<AccountId>,
        reason: LoginFailure,
    ) {
        self.log_failure(connection, name, account, reason);
        connection.notes.fail_reported(reason);
        if let Some(account) = account {
            self.store_failure(account, reason, connection.address, connection.software.clone());
        }
    }

    /// Queues a failure to be stored as the account's most recent one.
    pub(crate) fn store_failure(
        self: &Arc<Self>,
        account: AccountId,
        reason: LoginFailure,
        address: IpAddr,
        client: Option<String>,
    ) {
        // Connections may be dropped after the runtime has shut down.
        let Ok(runtime) = Handle::try_current() else { return };
        let login = FailedLogin {
            at: self.clock.now(),
            reason,
            address: address.to_canonical().to_string(),
            client,
        };
        if let Some(batches) = self.failure_reports.add((account, login), 1) {
            runtime.spawn(write_batches(Arc::clone(self), batches));
        }
    }

    /// Logs a failure, rate-limited per account and IP address.
    fn log_failure(&self, connection: &ConnectionInfo, name: &str, account: Option<AccountId>, reason: LoginFailure) {
        let attempt = Attempt {
            source: LoginSource::new(connection.kind, connection.address),
            target: self.lockout.target(&connection.host, name),
        };
        if !self.lockout.should_log(attempt, self.clock.now()) {
            return;
        }
        // fail2ban filters expect this field in every line.
        let jid = account.and_then(|_| Jid::from_parts(Some(name), &connection.host, None).ok());
        let account = jid.as_ref().map_or(UNKNOWN_ACCOUNT, Jid::as_str);
        let address = connection.address;
        let login = connection.kind;
        let client = connection.software.as_deref().unwrap_or_default();
        tracing::info!(target: "auth", account, %address, %login, client, "login failed: {reason}");
    }
}

async fn write_batches(inner: Arc<Inner>, batches: Batches<(AccountId, FailedLogin)>) {
    for failures in batches {
        for (account, (login, count)) in by_account(failures) {
            // The account may have been deleted in the meantime.
            if let Err(error) = inner.storage.failed_logins().add(account, &login, count).await {
                tracing::debug!(target: "auth", %error, "failed to store a login failure");
            }
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}

/// Reduces a batch to each account's latest failure and failure count.
fn by_account(failures: Vec<(AccountId, FailedLogin)>) -> HashMap<AccountId, (FailedLogin, u32)> {
    let mut accounts = HashMap::new();
    for (account, login) in failures {
        let previous_count = accounts.remove(&account).map_or(0, |(_, count)| count);
        if accounts.len() < MAX_ACCOUNTS_PER_BATCH {
            accounts.insert(account, (login, previous_count + 1));
        }
    }
    accounts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(at: i64) -> FailedLogin {
        FailedLogin {
            at: storage::time(at),
            reason: LoginFailure::WrongPassword,
            address: "192.0.2.1".to_owned(),
            client: None,
        }
    }

    #[test]
    fn batch_coalesces_failures_and_caps_accounts() {
        let accounts = (0..1000).chain([0]).map(AccountId::new);
        let failures = by_account(accounts.zip((0..).map(login)).collect());
        assert_eq!(failures.len(), MAX_ACCOUNTS_PER_BATCH);
        assert_eq!(failures[&AccountId::new(0)], (login(1000), 2));
    }
}
