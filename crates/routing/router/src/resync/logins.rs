//! Closes sessions whose login is no longer valid according to the database, and evicts deleted accounts from the
//! cache.

use async_trait::async_trait;
use protocol::{Jid, StreamCondition, StreamError};
use storage::{AccountAccess, AccountId, Invalidation, Storage, StorageError};

use super::{ResyncHandler, StaleSet};
use crate::{
    AccessControl, Account, Context, Session, SessionDirectory, database_timeout::with_database_timeout,
    peers::frame::Frame,
};

/// Flag set on a session that was closed because its access was revoked.
pub(crate) const REVOKED_FLAG: &str = "revoked";
/// Number of accounts that are read within one database timeout.
const BATCH_SIZE: usize = 250;

pub(super) struct LoginResync;

#[derive(Clone, Copy)]
enum Revocation {
    Deleted,
    Locked,
    /// The user is no longer active in the authentication backend.
    Deprovisioned,
    DeviceLoggedOut,
    CredentialsChanged,
}

#[async_trait]
impl ResyncHandler for LoginResync {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        let mut outdated = Vec::new();
        for accounts in stale.accounts(cx, Invalidation::Access).chunks(BATCH_SIZE) {
            // Collect the sessions before the query, so that none is checked against state older than its login.
            let sessions: Vec<_> = accounts.iter().map(|account| cx.local_sessions(&account.jid)).collect();
            let ids: Vec<_> = accounts.iter().map(|account| account.id).collect();
            let stored = with_database_timeout(cx.storage().accounts().access(&ids)).await?;

            for (account, mut sessions) in accounts.iter().zip(sessions) {
                let access = stored.get(&account.id);
                let access = access.filter(|access| account.jid.local() == Some(access.localpart.as_str()));
                if access.is_none() {
                    cx.router.accounts().evict(account);
                }
                close_unbound(account, access);
                sessions.retain(|session| session.account.id == account.id);
                for session in sessions {
                    match Revocation::for_session(&session, access) {
                        Some(Revocation::CredentialsChanged) => outdated.push(session),
                        Some(revocation) => revocation.close(&session),
                        None => {}
                    }
                }
            }
        }

        let mut result = Ok(());
        for session in outdated {
            result = result.and(with_database_timeout(recheck(cx.storage(), &session)).await);
            if result.is_err() && cx.storage().is_unavailable() {
                break;
            }
        }
        result
    }
}

impl AccessControl {
    /// Enforces a committed [revocation](storage::RevocationEvent) immediately, instead of at the next journal poll.
    ///
    /// The notification to peers includes the account's state, in case they cannot reach the database.
    /// `exempt_session` is the generation (node-local ID) of the session that requested the change, if any. It stays
    /// open until the next poll, so that it can still receive the response to its request.
    pub async fn access_changed(&self, account: &Jid, id: AccountId, exempt_session: Option<u64>) {
        self.accounts.reload_profile(account.as_str());
        let access = match with_database_timeout(self.storage.accounts().access(&[id])).await {
            Ok(mut stored) => stored.remove(&id),
            Err(error) => {
                tracing::warn!(target: "router", %error, "failed to read revocation; closing all of the account's sessions");
                self.close_sessions(account, &StreamError::new(StreamCondition::Reset), exempt_session);
                return;
            }
        };

        self.cluster_state.send_all(&Frame::AccessChanged {
            account: account.as_str(),
            id,
            access: access.as_ref().map(AccountAccess::truncated),
        });
        self.close_revoked(account, id, access.as_ref(), exempt_session);
    }

    pub(crate) fn on_access_changed(&self, account: &str, id: AccountId, access: Option<&AccountAccess>) {
        let Ok(account) = account.parse::<Jid>() else { return };
        if let Some((host, localpart)) = self.hosts.id(account.domain()).zip(account.local()) {
            self.storage.accounts().evict_login(host, localpart);
        }
        self.close_revoked(&account, id, access, None);
    }

    fn close_revoked(&self, account: &Jid, id: AccountId, access: Option<&AccountAccess>, exempt_session: Option<u64>) {
        if let Some(cached) = self.accounts.get_cached(account.as_str())
            && cached.id == id
        {
            close_unbound(&cached, access);
        }
        for session in self.directory.sessions(account.as_str()) {
            // The client may have logged in with even newer credentials before this notification arrived.
            let is_newer = access.is_some_and(|access| session.credentials_version() > access.credentials_version);
            if session.account.id != id || is_newer || Some(session.generation) == exempt_session {
                continue;
            }
            if let Some(revocation) = Revocation::for_session(&session, access) {
                revocation.close(&session);
            }
        }
    }
}

/// Closes the account's streams that have authenticated with revoked credentials but not yet bound a resource. This
/// only frees connections early, since binding and resumption validate the login themselves.
fn close_unbound(account: &Account, access: Option<&AccountAccess>) {
    let unlocked = access.filter(|access| !access.is_locked);
    account.close_unbound_streams(unlocked.map_or(i64::MAX, |access| access.credentials_version));
}

/// Closes a session with outdated credentials, unless it turns out to have changed the password itself.
async fn recheck(storage: &Storage, session: &Session) -> Result<(), StorageError> {
    let _credentials = session.credentials_lock().await;
    let stored = storage.accounts().access(&[session.account.id]).await?;
    if let Some(revocation) = Revocation::for_session(session, stored.get(&session.account.id)) {
        revocation.close(session);
    }
    Ok(())
}

/// Closes the sessions of a deleted account whose name now belongs to `account`, without waiting for the next poll.
pub(crate) fn close_deleted_account_sessions(directory: &SessionDirectory, account: &Account) {
    for session in directory.sessions(account.jid.as_str()) {
        if session.account.id != account.id {
            Revocation::Deleted.close(&session);
        }
    }
}

impl Revocation {
    fn for_session(session: &Session, access: Option<&AccountAccess>) -> Option<Self> {
        let Some(access) = access else {
            return Some(Self::Deleted);
        };
        let is_outdated = access.credentials_version != session.credentials_version();
        if access.is_locked {
            Some(Self::Locked)
        } else if session.is_device_revoked(access) {
            Some(Self::DeviceLoggedOut)
        } else if is_outdated && access.is_deprovisioned {
            Some(Self::Deprovisioned)
        } else if is_outdated {
            Some(Self::CredentialsChanged)
        } else {
            None
        }
    }

    fn close(self, session: &Session) {
        let (condition, text) = match self {
            Self::Deleted => (StreamCondition::NotAuthorized, "the account has been deleted"),
            Self::Locked => (StreamCondition::NotAuthorized, "the account is locked"),
            Self::Deprovisioned => (
                StreamCondition::NotAuthorized,
                "your organization has no active account with this name",
            ),
            Self::DeviceLoggedOut => (StreamCondition::NotAuthorized, "this device was logged out"),
            // RFC 6120 §4.9.3.16: the client should log in again.
            Self::CredentialsChanged => (StreamCondition::Reset, "the password has been changed"),
        };
        session.set_flag(REVOKED_FLAG);
        session.close(StreamError::with_text(condition, text));
    }
}
