//! `/database`: database health, as seen by this node.

use askama::Template;
use jiff::Timestamp;
use ops::{
    COUNTED_ROWS_MAX, Operation as _, Probed,
    server::{DatabaseInfo, ShowDatabase},
};

use crate::{
    error_page::rendered,
    format,
    frame::Frame,
    language::{filters, t, t1, t2},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/database", ShowDatabase::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "database.html")]
struct Page {
    frame: Frame,
    info: DatabaseInfo,
    /// The database product's name.
    kind: &'static str,
    tables: Probed<Vec<TableRow>>,
    slow: Vec<SlowRow>,
    /// The clustering prerequisites, or `None` if the database cannot be shared between nodes.
    needs: Option<Vec<Prerequisite>>,
}

struct TableRow {
    name: String,
    rows: String,
    bytes: Option<u64>,
}

/// An SQL statement that has run slowly.
struct SlowRow {
    statement: &'static str,
    count: u64,
    /// The longest execution time, formatted for display.
    worst: String,
    last_at: Timestamp,
}

/// A clustering prerequisite and whether the database meets it.
struct Prerequisite {
    /// The prerequisite's name.
    what: &'static str,
    /// CSS class for the result: `good`, `warn` or `bad`.
    severity: &'static str,
    text: String,
}

/// Maximum acceptable clock skew between the database and this node.
const CLOCK_SKEW_MAX_MILLIS: u64 = 1_000;

async fn page(request: PageRequest) -> PageResult {
    let info = request.call(ShowDatabase).await?;
    let health = &info.health;
    // A database that reports table sizes also provides estimated row counts. Otherwise the rows are counted, but only
    // up to `COUNTED_ROWS_MAX`.
    let row = |table: &ops::TableUsage| TableRow {
        name: table.name.clone(),
        rows: match table.bytes {
            Some(_) => t1("about {0}", table.rows),
            None if table.rows > COUNTED_ROWS_MAX => t1("more than {0}", COUNTED_ROWS_MAX),
            None => table.rows.to_string(),
        },
        bytes: table.bytes,
    };
    let slow = health.slow.iter().map(|it| SlowRow {
        statement: it.statement,
        count: it.count,
        worst: format::micros(it.worst_micros),
        last_at: it.last_at,
    });
    Ok(rendered(&Page {
        frame: request.frame(t("Database")).await,
        kind: format::database(&info.kind),
        tables: health.tables.clone().map(|tables| tables.iter().map(row).collect()),
        slow: slow.collect(),
        needs: health.shared.as_ref().map(check_prerequisites),
        info,
    }))
}

fn check_prerequisites(shared: &ops::DatabaseServerStatus) -> Vec<Prerequisite> {
    let prerequisite = |what, result: Probed<(&'static str, String)>| {
        let (severity, text) = result.unwrap_or_else(|why| ("warn", t1("unknown: {0}", why)));
        Prerequisite { what, severity, text }
    };

    let writable = shared.is_read_only.clone().map(|is_read_only| {
        if is_read_only {
            (
                "bad",
                t("no, the database is a standby or read-only. Set database.url to the primary").to_owned(),
            )
        } else {
            let primary = shared.primary.as_ref();
            (
                "good",
                primary.map_or_else(|| t("yes").to_owned(), |address| t1("yes, the primary is {0}", address)),
            )
        }
    });

    let connections = match (&shared.connections_max, &shared.connections) {
        (Ok(max), Ok(open)) => {
            let ours = shared.connections_ours;
            let max_nodes = max / ours.max(1);
            let severity = if max_nodes < 2 { "bad" } else { "good" };
            let text = [
                t2("{0} of {1} are open, as seen by this node", open, max),
                t2(
                    "this node opens at most {0}, so there is room for {1} such nodes",
                    ours,
                    max_nodes,
                ),
            ]
            .join("; ");
            Ok((severity, text))
        }
        (Err(why), _) | (_, Err(why)) => Err(why.clone()),
    };

    let clock = shared.clock_ahead_millis.clone().map(|ahead| {
        let skew = ahead.unsigned_abs();
        if skew <= CLOCK_SKEW_MAX_MILLIS {
            (
                "good",
                t1("within {0} of this node’s clock", format::millis(CLOCK_SKEW_MAX_MILLIS)),
            )
        } else if ahead < 0 {
            (
                "warn",
                t1(
                    "{0} behind this node’s clock: synchronize both with NTP",
                    format::millis(skew),
                ),
            )
        } else {
            (
                "warn",
                t1(
                    "{0} ahead of this node’s clock: synchronize both with NTP",
                    format::millis(skew),
                ),
            )
        }
    });

    vec![
        prerequisite(t("Writable"), writable),
        prerequisite(t("Connections"), connections),
        prerequisite(t("Clock"), clock),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(shared: &ops::DatabaseServerStatus, expected: [(&str, &str); 3]) {
        for (need, (severity, words)) in check_prerequisites(shared).iter().zip(expected) {
            assert!(
                need.severity == severity && need.text.contains(words),
                "{}: {} {}",
                need.what,
                need.severity,
                need.text
            );
        }
    }

    #[test]
    fn checks_clustering_prerequisites() {
        let healthy = ops::DatabaseServerStatus {
            connections_max: Ok(100),
            connections: Ok(7),
            connections_ours: 15,
            primary: None,
            is_read_only: Ok(false),
            clock_ahead_millis: Ok(-20),
        };
        check(
            &healthy,
            [("good", "yes"), ("good", "room for 6"), ("good", "within 1000\u{a0}ms")],
        );
        let bad = ops::DatabaseServerStatus {
            connections_max: Ok(20),
            is_read_only: Ok(true),
            clock_ahead_millis: Ok(-5_000),
            ..healthy.clone()
        };
        check(
            &bad,
            [
                ("bad", "standby"),
                ("bad", "room for 1"),
                ("warn", "5000\u{a0}ms behind"),
            ],
        );
        let unknown = ops::DatabaseServerStatus {
            connections: Err("no answer".to_owned()),
            is_read_only: Err("no answer".to_owned()),
            clock_ahead_millis: Err("no answer".to_owned()),
            ..healthy
        };
        check(&unknown, [("warn", "unknown: no answer"); 3]);
    }
}
