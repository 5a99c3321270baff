//! `/database`: database health, as seen by this node.

use askama::Template;
use jiff::Timestamp;
use ops::{
    MAX_COUNTED_ROWS, Operation as _, ProbeResult,
    server::{DatabaseInfo, ShowDatabase},
};

use crate::{
    error_page::render_html,
    format,
    frame::PageLayout,
    language::{filters, t, t1, t2},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/database", ShowDatabase::PERMISSION, page)]
}

#[derive(Template)]
#[template(path = "database.html")]
struct Page {
    layout: PageLayout,
    info: DatabaseInfo,
    /// The database product's name.
    kind: &'static str,
    tables: ProbeResult<Vec<TableRow>>,
    slow: Vec<SlowStatement>,
    /// The clustering prerequisites, or `None` if the database cannot be shared between nodes.
    prerequisites: Option<Vec<Prerequisite>>,
}

struct TableRow {
    name: String,
    rows: String,
    bytes: Option<u64>,
}

/// An SQL statement that has run slowly.
struct SlowStatement {
    statement: &'static str,
    count: u64,
    /// The longest execution time, formatted for display.
    max_duration: String,
    last_at: Timestamp,
}

/// A clustering prerequisite and whether the database meets it.
struct Prerequisite {
    /// The prerequisite's name.
    name: &'static str,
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
    // up to `MAX_COUNTED_ROWS`.
    let row = |table: &ops::TableUsage| TableRow {
        name: table.name.clone(),
        rows: match table.bytes {
            Some(_) => t1("about {0}", table.rows),
            None if table.rows > MAX_COUNTED_ROWS => t1("more than {0}", MAX_COUNTED_ROWS),
            None => table.rows.to_string(),
        },
        bytes: table.bytes,
    };
    let slow = health.slow_statements.iter().map(|query| SlowStatement {
        statement: query.statement,
        count: query.count,
        max_duration: format::micros(query.worst_micros),
        last_at: query.last_at,
    });
    Ok(render_html(&Page {
        layout: request.layout(t("Database")).await,
        kind: format::database(&info.kind),
        tables: health.tables.clone().map(|tables| tables.iter().map(row).collect()),
        slow: slow.collect(),
        prerequisites: health.shared.as_ref().map(check_prerequisites),
        info,
    }))
}

fn check_prerequisites(status: &ops::DatabaseServerStatus) -> Vec<Prerequisite> {
    let prerequisite = |name, result: ProbeResult<(&'static str, String)>| {
        let (severity, text) = result.unwrap_or_else(|error| ("warn", t1("unknown: {0}", error)));
        Prerequisite { name, severity, text }
    };

    let writable = status.is_read_only.clone().map(|is_read_only| {
        if is_read_only {
            (
                "bad",
                t("no, the database is a standby or read-only. Set database.url to the primary").to_owned(),
            )
        } else {
            let primary = status.primary.as_ref();
            (
                "good",
                primary.map_or_else(|| t("yes").to_owned(), |address| t1("yes, the primary is {0}", address)),
            )
        }
    });

    let connections = match (&status.connections_max, &status.connections) {
        (Ok(max), Ok(open)) => {
            let per_node = status.node_max_connections;
            let max_nodes = max / per_node.max(1);
            let severity = if max_nodes < 2 { "bad" } else { "good" };
            let text = [
                t2("{0} of {1} are open, as seen by this node", open, max),
                t2(
                    "this node opens at most {0}, so there is room for {1} such nodes",
                    per_node,
                    max_nodes,
                ),
            ]
            .join("; ");
            Ok((severity, text))
        }
        (Err(error), _) | (_, Err(error)) => Err(error.clone()),
    };

    let clock = status.clock_ahead_millis.clone().map(|ahead| {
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

    fn check(status: &ops::DatabaseServerStatus, expected: [(&str, &str); 3]) {
        for (prerequisite, (severity, substring)) in check_prerequisites(status).iter().zip(expected) {
            assert!(
                prerequisite.severity == severity && prerequisite.text.contains(substring),
                "{}: {} {}",
                prerequisite.name,
                prerequisite.severity,
                prerequisite.text
            );
        }
    }

    #[test]
    fn checks_clustering_prerequisites() {
        let healthy = ops::DatabaseServerStatus {
            connections_max: Ok(100),
            connections: Ok(7),
            node_max_connections: 15,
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
