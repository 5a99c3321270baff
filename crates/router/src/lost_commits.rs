//! Accounts and sessions after a failover of the database that has lost commits.

use std::{cmp::Reverse, time::Duration};

use protocol::{StreamCondition, StreamError};

use crate::{Router, Session};

impl Router {
    /// Handles that a failover of the database has lost commits. Accounts in memory are read again, and sessions end if
    /// the database does not know their login: a new account could get the number of a lost one.
    pub async fn on_commits_lost(&self) {
        for account in self.accounts().all() {
            account.invalidate_profile();
            if !self.directory().has(account.jid.as_str()) && account.in_flight().is_idle() {
                self.accounts().forget(&account.jid);
            }
        }
        let mut sessions = self.directory().all();
        // Lost accounts are the newest.
        sessions.sort_unstable_by_key(|session| Reverse(session.account.id));
        for session in sessions {
            // Versions of the roster may be given again. No roster has this one, so pushes make clients load it anew.
            *session.account.push_lock().await = Some(0);
            if self.is_login_lost(&session).await {
                let text = "the server has lost a recent change of this account; log in again";
                session.close(StreamError::with_text(StreamCondition::NotAuthorized, text));
                self.accounts().forget(&session.account.jid);
            }
        }
    }

    /// Asks until the database answers. After a failover it is often busy.
    async fn is_login_lost(&self, session: &Session) -> bool {
        const RETRY_DELAY: Duration = Duration::from_secs(1);
        loop {
            match self
                .is_login_valid(&session.account, session.credentials_version())
                .await
            {
                Err(error) if error.is_transient() => tokio::time::sleep(RETRY_DELAY).await,
                result => return matches!(result, Ok(false)),
            }
        }
    }
}
