//! Validates logins when a session is bound or resumed, and closes sessions whose access was revoked.
//!
//! A *login* is a successful authentication. It becomes stale if, for example, the password changes or the account is
//! locked before the client binds a resource, so it has to be checked again at that point.

use std::{borrow::Cow, sync::Arc, time::Duration};

use protocol::{Condition, Jid, StanzaError, StreamCondition, StreamError};
use storage::{Invalidation, SessionData, SessionStart, Storage, StorageError, with_login_timeout};
use tokio::time::timeout;

use crate::{
    Account, Accounts, ClientInfo, ClusterState, Core, Forwarder, Hosts, Resync, Session, SessionDirectory,
    SessionTable, database_stanza_error, database_timeout::with_database_timeout, peers::frame::Frame, resync,
};

/// How long a Bind 2 (XEP-0386) login waits for all nodes to write their pending messages to the database. If they
/// finish in time, the query that validates the login also reads the archive's first and last messages. Otherwise,
/// those are fetched separately.
const MESSAGE_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Ensures that every session is backed by a valid login.
pub struct AccessControl {
    pub(crate) storage: Storage,
    pub(crate) hosts: Arc<Hosts>,
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) directory: Arc<SessionDirectory>,
    pub(crate) cluster_state: Arc<ClusterState>,
    session_table: Arc<SessionTable>,
    resync: Arc<Resync>,
    forwarder: Arc<Forwarder>,
}

impl AccessControl {
    pub(crate) fn new(core: &Core) -> Self {
        Self {
            storage: core.storage.clone(),
            hosts: core.hosts.clone(),
            accounts: core.accounts.clone(),
            directory: core.directory.clone(),
            cluster_state: core.cluster_state.clone(),
            session_table: core.session_table.clone(),
            resync: core.resync.clone(),
            forwarder: core.forwarder.clone(),
        }
    }

    /// Rejects a session whose login is no longer valid.
    pub(crate) async fn check_login(&self, session: &Session) -> Result<(), StanzaError> {
        match self.is_login_valid(session, &session.client).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(stale_login_error()),
            Err(error) => Err(database_stanza_error("binding a resource", &error)),
        }
    }

    /// Like [`Self::check_login`], but also loads the session's initial data in the same query. Returns `None` for an
    /// anonymous account or during a database outage.
    pub(crate) async fn start_session(&self, session: &Session) -> Result<Option<SessionData>, StanzaError> {
        let account = &session.account;
        if account.is_anonymous {
            return Ok(None);
        }
        let host = self.hosts.id(account.jid.domain()).ok_or_else(stale_login_error)?;
        let accounts = self.storage.accounts();
        // Sample this counter before the query, to detect offline messages that are stored in the meantime.
        let offline_generation = account.offline_generation();
        // Bind 2 reports the last archive ID, and the client must receive every later message. Reading that ID this
        // early is safe if the account has no other session, because every new message is then delivered to this
        // session.
        let prefetch_archive_bounds = session.client.is_bind2
            && self.session_table.is_only_session(session)
            && matches!(
                timeout(
                    MESSAGE_FLUSH_TIMEOUT,
                    self.forwarder.flush_archive(account.id.into(), None)
                )
                .await,
                Ok(Ok(()))
            );

        let start = accounts.start_session(
            host,
            account.jid.as_str(),
            account.id,
            session.credentials_version(),
            prefetch_archive_bounds,
        );
        match with_login_timeout(start).await {
            Ok(SessionStart::Valid(data)) => {
                self.check_device(session, data.revocations_version).await?;
                resync::close_deleted_account_sessions(&self.directory, account);
                session.set_prefetched(&data, offline_generation);
                if account
                    .loaded_profile()
                    .is_some_and(|profile| profile.contacts().version() < data.roster_version)
                {
                    account.invalidate_profile();
                }
                Ok(Some(data))
            }
            Ok(SessionStart::ValidFromCache { revocations_version }) => {
                self.check_device(session, revocations_version).await?;
                // The login was validated from the cache, so recheck it once the database is available again.
                self.resync.request(Invalidation::Access(account.id));
                Ok(None)
            }
            Ok(SessionStart::Rejected) => Err(stale_login_error()),
            Err(error) => Err(database_stanza_error("binding a resource", &error)),
        }
    }

    /// Rejects a session whose device was logged out after the session authenticated.
    ///
    /// `revocations_version` increases whenever any of the account's devices is logged out. If it has not changed since
    /// the login, no query is needed.
    async fn check_device(&self, session: &Session, revocations_version: i64) -> Result<(), StanzaError> {
        if revocations_version <= session.client.revocations_version {
            return Ok(());
        }
        match self.is_device_valid(session).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(stale_login_error()),
            Err(error) => Err(database_stanza_error("binding a resource", &error)),
        }
    }

    /// Checks that the login used to bind or resume a session is still valid: the host is served, the account exists
    /// and is unlocked, the password is unchanged, and the device has not been logged out.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn is_login_valid(&self, session: &Session, client: &ClientInfo) -> Result<bool, StorageError> {
        let account = &session.account;
        if account.is_anonymous {
            return Ok(true);
        }
        let Some((host, localpart)) = self.hosts.id(account.jid.domain()).zip(account.jid.local()) else {
            return Ok(false);
        };

        let accounts = self.storage.accounts();
        let login = accounts.revalidate_login(host, localpart, account.id, client.credentials_version);
        let Some(login) = with_login_timeout(login).await? else {
            return Ok(false);
        };
        Ok(login.revocations_version <= client.revocations_version || self.is_device_valid(session).await?)
    }

    async fn is_device_valid(&self, session: &Session) -> Result<bool, StorageError> {
        let id = session.account.id;
        let access_states = with_login_timeout(self.storage.accounts().access(&[id])).await?;
        Ok(access_states
            .get(&id)
            .is_some_and(|access| !session.is_device_revoked(access)))
    }

    /// Closes the sessions matching `jid` on all nodes, and returns the number closed on this node.
    ///
    /// A full JID matches one session. A bare JID matches all of the account's sessions, as well as its streams that
    /// have not bound a resource yet. To keep one local session open, pass its `Session::generation` as `except`.
    pub fn close_sessions(&self, jid: &Jid, reason: &StreamError, except: Option<u64>) -> usize {
        self.broadcast_close(jid, reason, false);
        self.close_local(jid, reason, except)
    }

    /// Like [`Self::close_sessions`], but only on this node.
    pub(crate) fn close_local(&self, jid: &Jid, reason: &StreamError, except: Option<u64>) -> usize {
        if jid.is_bare()
            && let Some(account) = self.accounts.get_cached(jid.as_str())
        {
            account.close_unbound_streams(i64::MAX);
        }
        let sessions = self.directory.sessions(jid.bare_str());
        let matching = sessions.iter().filter(|session| {
            let is_match = jid.is_bare() || session.jid == *jid;
            is_match && Some(session.generation) != except
        });
        matching.map(|session| session.close(reason.clone())).count()
    }

    /// Asks all peers to close the matching sessions. If `is_account_deleted` is set, they also evict the account from
    /// their caches.
    pub(crate) fn broadcast_close(&self, jid: &Jid, reason: &StreamError, is_account_deleted: bool) {
        self.cluster_state.send_all(&Frame::CloseSessions {
            account: jid.as_str(),
            condition: reason.condition.as_str(),
            text: reason.text.as_deref().unwrap_or_default(),
            is_account_deleted,
        });
    }

    /// Handles a peer's `broadcast_close`.
    pub(crate) fn on_close_sessions(&self, jid: &str, condition: &str, text: &str, is_account_deleted: bool) {
        let Ok(jid) = jid.parse::<Jid>() else { return };
        let condition = StreamCondition::ALL
            .iter()
            .find(|candidate| candidate.as_str() == condition)
            .copied()
            .unwrap_or(StreamCondition::UndefinedCondition);
        let reason = StreamError {
            text: (!text.is_empty()).then(|| Cow::Owned(text.to_owned())),
            ..StreamError::new(condition)
        };
        // The cause may be a password change or a device logout, either of which invalidates the cached login.
        if let Some((host, localpart)) = self.hosts.id(jid.domain()).zip(jid.local()) {
            self.storage.accounts().evict_login(host, localpart);
        }
        self.close_local(&jid, &reason, None);
        if is_account_deleted {
            self.accounts.invalidate_local(&jid);
        }
    }

    /// Looks up the account on whose behalf an API client or component wants to act.
    ///
    /// # Errors
    /// Returns `item-not-found` if the account does not exist, or `forbidden` if it is locked.
    pub async fn delegated_account(&self, jid: &Jid) -> Result<Arc<Account>, StanzaError> {
        let not_found = || StanzaError::with_text(Condition::ItemNotFound, format!("account {jid} not found"));
        let (localpart, host) = jid.local().zip(self.hosts.id(jid.domain())).ok_or_else(not_found)?;
        let found = with_database_timeout(self.storage.accounts().find(host, localpart)).await;
        let found = found.map_err(|error| database_stanza_error("looking up an account", &error))?;
        let found = found.ok_or_else(not_found)?;
        if found.is_locked(self.storage.now()) || found.link.deprovisioned_at.is_some() {
            let text = format!("account {jid} is locked");
            return Err(StanzaError::with_text(Condition::Forbidden, text));
        }
        Ok(self.accounts.get_or_insert(found.id, jid))
    }
}

fn stale_login_error() -> StanzaError {
    StanzaError::with_text(
        Condition::NotAuthorized,
        "the account has changed since you logged in; log in again",
    )
}
