//! Translates account list filters to SQL.

use jiff::Timestamp;

use super::{AccountFilter, AccountOrder, Cursor, LoginFilter};
use crate::accounts::prefix_bounds;
use crate::db::Value;
use crate::{DatabaseKind, GroupNumber, HostId};

/// Expression for the last login time. Must match the expression indexes in SQLite and PostgreSQL.
pub(super) const LAST_LOGIN: &str = "COALESCE(last_login, 0)";

/// An SQL fragment with its bind parameters.
#[derive(Clone, Default)]
pub(super) struct Part {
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
    pub(super) test: Part,
    /// Index-backed query for the IDs of all accounts that may match, in a column named `found`.
    pub(super) ids: Option<Part>,
    /// Whether the predicate is correct only when restricted to `ids`.
    pub(super) needs_ids: bool,
}

impl AccountFilter {
    /// Returns a condition for each active filter. The text search comes first, because no other filter's candidates
    /// can replace its own.
    pub(super) fn conditions(&self, kind: DatabaseKind, host: HostId, now: Timestamp) -> Vec<Condition> {
        let indexed = |test: Part| Condition::new(test.clone(), Some(ids_where(host, test)));
        let is_locked = "locked = 1 AND (locked_until IS NULL OR locked_until > ?)";
        let conditions = [
            (!self.text.is_empty()).then(|| Condition {
                test: contains(kind, &self.text),
                ids: self.is_text_at_start.then(|| starting_with(kind, host, &self.text)),
                needs_ids: true,
            }),
            self.group.map(member),
            (!self.prefix.is_empty()).then(|| indexed(range("localpart", &self.prefix))),
            self.is_locked.then(|| indexed(Part::new(is_locked, [now.into()]))),
            self.among.as_deref().map(|names| indexed(listed(kind, "IN", names))),
            self.login.map(|login| unused(kind, host, login)),
            self.source.as_deref().map(|source| match source {
                "" => indexed(Part::new("in_directory = 0", [])),
                name => indexed(Part::new("in_directory = 1 AND source_name = ?", [name.into()])),
            }),
            (!self.except.is_empty()).then(|| Condition::new(listed(kind, "NOT IN", &self.except), None)),
        ];
        conditions.into_iter().flatten().collect()
    }

    /// Returns the `AND …` clause that selects the accounts after the cursor.
    pub(super) fn start(&self) -> Part {
        let way = if self.is_descending { "<" } else { ">" };
        match (self.order, &self.after) {
            (AccountOrder::Name, Some(Cursor::Name(name))) => {
                Part::new(format!(" AND localpart {way} ?"), [name.as_str().into()])
            }
            (AccountOrder::Made | AccountOrder::LastLogin, Some(Cursor::Time(time, id))) => {
                let key = if self.order == AccountOrder::Made {
                    "created_at"
                } else {
                    LAST_LOGIN
                };
                // The first comparison is redundant, but not every database can use an index for a row-value
                // comparison.
                let text = format!(" AND {key} {way}= ? AND ({key}, id) {way} (?, ?)");
                Part::new(text, [(*time).into(), (*time).into(), id.get().into()])
            }
            _ => Part::default(),
        }
    }
}

impl Condition {
    fn new(test: Part, ids: Option<Part>) -> Self {
        Self {
            test,
            ids,
            needs_ids: false,
        }
    }
}

fn ids_where(host: HostId, test: Part) -> Part {
    Part::new(
        "SELECT id AS found FROM accounts WHERE host_id = ? AND ",
        [host.get().into()],
    )
    .then(test)
}

fn range(column: &str, prefix: &str) -> Part {
    let (from, to) = prefix_bounds(prefix);
    Part::new(
        format!("{column} >= ? AND {column} < ?"),
        [from, to].map(Parameter::Text),
    )
}

fn member(group: GroupNumber) -> Condition {
    const TEST: &str = "EXISTS (SELECT 1 FROM roster_group_members WHERE group_id = ? AND account_id = accounts.id)";
    const IDS: &str = "SELECT account_id AS found FROM roster_group_members WHERE group_id = ?";
    let [test, ids] = [TEST, IDS].map(|text| Part::new(text, [group.get().into()]));
    Condition::new(test, Some(ids))
}

fn unused(kind: DatabaseKind, host: HostId, login: LoginFilter) -> Condition {
    let by_index = match (login, kind) {
        (LoginFilter::Never, DatabaseKind::Mysql) => Part::new("last_login IS NULL", []),
        // With `= 0`, SQLite would sort all matches when ordering by last login.
        (LoginFilter::Never, _) => Part::new(format!("{LAST_LOGIN} < 1"), []),
        (LoginFilter::NotSince(time), DatabaseKind::Mysql) => {
            Part::new("(last_login IS NULL OR last_login < ?)", [time.into()])
        }
        (LoginFilter::NotSince(time), _) => Part::new(format!("{LAST_LOGIN} < ?"), [time.into()]),
    };
    let rest = match login {
        LoginFilter::Never => Part::default(),
        LoginFilter::NotSince(time) => Part::new(
            " AND created_at < ? AND COALESCE(last_logout, 0) < ?",
            [time.into(), time.into()],
        ),
    };
    Condition::new(by_index.clone().then(rest), Some(ids_where(host, by_index)))
}

/// Builds an `IN` or `NOT IN` predicate on the localpart. The names are bound as one JSON parameter, so their number is
/// unlimited.
fn listed(kind: DatabaseKind, operator: &str, names: &[String]) -> Part {
    let list = match kind {
        DatabaseKind::Sqlite => "SELECT value FROM json_each(?)",
        DatabaseKind::Postgres => "SELECT json_array_elements_text(CAST(CAST(? AS text) AS json))",
        DatabaseKind::Mysql => {
            "SELECT CAST(name AS BINARY) FROM \
             JSON_TABLE(?, '$[*]' COLUMNS (name varchar(1023) CHARACTER SET utf8mb4 PATH '$')) listed"
        }
    };
    let json = serde_json::Value::from(names).to_string();
    Part::new(format!("localpart {operator} ({list})"), [Parameter::Text(json)])
}

/// Builds a substring match on an account's names. Unlike `LIKE`, `instr` and `strpos` have no wildcards.
fn contains(kind: DatabaseKind, text: &str) -> Part {
    let joined = |parts: &[&str]| match kind {
        DatabaseKind::Mysql => format!("CONCAT({})", parts.join(", ")),
        _ => parts.join(" || "),
    };
    let find = if kind == DatabaseKind::Postgres {
        "strpos"
    } else {
        "instr"
    };
    // Search the domain only if `text` contains `@`. Otherwise any substring of the domain would match every account.
    let address = match text.contains('@') {
        true => joined(&[
            "localpart",
            "'@'",
            "(SELECT domain FROM hosts WHERE hosts.id = accounts.host_id)",
        ]),
        false => "localpart".to_owned(),
    };
    let names = joined(&["first_name_folded", "' '", "last_name_folded", "' '", "email_folded"]);
    let test = format!(
        "({find}({address}, ?) > 0 OR \
         EXISTS (SELECT 1 FROM vcard_names WHERE account_id = accounts.id AND {find}({names}, ?) > 0))"
    );
    Part::new(test, [text.into(), text.into()])
}

/// Selects the IDs of accounts with a name that starts with the first word of `text`. The vCard matches span all hosts.
fn starting_with(kind: DatabaseKind, host: HostId, text: &str) -> Part {
    let word = text.split([' ', '@']).next().unwrap_or_default();
    let collation = if kind == DatabaseKind::Postgres {
        " COLLATE \"C\""
    } else {
        ""
    };
    let names = [
        ("email_folded", text),
        ("last_name_folded", word),
        ("first_name_folded", word),
    ];
    names
        .into_iter()
        .fold(ids_where(host, range("localpart", word)), |all, (column, start)| {
            all.then(Part::new(" UNION ALL SELECT account_id FROM vcard_names WHERE ", []))
                .then(range(&format!("{column}{collation}"), start))
        })
}

impl Part {
    pub(super) fn new(text: impl Into<String>, parameters: impl IntoIterator<Item = Parameter>) -> Self {
        Self {
            text: text.into(),
            parameters: parameters.into_iter().collect(),
        }
    }

    /// Appends `next` and its parameters.
    pub(super) fn then(mut self, next: Self) -> Self {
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
