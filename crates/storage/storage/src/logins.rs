//! Account lookup for logins: normally a single query, with a fallback for database outages.
//!
//! When the database is unreachable, the account comes from, in order of preference:
//!
//! 1. A peer that can still reach the database.
//! 2. The newest copy in any node's `login_cache`, but only if every peer has responded. An unresponsive peer might
//!    still reach the database and modify the account.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::accounts::{COLUMN_COUNT, select};
use crate::db::args;
use crate::{
    Account, AccountId, AccountOrigin, Accounts, BackendLink, Credentials, HostId, Lock, OriginKind, StorageError,
    Token,
};

/// The account data needed to authenticate a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The account being logged in to.
    pub account: AccountId,
    /// The lock that blocks logins, if any. It may have expired.
    pub lock: Option<Lock>,
    /// The SCRAM keys.
    pub credentials: Credentials,
    /// Increases whenever the password changes or all existing logins are invalidated for another reason.
    pub credentials_version: i64,
    /// Increases whenever one of the account's devices is logged out.
    pub revocations_version: i64,
    /// The account's link to its authentication backend. See [`Account::link`].
    pub link: BackendLink,
    /// Until when the restrictions on new accounts apply. See [`AccountOrigin::new_account_limits_until`].
    pub new_account_limits_until: Option<Timestamp>,
    /// Creation time, if the account came from an import or a directory and has never logged in to this server.
    pub imported_at: Option<Timestamp>,
}

impl Login {
    /// Returns `true` if the account is locked at `now`.
    #[must_use]
    pub fn is_locked(&self, now: Timestamp) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.is_active(now))
    }
}

/// Login data together with one client's valid tokens, newest first.
pub type LoginWithTokens = (Arc<Login>, Vec<Token>);

/// Request for login data, sent to peers during a database outage.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoginQuery {
    host: i64,
    localpart: String,
    /// The client whose tokens are needed.
    client: Option<String>,
}

/// A peer's response to a [`LoginQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LoginResponse {
    found: Option<(Login, Vec<Token>)>,
    is_from_database: bool,
}

/// Sends a query to all peers, which handle it with [`Accounts::handle_login_query`]. Yields `None` for each peer that
/// did not respond.
pub type QueryPeers = Box<dyn Fn(LoginQuery) -> BoxFuture<'static, Vec<Option<LoginResponse>>> + Send + Sync>;

impl Accounts {
    /// Looks up the data needed to authenticate an account.
    ///
    /// With `use_cache`, the result may come from the cache, which creates a timing side channel that can reveal that
    /// the account exists. During a database server outage, the cache is used regardless.
    #[crate::boxed]
    pub async fn login_data(
        &self,
        host: HostId,
        localpart: &str,
        use_cache: bool,
    ) -> Result<Option<Arc<Login>>, StorageError> {
        if use_cache && let Some(login) = self.logins.get(host, localpart) {
            return Ok(Some(login));
        }
        Ok(self.find_login(host, localpart, None).await?.map(|(login, _)| login))
    }

    /// Like [`Accounts::login_data`], but also returns the client's tokens (XEP-0484).
    #[crate::boxed]
    pub async fn login_data_with_tokens(
        &self,
        host: HostId,
        localpart: &str,
        client: &str,
    ) -> Result<Option<LoginWithTokens>, StorageError> {
        self.find_login(host, localpart, Some(client)).await
    }

    /// Revalidates an earlier login. Returns the account if it still exists, is not locked and has the same password,
    /// according to the `credentials_version` from the original [`Login`].
    #[crate::boxed]
    pub async fn revalidate_login(
        &self,
        host: HostId,
        localpart: &str,
        account: AccountId,
        credentials_version: i64,
    ) -> Result<Option<Arc<Login>>, StorageError> {
        let login = self.login_data(host, localpart, true).await?;
        let now = self.clock.now();
        Ok(login.filter(|login| {
            login.account == account && login.credentials_version == credentials_version && !login.is_locked(now)
        }))
    }

    /// Installs the function used to query peers. Subsequent calls have no effect.
    pub fn connect_peers(&self, query_peers: QueryPeers) {
        let _ = self.query_peers.set(query_peers);
    }

    /// Handles a query from a peer that cannot reach the database.
    #[crate::boxed]
    pub async fn handle_login_query(&self, query: LoginQuery) -> LoginResponse {
        let host = HostId::new(query.host);
        let localpart = query.localpart.as_str();
        let client = query.client.as_deref();
        let read = self.cancel_on_outage(self.read_login(host, localpart, client)).await;
        let is_from_database = read.is_ok();
        let found = read.unwrap_or_else(|_| self.cached_login(host, localpart, client));
        LoginResponse {
            found: found.map(|(login, tokens)| (Login::clone(&login), tokens)),
            is_from_database,
        }
    }

    /// Returns whether logins are being served from the cache during a database outage. This requires that the cache is
    /// current, and that every peer confirms that it cannot reach the database either.
    #[crate::boxed]
    pub async fn is_serving_cached_logins(&self) -> bool {
        let probe = LoginQuery {
            host: 0,
            localpart: String::new(),
            client: None,
        };
        let lacks_database =
            |response: Option<LoginResponse>| response.is_some_and(|response| !response.is_from_database);
        self.logins.is_trusted() && self.query_all_peers(probe).await.into_iter().all(lacks_database)
    }

    /// Evicts an account from the outage cache because a peer may have changed it.
    pub fn evict_login(&self, host: HostId, localpart: &str) {
        self.logins.evict(host, localpart);
    }

    /// Records that this node may have missed notifications from peers. During a database outage, this disables cached
    /// logins until the database is reachable again.
    pub fn mark_login_cache_stale(&self) {
        self.logins.mark_stale();
    }

    async fn find_login(
        &self,
        host: HostId,
        localpart: &str,
        client: Option<&str>,
    ) -> Result<Option<LoginWithTokens>, StorageError> {
        let error = match self.cancel_on_outage(self.read_login(host, localpart, client)).await {
            Err(error) if error.is_transient() && self.db.is_unavailable() => error,
            result => return result,
        };
        let query = LoginQuery {
            host: host.get(),
            localpart: localpart.to_owned(),
            client: client.map(str::to_owned),
        };
        let responses = self.query_all_peers(query).await;
        best_source(responses, self.cached_login(host, localpart, client), error)
    }

    async fn query_all_peers(&self, query: LoginQuery) -> Vec<Option<LoginResponse>> {
        let Some(query_peers) = self.query_peers.get() else {
            return Vec::new();
        };
        let responses = query_peers(query).await;
        // A peer that can reach the database can also change accounts without this node noticing. Stop trusting the
        // local cache, so that it is not used if that peer later loses the database too.
        if responses.iter().flatten().any(|response| response.is_from_database) {
            self.logins.mark_stale();
        }
        responses
    }

    /// Runs a query, failing as soon as the database server is known to be unreachable. During a known outage, the
    /// query gets a short grace period to detect recovery.
    pub(crate) async fn cancel_on_outage<T>(
        &self,
        query: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        if !self.logins.is_for_outages() {
            return query.await;
        }
        tokio::select! {
            biased;
            result = query => result,
            () = self.db.wait_for_outage() => Err(StorageError::timed_out("no response for several seconds")),
        }
    }

    fn cached_login(&self, host: HostId, localpart: &str, client: Option<&str>) -> Option<LoginWithTokens> {
        let (login, mut tokens) = self.logins.get_during_outage(host, localpart, client)?;
        tokens.retain(|token| token.expires_at > self.clock.now());
        Some((login, tokens))
    }

    async fn read_login(
        &self,
        host: HostId,
        localpart: &str,
        client: Option<&str>,
    ) -> Result<Option<LoginWithTokens>, StorageError> {
        macro_rules! login {
            ($tokens:literal, $join:literal) => {
                select!(
                    concat!(
                        ", sha1_salt, sha1_iterations, sha1_stored_key, sha1_server_key, sha256_salt, sha256_iterations, \
                         sha256_stored_key, sha256_server_key, source, invited_by, young_until, \
                         (SELECT MAX(r.version + 0) FROM device_revocations r WHERE r.account_id = accounts.id)",
                        $tokens
                    ),
                    concat!("LEFT JOIN account_origins ON account_id = id ", $join, "WHERE host_id = ? AND localpart = ?")
                )
            };
        }
        const FIND: &str = login!("", "");
        const WITH_TOKENS: &str = login!(
            ", token, mechanism, secret, expires_at, counter, issued_at",
            "LEFT JOIN (SELECT id AS token, account_id AS owner, mechanism, secret, expires_at, counter, \
             created_at AS issued_at, client FROM tokens) t ON owner = id AND client = ? AND expires_at > ? "
        );
        /// Index of the first column for the credentials, origin, revocations version and token, respectively.
        const OFFSETS: [usize; 4] = [COLUMN_COUNT, COLUMN_COUNT + 8, COLUMN_COUNT + 11, COLUMN_COUNT + 12];

        let generation = self.logins.generation();
        let rows = match client {
            None => self.db.rows(FIND, args![host.get(), localpart]).await?,
            Some(client) => {
                self.db
                    .rows(WITH_TOKENS, args![client, self.clock.now(), host.get(), localpart])
                    .await?
            }
        };
        let Some(row) = rows.first() else { return Ok(None) };

        let origin = AccountOrigin::read(row, OFFSETS[1])?;
        let login = Arc::new(build_login(
            Account::read(row)?,
            Credentials::read(row, OFFSETS[0])?,
            origin.as_ref(),
            row.maybe_int(OFFSETS[2])?.unwrap_or(0),
        ));
        self.logins.insert(generation, host, localpart, &login);

        let mut tokens = Vec::new();
        if let Some(client) = client {
            for row in &rows {
                tokens.extend(Token::read(row, OFFSETS[3])?);
            }
            tokens.sort_by_key(|token| std::cmp::Reverse(token.id));
            self.logins.insert_tokens(generation, login.account, client, &tokens);
        }
        Ok(Some((login, tokens)))
    }
}

/// Picks the most authoritative result from the peers' responses and the local cache. Fails with `error` if none can be
/// trusted.
fn best_source(
    responses: Vec<Option<LoginResponse>>,
    cached: Option<LoginWithTokens>,
    error: StorageError,
) -> Result<Option<LoginWithTokens>, StorageError> {
    let all_responded = responses.iter().all(Option::is_some);
    let mut candidates = Vec::from_iter(cached);
    for response in responses.into_iter().flatten() {
        let found = response.found.map(|(login, tokens)| (Arc::new(login), tokens));
        if response.is_from_database {
            return Ok(found);
        }
        candidates.extend(found);
    }
    if !all_responded {
        return Err(error);
    }

    let version = |(login, tokens): &LoginWithTokens| (login.credentials_version, tokens.first().map(|token| token.id));
    let newest = candidates.into_iter().max_by_key(version);
    newest.map(Some).ok_or(error)
}

fn build_login(
    account: Account,
    credentials: Credentials,
    origin: Option<&AccountOrigin>,
    revocations_version: i64,
) -> Login {
    let is_imported = origin.is_some_and(|origin| matches!(origin.source, OriginKind::Import | OriginKind::Directory));
    Login {
        account: account.id,
        lock: account.lock,
        credentials,
        credentials_version: account.credentials_version,
        revocations_version,
        link: account.link,
        new_account_limits_until: origin.and_then(|origin| origin.new_account_limits_until),
        imported_at: (is_imported && account.last_login.is_none()).then_some(account.created_at),
    }
}
