//! User search (XEP-0055) over localparts and vCard names.

use std::collections::HashMap;

use crate::db::{Row, Sql, Transaction, Value, args, repeat_rows};
use crate::log::is_unspaced;
use crate::{Account, AccountId, HostId, StorageError, Vcards};

/// Extracts the searchable names from a serialized vCard.
type NameExtractor = fn(&[u8]) -> VcardNames;

/// A user's first name, last name, nickname, email address and full name as written. Missing fields are empty.
pub type VcardNames = [String; 5];

/// A user search. Terms match as case-insensitive substrings, with `*` and spaces acting as wildcards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserSearchQuery {
    /// Terms for the first name, last name, nickname and email address, all of which must match. The first two are both
    /// matched against the user's full name. If a user has no full name or nickname, the localpart is matched instead.
    pub names: [String; 4],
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

/// Number of vCards read at a time to backfill full names. Each may contain a photo.
const BACKFILL_ROWS: i64 = 25;

/// Builds the upsert for `vcard_names`. `$conflict` is the database-specific conflict clause.
macro_rules! upsert {
    ($conflict:literal) => {
        concat!(
            "INSERT INTO vcard_names (account_id, first_name, last_name, nickname, email, full_name, \
             first_name_folded, last_name_folded, nickname_folded, email_folded, full_name_folded) \
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ",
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

/// Builds the search query. `$all_names` is the database-specific concatenation of full, first and last name.
macro_rules! search {
    ($all_names:literal) => {
        concat!(
            "SELECT id, localpart, first_name, last_name, nickname, email, full_name FROM (\
             SELECT a.id, a.localpart, COALESCE(n.first_name, '') AS first_name, \
             COALESCE(n.last_name, '') AS last_name, COALESCE(n.nickname, '') AS nickname, \
             COALESCE(n.email, '') AS email, COALESCE(n.full_name, '') AS full_name, COALESCE(",
            $all_names,
            ", '  ') AS all_names, COALESCE(n.nickname_folded, '') AS nick, COALESCE(n.email_folded, '') AS mail \
             FROM accounts a LEFT JOIN vcard_names n ON n.account_id = a.id WHERE a.host_id = ? AND a.id > ? \
             AND a.left_source_at IS NULL \
             AND (n.account_id IS NOT NULL OR (a.locked = 0 AND a.localpart LIKE ? ESCAPE '!'))) people \
             WHERE COALESCE(NULLIF(all_names, '  '), localpart) LIKE ? ESCAPE '!' \
             AND COALESCE(NULLIF(all_names, '  '), localpart) LIKE ? ESCAPE '!' \
             AND COALESCE(NULLIF(nick, ''), localpart) LIKE ? ESCAPE '!' AND mail LIKE ? ESCAPE '!' \
             AND (localpart LIKE ? ESCAPE '!' OR all_names LIKE ? ESCAPE '!' OR nick LIKE ? ESCAPE '!' \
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

    /// Indexes the full names of vCards that an earlier version stored. Returns the number of accounts updated.
    #[crate::boxed]
    pub async fn backfill_full_names(&self, extract_names: NameExtractor) -> Result<u64, StorageError> {
        const MISSING: &str = "SELECT n.account_id, c.xml FROM vcard_names n JOIN vcards c ON c.account_id = n.account_id \
                               WHERE n.full_name_folded IS NULL LIMIT ?";
        // The last condition skips a vCard that has been replaced since it was read.
        const ADD: &str = "UPDATE vcard_names SET full_name = ?, full_name_folded = ? \
                           WHERE account_id = ? AND full_name_folded IS NULL";
        let mut updated = 0;
        loop {
            let rows = self.db.rows(MISSING, args![BACKFILL_ROWS]).await?;
            if rows.is_empty() {
                return Ok(updated);
            }

            let mut tx = self.db.begin().await?;
            for row in &rows {
                let names = extract_names(&row.bytes(1)?);
                let [.., folded] = fold(&names);
                let [.., full] = names;
                let account = row.account(0)?;
                updated += tx
                    .execute(ADD, args![truncate(&full), truncate(&folded), account])
                    .await?;
            }
            tx.commit().await?;
        }
    }

    /// Returns the vCard names for `accounts`, omitting those without a vCard.
    #[crate::boxed]
    pub async fn names_by_account(&self, accounts: &[Account]) -> Result<HashMap<AccountId, VcardNames>, StorageError> {
        const NAMES: &str = concat!(
            "SELECT account_id, first_name, last_name, nickname, email, full_name FROM vcard_names \
             WHERE account_id IN (",
            repeat_rows!("?"),
            ", ",
            repeat_rows!("?"),
            ")"
        );
        let rows = self.query_chunked(NAMES, accounts).await?;
        let read = |row: &Row| {
            Ok((
                row.account(0)?,
                [
                    row.text(1)?,
                    row.text(2)?,
                    row.text(3)?,
                    row.text(4)?,
                    row.maybe_text(5)?.unwrap_or_default(),
                ],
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
            search!("COALESCE(n.full_name_folded, '') || ' ' || n.first_name_folded || ' ' || n.last_name_folded"),
            search!("CONCAT(COALESCE(n.full_name_folded, ''), ' ', n.first_name_folded, ' ', n.last_name_folded)"),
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
         email_folded = excluded.email_folded, full_name = excluded.full_name, \
         full_name_folded = excluded.full_name_folded"
    ),
    upsert!(
        "ON DUPLICATE KEY UPDATE first_name = VALUES(first_name), last_name = VALUES(last_name), \
         nickname = VALUES(nickname), email = VALUES(email), first_name_folded = VALUES(first_name_folded), \
         last_name_folded = VALUES(last_name_folded), nickname_folded = VALUES(nickname_folded), \
         email_folded = VALUES(email_folded), full_name = VALUES(full_name), \
         full_name_folded = VALUES(full_name_folded)"
    ),
);

/// Returns the bind parameters for [`SET`].
fn values<'a>(account: AccountId, names: &'a VcardNames, folded: &'a VcardNames) -> Vec<Value<'a>> {
    let names = names.iter().chain(folded).map(|name| Value::from(truncate(name)));
    std::iter::once(Value::from(account)).chain(names).collect()
}

/// Returns the names in the form that searches compare.
fn fold(names: &VcardNames) -> VcardNames {
    let [first, last, nickname, email, full] = names.each_ref().map(|name| name.to_lowercase());
    let mut full = remove_optional_spaces(&full);
    // Clients may omit the full name or generate it in Western order, but users still search for the native one.
    let native = format!("{last}{first}");
    if first.starts_with(is_unspaced) && last.starts_with(is_unspaced) && !full.contains(&native) {
        full = format!("{full} {native}").trim_start().to_owned();
    }
    [first, last, nickname, email, full]
}

/// Removes the spaces within Chinese, Japanese and Korean names, which are written both with and without them.
pub(crate) fn remove_optional_spaces(name: &str) -> String {
    let mut joined = String::new();
    for word in name.split_whitespace() {
        let is_optional = joined.ends_with(is_unspaced) && word.starts_with(is_unspaced);
        if !joined.is_empty() && !is_optional {
            joined.push(' ');
        }
        joined.push_str(word);
    }
    joined
}

/// Builds a `LIKE` pattern that matches the words of `text` in order.
fn like_pattern(text: &str) -> String {
    let words = truncate(text)
        .split(|character: char| character == '*' || character.is_whitespace())
        .filter(|word| !word.is_empty());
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
            names: [row.text(2)?, row.text(3)?, row.text(4)?, row.text(5)?, row.text(6)?],
        })
    }
}
