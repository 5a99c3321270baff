//! Names of accounts and names in vCards, by which users find each other (XEP-0055).

use std::collections::HashMap;

use crate::db::{Row, Sql, Transaction, Value, args, many};
use crate::{Account, AccountId, HostId, StorageError, Vcards};

/// First name, last name, nickname and email address of a person. Unknown ones are empty.
pub type PersonNames = [String; 4];

/// A search for people. A name matches a text if it contains it, in any case. `*` and spaces stand for any text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PersonQuery {
    /// Texts that must all match. Those for the first and the last name are both compared with the full name. The
    /// localpart takes the place of a full name or a nickname that is missing.
    pub names: PersonNames,
    /// Texts of which one must match, if there are any: for the localpart, for the full name or the nickname, and for
    /// the email address.
    pub any_of: [Option<String>; 3],
    /// Accounts without a vCard that can be found.
    pub without_vcard: WithoutVcard,
}

/// Accounts without a vCard that a search can find. Locked ones are never among them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WithoutVcard {
    /// None.
    #[default]
    Hidden,
    /// The one with this localpart.
    Named(String),
    /// All.
    Shown,
}

/// An account that a search has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPerson {
    /// The account.
    pub account: AccountId,
    /// Its localpart.
    pub localpart: String,
    /// The names in its vCard.
    pub names: PersonNames,
}

/// Stored length of one name, in bytes. The rest is cut off.
const NAME_BYTES_MAX: usize = 255;

/// Number of accounts in one query for names: a page of a list.
const ACCOUNTS_AT_ONCE: usize = 50;

/// Builds the statement that adds or replaces names. `$conflict` is the database's way to replace a row.
macro_rules! upsert {
    ($conflict:literal) => {
        concat!(
            "INSERT INTO vcard_names (account_id, first_name, last_name, nickname, email, \
             first_name_folded, last_name_folded, nickname_folded, email_folded) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?) ",
            $conflict
        )
    };
}

/// Builds the query for vCards with pictures, from the database's functions for the size and for the position of a text.
macro_rules! with_pictures {
    ($size:literal, $position:literal) => {
        concat!(
            "SELECT account_id, ",
            $size,
            " FROM vcards WHERE ",
            $position,
            " > 0 AND account_id IN (",
            many!("?"),
            ", ",
            many!("?"),
            ")"
        )
    };
}

/// A pattern that matches nothing: neither XML nor a JID can contain this character.
const NO_MATCH: &str = "\u{1}";

/// Builds the query. `$full_name` is the database's way to join the first and the last name.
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
    /// Stores the names in an account's vCard. The vCard is stored already.
    #[crate::boxed]
    pub async fn set_names(&self, account: AccountId, names: &PersonNames) -> Result<(), StorageError> {
        let folded = fold(names);
        let values = values(account, names, &folded);
        self.db.execute(SET, &values).await.map(|_| ())
    }

    /// Reads the names in the vCards of these accounts. Accounts without a vCard are left out.
    #[crate::boxed]
    pub async fn names_of(&self, accounts: &[Account]) -> Result<HashMap<AccountId, PersonNames>, StorageError> {
        const NAMES: &str = concat!(
            "SELECT account_id, first_name, last_name, nickname, email FROM vcard_names WHERE account_id IN (",
            many!("?"),
            ", ",
            many!("?"),
            ")"
        );
        let rows = self.rows_of(NAMES, accounts).await?;
        let read = |row: &Row| {
            Ok((
                row.account(0)?,
                [row.text(1)?, row.text(2)?, row.text(3)?, row.text(4)?],
            ))
        };
        rows.iter().map(read).collect()
    }

    /// Finds those of these accounts whose vCards seem to contain a picture, with the sizes of the vCards in bytes.
    #[crate::boxed]
    pub async fn with_pictures(&self, accounts: &[Account]) -> Result<HashMap<AccountId, u64>, StorageError> {
        const SIZES: Sql = Sql::of_each(
            with_pictures!("length(xml)", "instr(xml, CAST('</BINVAL>' AS blob))"),
            with_pictures!(
                "CAST(length(xml) AS bigint)",
                "position(CAST('</BINVAL>' AS bytea) IN xml)"
            ),
            with_pictures!("CAST(LENGTH(xml) AS SIGNED)", "INSTR(xml, '</BINVAL>')"),
        );
        let rows = self.rows_of(SIZES, accounts).await?;
        rows.iter()
            .map(|row| Ok((row.account(0)?, row.int(1)?.unsigned_abs())))
            .collect()
    }

    /// Runs a query whose parameters are [`ACCOUNTS_AT_ONCE`] accounts, as often as these need.
    async fn rows_of(&self, sql: impl Into<Sql>, accounts: &[Account]) -> Result<Vec<Row>, StorageError> {
        let (sql, mut rows) = (sql.into(), Vec::new());
        for some in accounts.chunks(ACCOUNTS_AT_ONCE) {
            // A short chunk repeats its last account, so that one prepared statement is enough.
            let account = |index: usize| Value::from(some[index.min(some.len() - 1)].id);
            let values: Vec<Value<'_>> = (0..ACCOUNTS_AT_ONCE).map(account).collect();
            rows.extend(self.db.rows(sql, &values).await?);
        }
        Ok(rows)
    }

    /// Finds accounts of a host. Returns at most `limit` accounts, in the order of their ids, that come after the account
    /// `after`.
    #[crate::boxed]
    pub async fn search(
        &self,
        host: HostId,
        query: &PersonQuery,
        after: Option<AccountId>,
        limit: u32,
    ) -> Result<Vec<FoundPerson>, StorageError> {
        const SEARCH: Sql = Sql::differing(
            search!("n.first_name_folded || ' ' || n.last_name_folded"),
            search!("CONCAT(n.first_name_folded, ' ', n.last_name_folded)"),
        );
        let without_vcard = match &query.without_vcard {
            WithoutVcard::Hidden => NO_MATCH.to_owned(),
            WithoutVcard::Named(localpart) => literal(cut(localpart)),
            WithoutVcard::Shown => pattern(""),
        };
        let [first, last, nickname, email] = query.names.each_ref().map(|text| pattern(text));
        let has_any = query.any_of.iter().any(Option::is_some);
        let [any_localpart, any_name, any_email] = query.any_of.each_ref().map(|text| match text {
            Some(text) => pattern(text),
            None if has_any => NO_MATCH.to_owned(),
            None => pattern(""),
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
        rows.iter().map(FoundPerson::read).collect()
    }
}

impl Transaction {
    /// Stores the names in the vCard of a new account.
    pub(crate) async fn add_names(&mut self, account: AccountId, names: &PersonNames) -> Result<(), StorageError> {
        let folded = fold(names);
        let values = values(account, names, &folded);
        self.execute(SET, &values).await.map(|_| ())
    }
}

const SET: Sql = Sql::differing(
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

/// Parameters of [`SET`].
fn values<'a>(account: AccountId, names: &'a PersonNames, folded: &'a PersonNames) -> [Value<'a>; 9] {
    let [first, last, nickname, email] = names.each_ref().map(|name| Value::from(cut(name)));
    let [first_folded, last_folded, nickname_folded, email_folded] =
        folded.each_ref().map(|name| Value::from(cut(name)));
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

fn fold(names: &PersonNames) -> PersonNames {
    names.each_ref().map(|name| name.to_lowercase())
}

/// The pattern for `LIKE` that finds the words of a text, in their order.
fn pattern(text: &str) -> String {
    let words = cut(text).split(['*', ' ']).filter(|word| !word.is_empty());
    words.fold("%".to_owned(), |pattern, word| pattern + &literal(word) + "%")
}

/// The pattern for `LIKE` that matches only this text, in lower case.
fn literal(text: &str) -> String {
    let text = text.to_lowercase();
    text.replace('!', "!!").replace('%', "!%").replace('_', "!_")
}

fn cut(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

impl FoundPerson {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            account: row.account(0)?,
            localpart: row.text(1)?,
            names: [row.text(2)?, row.text(3)?, row.text(4)?, row.text(5)?],
        })
    }
}
