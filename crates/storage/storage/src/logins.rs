//! The account of a client that wants to log in: one query, or memory during an outage of the database.
//!
//! Without the database, an account is taken from the first of these that has it:
//!
//! 1. another node that still reaches the database;
//! 2. the newest that any node has in memory (`login_cache`), if all have answered. A silent one may still reach the
//!    database, and change the account.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::accounts::{COLUMNS, select};
use crate::db::args;
use crate::{
    Account, AccountId, AccountOrigin, Accounts, Credentials, HostId, Lock, OriginKind, SourceLink, StorageError, Token,
};

/// The account data that a login needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// The account's id.
    pub account: AccountId,
    /// The lock that blocks logins, if any. It may have expired.
    pub lock: Option<Lock>,
    /// The SCRAM keys.
    pub credentials: Credentials,
    /// Number of password changes.
    pub credentials_version: i64,
    /// Increases whenever one of the account's devices is logged out.
    pub revocations_version: i64,
    /// See [`Account::link`].
    pub link: SourceLink,
    /// See [`AccountOrigin::young_until`].
    pub young_until: Option<Timestamp>,
    /// Creation time of an account from an import or a directory, if it has never logged in here.
    pub moving_in_since: Option<Timestamp>,
}

impl Login {
    /// Returns `true` if the account is locked at the time `now`.
    #[must_use]
    pub fn is_locked(&self, now: Timestamp) -> bool {
        self.lock.as_ref().is_some_and(|lock| lock.is_in_force(now))
    }
}

/// An account, and the valid tokens of one of its clients, the newest first.
pub type LoginWithTokens = (Arc<Login>, Vec<Token>);

/// Question to other nodes during an outage of the database.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoginQuery {
    host: i64,
    localpart: String,
    /// The client whose tokens are needed.
    client: Option<String>,
}

/// A node's answer to a [`LoginQuery`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LoginAnswer {
    found: Option<(Login, Vec<Token>)>,
    is_from_database: bool,
}

/// Function that asks all other nodes. They answer with [`Accounts::answer_login_query`]; `None` is a node that
/// has not.
pub type AskNodes = Box<dyn Fn(LoginQuery) -> BoxFuture<'static, Vec<Option<LoginAnswer>>> + Send + Sync>;

impl Accounts {
    /// Finds the data for a login. With `use_cache` it may come from memory. That is faster, so an attacker who
    /// measures the time could learn that the account exists. While a database server is away, it comes from memory
    /// in any case.
    #[crate::boxed]
    pub async fn for_login(
        &self,
        host: HostId,
        localpart: &str,
        use_cache: bool,
    ) -> Result<Option<Arc<Login>>, StorageError> {
        if let Some(login) = self.logins.get(host, localpart).filter(|_| use_cache) {
            return Ok(Some(login));
        }
        Ok(self.find_login(host, localpart, None).await?.map(|(login, _)| login))
    }

    /// Like [`Accounts::for_login`], with the tokens of a client (XEP-0484).
    #[crate::boxed]
    pub async fn for_token_login(
        &self,
        host: HostId,
        localpart: &str,
        client: &str,
    ) -> Result<Option<LoginWithTokens>, StorageError> {
        self.find_login(host, localpart, Some(client)).await
    }

    /// Returns the account if an earlier login is still valid: it exists, is not locked, and has the same password.
    /// `credentials_version` is that of [`Login`].
    #[crate::boxed]
    pub async fn valid_login(
        &self,
        host: HostId,
        localpart: &str,
        account: AccountId,
        credentials_version: i64,
    ) -> Result<Option<Arc<Login>>, StorageError> {
        let login = self.for_login(host, localpart, true).await?;
        let now = self.clock.now();
        Ok(login.filter(|login| {
            login.account == account && login.credentials_version == credentials_version && !login.is_locked(now)
        }))
    }

    /// Sets the way to the other nodes. Only the first call counts.
    pub fn connect_nodes(&self, ask: AskNodes) {
        let _ = self.ask_nodes.set(ask);
    }

    /// Answers a node that cannot reach the database.
    #[crate::boxed]
    pub async fn answer_login_query(&self, query: LoginQuery) -> LoginAnswer {
        let (host, localpart, client) = (
            HostId::new(query.host),
            query.localpart.as_str(),
            query.client.as_deref(),
        );
        let read = self.unless_away(self.read_login(host, localpart, client)).await;
        let is_from_database = read.is_ok();
        let found = read.unwrap_or_else(|_| self.remembered(host, localpart, client));
        LoginAnswer {
            found: found.map(|(login, tokens)| (Login::clone(&login), tokens)),
            is_from_database,
        }
    }

    /// During an outage of the database: returns `true` if recent users can log in from memory, and no other node
    /// reaches the database.
    #[crate::boxed]
    pub async fn is_memory_the_best_source(&self) -> bool {
        let nobody = LoginQuery {
            host: 0,
            localpart: String::new(),
            client: None,
        };
        let lacks_database = |answer: Option<LoginAnswer>| answer.is_some_and(|answer| !answer.is_from_database);
        self.logins.is_trusted() && self.ask(nobody).await.into_iter().all(lacks_database)
    }

    /// Forgets what is remembered of an account for an outage, because another node may have changed it.
    pub fn forget_login(&self, host: HostId, localpart: &str) {
        self.logins.forget(host, localpart);
    }

    /// Notes that this node may have missed news of other nodes. If the database is away, nobody can log in from memory
    /// until it is back.
    pub fn distrust_logins(&self) {
        self.logins.note_gap();
    }

    async fn find_login(
        &self,
        host: HostId,
        localpart: &str,
        client: Option<&str>,
    ) -> Result<Option<LoginWithTokens>, StorageError> {
        let error = match self.unless_away(self.read_login(host, localpart, client)).await {
            Err(error) if error.is_transient() && self.db.is_away() => error,
            result => return result,
        };
        let query = LoginQuery {
            host: host.get(),
            localpart: localpart.to_owned(),
            client: client.map(str::to_owned),
        };
        let answers = self.ask(query).await;
        best_source(answers, self.remembered(host, localpart, client), error)
    }

    async fn ask(&self, query: LoginQuery) -> Vec<Option<LoginAnswer>> {
        let Some(ask) = self.ask_nodes.get() else {
            return Vec::new();
        };
        let answers = ask(query).await;
        // Others can change accounts while this node is cut off. Its memory is useless if they lose the database later.
        if answers.iter().flatten().any(|answer| answer.is_from_database) {
            self.logins.note_gap();
        }
        answers
    }

    /// Runs a query, but gives up as soon as a database server is known to be away. If it is known already, the query
    /// has a short time to find out that it is back.
    pub(crate) async fn unless_away<T>(
        &self,
        query: impl Future<Output = Result<T, StorageError>>,
    ) -> Result<T, StorageError> {
        if !self.logins.is_for_outages() {
            return query.await;
        }
        tokio::select! {
            biased;
            result = query => result,
            () = self.db.until_away() => Err(StorageError::timed_out("it has not answered for some seconds")),
        }
    }

    fn remembered(&self, host: HostId, localpart: &str, client: Option<&str>) -> Option<LoginWithTokens> {
        let (login, mut tokens) = self.logins.remembered(host, localpart, client)?;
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
        /// Columns of the credentials, of the origin, of the revocations version, and of the token.
        const FIRST: [usize; 4] = [COLUMNS, COLUMNS + 8, COLUMNS + 11, COLUMNS + 12];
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
        let origin = AccountOrigin::read(row, FIRST[1])?;
        let login = Arc::new(login(
            Account::read(row)?,
            Credentials::read(row, FIRST[0])?,
            origin.as_ref(),
            row.maybe_int(FIRST[2])?.unwrap_or(0),
        ));
        self.logins.insert(generation, host, localpart, &login);
        let mut tokens = Vec::new();
        if let Some(client) = client {
            for row in &rows {
                tokens.extend(Token::read(row, FIRST[3])?);
            }
            tokens.sort_by_key(|token| std::cmp::Reverse(token.id));
            self.logins.insert_tokens(generation, login.account, client, &tokens);
        }
        Ok(Some((login, tokens)))
    }
}

/// Chooses among the answers of the other nodes and this node's memory. Fails with `error` if none can be trusted.
fn best_source(
    answers: Vec<Option<LoginAnswer>>,
    remembered: Option<LoginWithTokens>,
    error: StorageError,
) -> Result<Option<LoginWithTokens>, StorageError> {
    let have_all_answered = answers.iter().all(Option::is_some);
    let mut candidates = Vec::from_iter(remembered);
    for answer in answers.into_iter().flatten() {
        let found = answer.found.map(|(login, tokens)| (Arc::new(login), tokens));
        if answer.is_from_database {
            return Ok(found);
        }
        candidates.extend(found);
    }
    let version = |(login, tokens): &LoginWithTokens| (login.credentials_version, tokens.first().map(|token| token.id));
    let newest = candidates.into_iter().max_by_key(version);
    newest.filter(|_| have_all_answered).map(Some).ok_or(error)
}

fn login(
    account: Account,
    credentials: Credentials,
    origin: Option<&AccountOrigin>,
    revocations_version: i64,
) -> Login {
    let has_moved = origin.is_some_and(|it| matches!(it.source, OriginKind::Import | OriginKind::Directory));
    Login {
        account: account.id,
        lock: account.lock,
        credentials,
        credentials_version: account.credentials_version,
        revocations_version,
        link: account.link,
        young_until: origin.and_then(|origin| origin.young_until),
        moving_in_since: (has_moved && account.last_login.is_none()).then_some(account.created_at),
    }
}
