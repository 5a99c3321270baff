//! Translates account list filters to SQL.

use jiff::Timestamp;

use super::{AccountFilter, AccountOrder, Cursor, LoginFilter};
use crate::accounts::prefix_bounds;
use crate::db::Value;
use crate::vcard_search::remove_optional_spaces;
use crate::{AccountGroupId, DatabaseKind, HostId};

/// Expression for the last login time. Must match the expression indexes in SQLite and PostgreSQL.
pub(super) const LAST_LOGIN: &str = "COALESCE(last_login, 0)";

/// An SQL fragment with its bind parameters.
#[derive(Clone, Default)]
pub(super) struct Fragment {
    pub(super) text: String,
    parameters: Vec<Parameter>,
}

#[derive(Clone)]
pub(super) enum Parameter {
    Int(i64),
    Text(String),
}

/// The SQL form of one filter.
pub(super) struct Condition {
    /// Predicate on a row of `accounts`.
    pub(super) predicate: Fragment,
    /// Index-backed query for the IDs of all accounts that may match, in a column named `found`.
    pub(super) candidate_query: Option<Fragment>,
    /// Whether `candidate_query` must be used even if it is not selective. This is set for the text search, where the
    /// predicate is a substring match and only `candidate_query` enforces the prefix match.
    pub(super) requires_candidates: bool,
}

impl AccountFilter {
    /// Returns a condition for each active filter.
    ///
    /// The caller drives its query from the candidates of the first selective condition. The text search is listed
    /// first because its results depend on its candidates being used (see `requires_candidates`).
    pub(super) fn conditions(&self, kind: DatabaseKind, host: HostId, now: Timestamp) -> Vec<Condition> {
        let indexed = |predicate: Fragment| Condition::new(predicate.clone(), Some(candidates_where(host, predicate)));
        let is_locked = "locked = 1 AND (locked_until IS NULL OR locked_until > ?)";
        let conditions = [
            (!self.text.is_empty()).then(|| Condition {
                predicate: contains(kind, &self.text),
                candidate_query: self.is_prefix_search.then(|| prefix_candidates(kind, host, &self.text)),
                requires_candidates: true,
            }),
            self.group.map(member_of),
            (!self.prefix.is_empty()).then(|| indexed(prefix_range("localpart", &self.prefix))),
            self.is_locked.then(|| indexed(Fragment::new(is_locked, [now.into()]))),
            self.only_localparts
                .as_deref()
                .map(|names| indexed(localpart_list(kind, "IN", names))),
            self.login.map(|login| inactive(kind, host, login)),
            // Legacy column names: `in_directory` is set if the account has a backend, and `source_name` names it.
            self.backend.as_deref().map(|backend| match backend {
                "" => indexed(Fragment::new("in_directory = 0", [])),
                name => indexed(Fragment::new("in_directory = 1 AND source_name = ?", [name.into()])),
            }),
            (!self.excluded_localparts.is_empty())
                .then(|| Condition::new(localpart_list(kind, "NOT IN", &self.excluded_localparts), None)),
        ];
        conditions.into_iter().flatten().collect()
    }

    /// Returns the `AND …` clause that selects the accounts after the cursor.
    pub(super) fn after_cursor(&self) -> Fragment {
        let operator = if self.is_descending { "<" } else { ">" };
        match (self.order, &self.after) {
            (AccountOrder::Name, Some(Cursor::Name(name))) => {
                Fragment::new(format!(" AND localpart {operator} ?"), [name.as_str().into()])
            }
            (AccountOrder::Created | AccountOrder::LastLogin, Some(Cursor::Time(time, id))) => {
                let key = if self.order == AccountOrder::Created {
                    "created_at"
                } else {
                    LAST_LOGIN
                };
                // The first comparison is redundant, but not every database can use an index for a row-value
                // comparison.
                let text = format!(" AND {key} {operator}= ? AND ({key}, id) {operator} (?, ?)");
                Fragment::new(text, [(*time).into(), (*time).into(), id.get().into()])
            }
            _ => Fragment::default(),
        }
    }
}

impl Condition {
    fn new(predicate: Fragment, candidate_query: Option<Fragment>) -> Self {
        Self {
            predicate,
            candidate_query,
            requires_candidates: false,
        }
    }
}

fn candidates_where(host: HostId, predicate: Fragment) -> Fragment {
    Fragment::new(
        "SELECT id AS found FROM accounts WHERE host_id = ? AND ",
        [host.get().into()],
    )
    .append(predicate)
}

fn prefix_range(column: &str, prefix: &str) -> Fragment {
    let (from, to) = prefix_bounds(prefix);
    Fragment::new(
        format!("{column} >= ? AND {column} < ?"),
        [from, to].map(Parameter::Text),
    )
}

fn member_of(group: AccountGroupId) -> Condition {
    const PREDICATE: &str =
        "EXISTS (SELECT 1 FROM roster_group_members WHERE group_id = ? AND account_id = accounts.id)";
    const CANDIDATES: &str = "SELECT account_id AS found FROM roster_group_members WHERE group_id = ?";
    let [predicate, candidate_query] = [PREDICATE, CANDIDATES].map(|text| Fragment::new(text, [group.get().into()]));
    Condition::new(predicate, Some(candidate_query))
}

fn inactive(kind: DatabaseKind, host: HostId, login: LoginFilter) -> Condition {
    let indexed = match (login, kind) {
        (LoginFilter::Never, DatabaseKind::Mysql) => Fragment::new("last_login IS NULL", []),
        // With `= 0`, SQLite would sort all matches when ordering by last login.
        (LoginFilter::Never, _) => Fragment::new(format!("{LAST_LOGIN} < 1"), []),
        (LoginFilter::NotSince(time), DatabaseKind::Mysql) => {
            Fragment::new("(last_login IS NULL OR last_login < ?)", [time.into()])
        }
        (LoginFilter::NotSince(time), _) => Fragment::new(format!("{LAST_LOGIN} < ?"), [time.into()]),
    };
    let residual = match login {
        LoginFilter::Never => Fragment::default(),
        LoginFilter::NotSince(time) => Fragment::new(
            " AND created_at < ? AND COALESCE(last_logout, 0) < ?",
            [time.into(), time.into()],
        ),
    };
    Condition::new(indexed.clone().append(residual), Some(candidates_where(host, indexed)))
}

/// Builds an `IN` or `NOT IN` predicate on the localpart. The names are bound as one JSON parameter to avoid the bind
/// parameter limit.
fn localpart_list(kind: DatabaseKind, operator: &str, names: &[String]) -> Fragment {
    let list = match kind {
        DatabaseKind::Sqlite => "SELECT value FROM json_each(?)",
        DatabaseKind::Postgres => "SELECT json_array_elements_text(CAST(CAST(? AS text) AS json))",
        DatabaseKind::Mysql => {
            "SELECT CAST(name AS BINARY) FROM \
             JSON_TABLE(?, '$[*]' COLUMNS (name varchar(1023) CHARACTER SET utf8mb4 PATH '$')) listed"
        }
    };
    let json = serde_json::Value::from(names).to_string();
    Fragment::new(format!("localpart {operator} ({list})"), [Parameter::Text(json)])
}

/// Builds a substring match on the localpart, roster name, vCard names and email address. Unlike `LIKE`, `instr` and
/// `strpos` have no wildcards.
fn contains(kind: DatabaseKind, text: &str) -> Fragment {
    let concat = |parts: &[&str]| match kind {
        DatabaseKind::Mysql => format!("CONCAT({})", parts.join(", ")),
        _ => parts.join(" || "),
    };
    let find = if kind == DatabaseKind::Postgres {
        "strpos"
    } else {
        "instr"
    };
    // Search the domain only if `text` contains `@`. Otherwise any substring of the domain would match every account.
    let jid_expr = match text.contains('@') {
        true => concat(&[
            "localpart",
            "'@'",
            "(SELECT domain FROM hosts WHERE hosts.id = accounts.host_id)",
        ]),
        false => "localpart".to_owned(),
    };
    let names = concat(&["first_name_folded", "' '", "last_name_folded", "' '", "email_folded"]);
    let in_vcard = format!(
        " OR EXISTS (SELECT 1 FROM vcard_names WHERE account_id = accounts.id \
         AND ({find}({names}, ?) > 0 OR {find}(full_name_folded, ?) > 0)))"
    );
    let full_name = Parameter::Text(remove_optional_spaces(text));
    Fragment::new(format!("({find}({jid_expr}, ?) > 0 OR "), [text.into()])
        .append(roster_name_contains(kind, text))
        .append(Fragment::new(in_vcard, [text.into(), full_name]))
}

/// Builds a case-insensitive substring match on the roster name.
///
/// This column has no lowercase copy, and `lower()` converts only ASCII in SQLite and in PostgreSQL's C locale, so the
/// pattern lists both cases of each letter.
fn roster_name_contains(kind: DatabaseKind, text: &str) -> Fragment {
    /// Databases reject very long patterns.
    const MAX_CHARS: usize = 256;

    let is_glob = kind == DatabaseKind::Sqlite;
    // İ is the only letter whose lowercase form has two characters.
    let text = text.replace("i\u{307}", "İ");
    let atoms = text.chars().take(MAX_CHARS).map(|c| match c {
        '*' | '?' | '[' if is_glob => format!("[{c}]"),
        _ if c.is_ascii_punctuation() && !is_glob => format!("\\{c}"),
        _ if c.is_lowercase() && c.to_uppercase().len() == 1 => format!("[{c}{}]", c.to_uppercase()),
        _ => c.to_string(),
    });
    let pattern: String = atoms.collect();

    let (predicate, pattern) = match kind {
        DatabaseKind::Sqlite => ("display_name GLOB ?", format!("*{pattern}*")),
        DatabaseKind::Postgres => ("display_name ~ ?", pattern),
        DatabaseKind::Mysql => (
            "CONVERT(display_name USING utf8mb4) REGEXP CONVERT(? USING utf8mb4)",
            pattern,
        ),
    };
    Fragment::new(predicate, [Parameter::Text(pattern)])
}

/// Selects the IDs of accounts with a name that starts with the first word of `text`. The vCard matches span all hosts.
fn prefix_candidates(kind: DatabaseKind, host: HostId, text: &str) -> Fragment {
    let word = text.split([' ', '@']).next().unwrap_or_default();
    let collation = if kind == DatabaseKind::Postgres {
        " COLLATE \"C\""
    } else {
        ""
    };
    let full_name = remove_optional_spaces(text);
    let names = [
        ("full_name_folded", full_name.as_str()),
        ("email_folded", text),
        ("last_name_folded", word),
        ("first_name_folded", word),
    ];
    names.into_iter().fold(
        candidates_where(host, prefix_range("localpart", word)),
        |query, (column, prefix)| {
            query
                .append(Fragment::new(
                    " UNION ALL SELECT account_id FROM vcard_names WHERE ",
                    [],
                ))
                .append(prefix_range(&format!("{column}{collation}"), prefix))
        },
    )
}

impl Fragment {
    pub(super) fn new(text: impl Into<String>, parameters: impl IntoIterator<Item = Parameter>) -> Self {
        Self {
            text: text.into(),
            parameters: parameters.into_iter().collect(),
        }
    }

    /// Appends `next` and its parameters.
    pub(super) fn append(mut self, next: Self) -> Self {
        self.text.push_str(&next.text);
        self.parameters.extend(next.parameters);
        self
    }

    pub(super) fn values(&self) -> Vec<Value<'_>> {
        let values = self.parameters.iter().map(|parameter| match parameter {
            Parameter::Int(number) => Value::from(*number),
            Parameter::Text(text) => Value::from(text.as_str()),
        });
        values.collect()
    }
}

impl From<i64> for Parameter {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<Timestamp> for Parameter {
    fn from(time: Timestamp) -> Self {
        Self::Int(time.as_microsecond())
    }
}

impl From<&str> for Parameter {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}
