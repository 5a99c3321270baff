//! User search (XEP-0055) over localparts and vCard names.

use std::collections::HashMap;

use crate::db::{Row, Sql, Transaction, Value, args, repeat_rows};
use crate::{Account, AccountId, HostId, StorageError, Vcards};

/// A user's first name, last name, nickname and email address. Missing fields are empty.
pub type VcardNames = [String; 4];

/// A user search. Terms match as case-insensitive substrings, with `*` and spaces acting as wildcards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserSearchQuery {
    /// Terms for the first name, last name, nickname and email address, all of which must match. The first two are both
    /// matched against the user's full name. If a user has no full name or nickname, the localpart is matched instead.
    pub names: VcardNames,
    /// Alternative terms, as `[localpart, full name or nickname, email address]`. If any are set, at least one must
    /// match.
    pub any_of: [Option<String>; 3],
    /// Whether to include accounts that have no vCard.
    pub without_vcard: WithoutVcard,
}

/// Selects which accounts without a vCard a search can return. Locked ones are always excluded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WithoutVcard {
    /// Exclude them all.
    #[default]
    Hidden,
    /// Include only the one with this localpart.
    Named(String),
    /// Include them all.
    Shown,
}

/// A user search result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserSearchResult {
    /// The matching account.
    pub account: AccountId,
    /// The account's localpart.
    pub localpart: String,
    /// The names from the account's vCard.
    pub names: VcardNames,
}

/// Maximum stored length of a name, in bytes. Longer names are truncated.
const MAX_NAME_BYTES: usize = 255;

/// Number of accounts per lookup query, matching one page of an account list.
const ACCOUNTS_PER_QUERY: usize = 50;

/// Builds the upsert for `vcard_names`. `$conflict` is the database-specific conflict clause.
macro_rules! upsert {
    ($conflict:literal) => {
        concat!(
            "INSERT INTO vcard_names (account_id, first_name, last_name, nickname, email, \
             first_name_folded, last_name_folded, nickname_folded, email_folded) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ",
            $conflict
        )
    };
}

/// Builds the query for vCards with avatars from database-specific length and substring position expressions.
macro_rules! with_avatars {
    ($size:literal, $position:literal) => {
        concat!(
            "SELECT account_id, ",
            $size,
            " FROM vcards WHERE ",
            $position,
            " > 0 AND account_id IN (",
            repeat_rows!("?"),
            ", ",
            repeat_rows!("?"),
            ")"
        )
    };
}

/// A pattern that matches nothing: neither XML nor a JID can contain this character.
const NO_MATCH: &str = "\u{1}";

/// Builds the search query. `$full_name` is the database-specific concatenation of first and last name.
macro_rules! search {
    ($full_name:literal) => {
        concat!(
            "SELECT id, localpart, first_name, last_name, nickname, email FROM (\
             SELECT a.id, a.localpart, COALESCE(n.first_name, '') AS first_name, \
             COALESCE(n.last_name, '') AS last_name, COALESCE(n.nickname, '') AS nickname, \
             COALESCE(n.email, '') AS email, COALESCE(",
            $full_name,
            ", ' ') AS full_name, COALESCE(n.nickname_folded, '') AS nick, COALESCE(n.email_folded, '') AS mail \
             FROM accounts a LEFT JOIN vcard_names n ON n.account_id = a.id WHERE a.host_id = ? AND a.id > ? \
             AND a.left_source_at IS NULL \
             AND (n.account_id IS NOT NULL OR (a.locked = 0 AND a.localpart LIKE ? ESCAPE '!'))) people \
             WHERE COALESCE(NULLIF(full_name, ' '), localpart) LIKE ? ESCAPE '!' \
             AND COALESCE(NULLIF(full_name, ' '), localpart) LIKE ? ESCAPE '!' \
             AND COALESCE(NULLIF(nick, ''), localpart) LIKE ? ESCAPE '!' AND mail LIKE ? ESCAPE '!' \
             AND (localpart LIKE ? ESCAPE '!' OR full_name LIKE ? ESCAPE '!' OR nick LIKE ? ESCAPE '!' \
             OR mail LIKE ? ESCAPE '!') ORDER BY id LIMIT ?"
        )
    };
}

impl Vcards {
    /// Indexes the names from an account's vCard, which must already be stored.
    #[crate::boxed]
    pub async fn set_names(&self, account: AccountId, names: &VcardNames) -> Result<(), StorageError> {
        let folded = fold(names);
        let values = values(account, names, &folded);
        self.db.execute(SET, &values).await.map(|_| ())
    }

    /// Returns the vCard names for `accounts`, omitting those without a vCard.
    #[crate::boxed]
    pub async fn names_by_account(&self, accounts: &[Account]) -> Result<HashMap<AccountId, VcardNames>, StorageError> {
        const NAMES: &str = concat!(
            "SELECT account_id, first_name, last_name, nickname, email FROM vcard_names WHERE account_id IN (",
            repeat_rows!("?"),
            ", ",
            repeat_rows!("?"),
            ")"
        );
        let rows = self.query_chunked(NAMES, accounts).await?;
        let read = |row: &Row| {
            Ok((
                row.account(0)?,
                [row.text(1)?, row.text(2)?, row.text(3)?, row.text(4)?],
            ))
        };
        rows.iter().map(read).collect()
    }

    /// Returns the accounts whose vCard appears to contain an avatar, mapped to the vCard's size in bytes.
    #[crate::boxed]
    pub async fn with_avatars(&self, accounts: &[Account]) -> Result<HashMap<AccountId, u64>, StorageError> {
        const SIZES: Sql = Sql::per_dialect(
            with_avatars!("length(xml)", "instr(xml, CAST('</BINVAL>' AS blob))"),
            with_avatars!(
                "CAST(length(xml) AS bigint)",
                "position(CAST('</BINVAL>' AS bytea) IN xml)"
            ),
            with_avatars!("CAST(LENGTH(xml) AS SIGNED)", "INSTR(xml, '</BINVAL>')"),
        );
        let rows = self.query_chunked(SIZES, accounts).await?;
        rows.iter()
            .map(|row| Ok((row.account(0)?, row.int(1)?.unsigned_abs())))
            .collect()
    }

    /// Runs a query once per chunk of [`ACCOUNTS_PER_QUERY`] accounts and concatenates the results.
    async fn query_chunked(&self, sql: impl Into<Sql>, accounts: &[Account]) -> Result<Vec<Row>, StorageError> {
        let sql = sql.into();
        let mut rows = Vec::new();
        for chunk in accounts.chunks(ACCOUNTS_PER_QUERY) {
            // Pad a short chunk with its last account so that one prepared statement suffices.
            let account = |index: usize| Value::from(chunk[index.min(chunk.len() - 1)].id);
            let values: Vec<Value<'_>> = (0..ACCOUNTS_PER_QUERY).map(account).collect();
            rows.extend(self.db.rows(sql, &values).await?);
        }
        Ok(rows)
    }

    /// Searches a host's accounts. Returns up to `limit` matches in ID order, starting after `after`.
    #[crate::boxed]
    pub async fn search(
        &self,
        host: HostId,
        query: &UserSearchQuery,
        after: Option<AccountId>,
        limit: u32,
    ) -> Result<Vec<UserSearchResult>, StorageError> {
        const SEARCH: Sql = Sql::with_mysql(
            search!("n.first_name_folded || ' ' || n.last_name_folded"),
            search!("CONCAT(n.first_name_folded, ' ', n.last_name_folded)"),
        );
        let without_vcard = match &query.without_vcard {
            WithoutVcard::Hidden => NO_MATCH.to_owned(),
            WithoutVcard::Named(localpart) => like_literal(truncate(localpart)),
            WithoutVcard::Shown => like_pattern(""),
        };
        let [first, last, nickname, email] = query.names.each_ref().map(|text| like_pattern(text));
        let has_any = query.any_of.iter().any(Option::is_some);
        let [any_localpart, any_name, any_email] = query.any_of.each_ref().map(|text| match text {
            Some(text) => like_pattern(text),
            None if has_any => NO_MATCH.to_owned(),
            None => like_pattern(""),
        });

        let values = args![
            host.get(),
            after.map_or(0, AccountId::get),
            without_vcard.as_str(),
            first.as_str(),
            last.as_str(),
            nickname.as_str(),
            email.as_str(),
            any_localpart.as_str(),
            any_name.as_str(),
            any_name.as_str(),
            any_email.as_str(),
            i64::from(limit)
        ];
        let rows = self.db.rows(SEARCH, values).await?;
        rows.iter().map(UserSearchResult::read).collect()
    }
}

impl Transaction {
    /// Indexes the names from a new account's vCard.
    pub(crate) async fn add_names(&mut self, account: AccountId, names: &VcardNames) -> Result<(), StorageError> {
        let folded = fold(names);
        let values = values(account, names, &folded);
        self.execute(SET, &values).await.map(|_| ())
    }
}

const SET: Sql = Sql::with_mysql(
    upsert!(
        "ON CONFLICT (account_id) DO UPDATE SET first_name = excluded.first_name, last_name = excluded.last_name, \
         nickname = excluded.nickname, email = excluded.email, first_name_folded = excluded.first_name_folded, \
         last_name_folded = excluded.last_name_folded, nickname_folded = excluded.nickname_folded, \
         email_folded = excluded.email_folded"
    ),
    upsert!(
        "ON DUPLICATE KEY UPDATE first_name = VALUES(first_name), last_name = VALUES(last_name), \
         nickname = VALUES(nickname), email = VALUES(email), first_name_folded = VALUES(first_name_folded), \
         last_name_folded = VALUES(last_name_folded), nickname_folded = VALUES(nickname_folded), \
         email_folded = VALUES(email_folded)"
    ),
);

/// Returns the bind parameters for [`SET`].
fn values<'a>(account: AccountId, names: &'a VcardNames, folded: &'a VcardNames) -> [Value<'a>; 9] {
    let [first, last, nickname, email] = names.each_ref().map(|name| Value::from(truncate(name)));
    let [first_folded, last_folded, nickname_folded, email_folded] =
        folded.each_ref().map(|name| Value::from(truncate(name)));
    [
        account.into(),
        first,
        last,
        nickname,
        email,
        first_folded,
        last_folded,
        nickname_folded,
        email_folded,
    ]
}

fn fold(names: &VcardNames) -> VcardNames {
    names.each_ref().map(|name| name.to_lowercase())
}

/// Builds a `LIKE` pattern that matches the words of `text` in order.
fn like_pattern(text: &str) -> String {
    let words = truncate(text).split(['*', ' ']).filter(|word| !word.is_empty());
    words.fold("%".to_owned(), |pattern, word| pattern + &like_literal(word) + "%")
}

/// Lowercases `text` and escapes its `LIKE` wildcards.
fn like_literal(text: &str) -> String {
    let text = text.to_lowercase();
    text.replace('!', "!!").replace('%', "!%").replace('_', "!_")
}

fn truncate(name: &str) -> &str {
    &name[..name.floor_char_boundary(MAX_NAME_BYTES)]
}

impl UserSearchResult {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            account: row.account(0)?,
            localpart: row.text(1)?,
            names: [row.text(2)?, row.text(3)?, row.text(4)?, row.text(5)?],
        })
    }
}
