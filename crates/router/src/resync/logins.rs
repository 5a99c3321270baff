//! Ends sessions whose login the database no longer backs, and evicts deleted accounts from the cache.

use async_trait::async_trait;
use protocol::{StreamCondition, StreamError};
use storage::{AccountAccess, Changed, Storage, StorageError};

use super::{Holder, Stale};
use crate::{Account, Context, Directory, Session, database_timeout::within_timeout};

/// Flag of a session that a resync has closed.
pub(crate) const REVOKED: &str = "revoked";
/// Number of accounts that are read within one database timeout.
const BATCH_SIZE: usize = 250;

pub(super) struct Logins;

#[derive(Clone, Copy)]
enum Revocation {
    Deleted,
    Locked,
    DeviceLoggedOut,
    CredentialsChanged,
}

#[async_trait]
impl Holder for Logins {
    async fn resync(&self, cx: &Context, stale: &Stale) -> Result<(), StorageError> {
        let mut outdated = Vec::new();
        for accounts in stale.accounts(cx, Changed::Access).chunks(BATCH_SIZE) {
            // Listed before the read, so that no session is judged by a state older than its login.
            let sessions: Vec<_> = accounts.iter().map(|account| cx.sessions(&account.jid)).collect();
            let ids: Vec<_> = accounts.iter().map(|account| account.id).collect();
            let stored = within_timeout(cx.storage().accounts().access(&ids)).await?;

            for (account, mut sessions) in accounts.iter().zip(sessions) {
                let access = stored.get(&account.id);
                let access = access.filter(|access| account.jid.local() == Some(access.localpart.as_str()));
                if access.is_none() {
                    cx.router.accounts().evict(account);
                }
                sessions.retain(|session| session.account.id == account.id);
                for session in sessions {
                    match Revocation::of(&session, access) {
                        Some(Revocation::CredentialsChanged) => outdated.push(session),
                        Some(revocation) => revocation.close(&session),
                        None => {}
                    }
                }
            }
        }

        let mut result = Ok(());
        for session in outdated {
            result = result.and(within_timeout(recheck(cx.storage(), &session)).await);
            if result.is_err() && cx.storage().is_away() {
                break;
            }
        }
        result
    }
}

/// Closes a session with outdated credentials, unless it turns out to have changed the password itself.
async fn recheck(storage: &Storage, session: &Session) -> Result<(), StorageError> {
    let _credentials = session.credentials_lock().await;
    let stored = storage.accounts().access(&[session.account.id]).await?;
    if let Some(revocation) = Revocation::of(session, stored.get(&session.account.id)) {
        revocation.close(session);
    }
    Ok(())
}

/// Closes the sessions of a deleted account whose name now belongs to `account`, without waiting for the next poll.
pub(crate) fn close_predecessors(directory: &Directory, account: &Account) {
    for session in directory.sessions(account.jid.as_str()) {
        if session.account.id != account.id {
            Revocation::Deleted.close(&session);
        }
    }
}

impl Revocation {
    fn of(session: &Session, access: Option<&AccountAccess>) -> Option<Self> {
        let Some(access) = access else {
            return Some(Self::Deleted);
        };
        let client = &session.client;
        if access.is_locked {
            Some(Self::Locked)
        } else if access.is_device_revoked(&client.id, session.resource(), client.revocations_version) {
            Some(Self::DeviceLoggedOut)
        } else if access.credentials_version != session.credentials_version() {
            Some(Self::CredentialsChanged)
        } else {
            None
        }
    }

    fn close(self, session: &Session) {
        let (condition, text) = match self {
            Self::Deleted => (StreamCondition::NotAuthorized, "the account has been deleted"),
            Self::Locked => (StreamCondition::NotAuthorized, "the account is locked"),
            Self::DeviceLoggedOut => (StreamCondition::NotAuthorized, "this device was logged out"),
            // RFC 6120 §4.9.3.16: the client should log in again.
            Self::CredentialsChanged => (StreamCondition::Reset, "the password has been changed"),
        };
        session.set_flag(REVOKED);
        session.close(StreamError::with_text(condition, text));
    }
}
