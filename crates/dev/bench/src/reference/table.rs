//! Renders the results of the reference workload as text, with one column per server, and compares their stanzas.

use super::measure::{Measurement, Operation, Run};
use super::server::Identity;
use crate::workload::Kind;
use anyhow::ensure;
use std::fmt::Write as _;

const LABEL_WIDTH: usize = 26;
const VALUE_WIDTH: usize = 15;

type Figure = fn(&Measurement) -> Option<f64>;

/// The rows of the cost table. All but the rate are per operation.
const FIGURES: [(&str, Figure); 5] = [
    ("server CPU ms", |result| Some(result.millis_each(result.server_cpu))),
    ("database CPU ms", |result| {
        Some(result.millis_each(result.database_cpu?))
    }),
    ("SQL statements", |result| {
        let statements = result.statements.as_ref()?;
        Some(result.each(statements.iter().map(|statement| statement.calls).sum()))
    }),
    ("stanzas delivered", |result| Some(result.each(result.stanzas.total()))),
    ("operations per second", |result| {
        Some(result.count as f64 / result.elapsed.as_secs_f64())
    }),
];

/// Renders each operation's CPU time, SQL statements and stanzas.
pub(crate) fn costs(runs: &[Run]) -> String {
    let mut text = heading("Cost per operation", runs);
    for results in by_operation(runs) {
        let _ = writeln!(text, "{} ({} times)", results[0].operation.name(), results[0].count);
        for (label, figure) in FIGURES {
            let values: Vec<Option<f64>> = results.iter().map(|result| figure(result)).collect();
            if values.iter().any(Option::is_some) {
                write_row(&mut text, &format!("  {label}"), values.into_iter().map(number));
            }
        }
    }
    text
}

/// Renders the stanzas that each operation delivered, by kind.
pub(crate) fn stanzas(runs: &[Run]) -> String {
    let mut text = heading("Stanzas per operation", runs);
    for results in by_operation(runs) {
        let was_delivered = |kind: &Kind| results.iter().any(|result| result.stanzas.get(*kind) > 0);
        let kinds: Vec<Kind> = Kind::ALL.into_iter().filter(was_delivered).collect();
        if !kinds.is_empty() {
            let _ = writeln!(text, "{}", results[0].operation.name());
        }
        for kind in kinds {
            let note = if kind.is_compared() { "" } else { " *" };
            let values = results.iter().map(|result| result.each(result.stanzas.get(kind)));
            write_row(
                &mut text,
                &format!("  {}{note}", kind.name()),
                values.map(Some).map(number),
            );
        }
    }
    text.push_str("* Optional stanzas, in which servers may differ.\n");
    for run in runs.iter().filter(|run| !run.server.sends_all_pep) {
        let _ = writeln!(
            text,
            "{} omits the PEP items of contacts who have not logged in yet, and may omit 0.1% of the others.",
            run.server
        );
    }
    text
}

/// Lists up to `limit` SQL statements per server and operation, most frequent first.
pub(crate) fn statements(runs: &[Run], limit: usize) -> String {
    let mut text = String::new();
    for run in runs {
        for result in &run.measurements {
            let statements = result.statements.as_deref().unwrap_or_default();
            if limit == 0 || statements.is_empty() {
                continue;
            }
            let _ = writeln!(text, "SQL per {} on {}", result.operation.name(), run.server);
            let _ = writeln!(text, "{:>8}{:>9}{:>9}  statement", "calls", "rows", "ms");
            for statement in statements.iter().take(limit) {
                let calls = result.each(statement.calls);
                let rows = result.each(statement.rows);
                let millis = result.millis_each(statement.execution_time);
                let _ = writeln!(text, "{calls:>8.2}{rows:>9.2}{millis:>9.3}  {}", statement.text);
            }
            text.push('\n');
        }
    }
    text
}

/// Lists each product's version once.
pub(crate) fn versions(runs: &[Run]) -> String {
    let mut lines: Vec<String> = Vec::new();
    for run in runs {
        let line = format!("{} {}\n", run.server.product, run.server.version);
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines.concat()
}

/// Fails unless all servers delivered the same number of stanzas of each compared kind, in every operation.
pub(crate) fn ensure_same_stanzas(runs: &[Run]) -> anyhow::Result<()> {
    let mut differences = String::new();
    for results in by_operation(runs) {
        for kind in Kind::ALL.into_iter().filter(|kind| kind.is_compared()) {
            let operation = results[0].operation;
            let counts = runs
                .iter()
                .zip(&results)
                .map(|(run, result)| (&run.server, result.stanzas.get(kind)));
            let Some((first, expected)) = counts.clone().max_by_key(|(_, count)| *count) else {
                continue;
            };
            for (server, count) in counts {
                if expected - count <= allowed_shortfall(server, operation, kind, expected) {
                    continue;
                }
                let _ = write!(
                    differences,
                    "\n  {}, {}: {count} from {server}, but {expected} from {first}",
                    operation.name(),
                    kind.name()
                );
            }
        }
    }
    ensure!(
        differences.is_empty(),
        "the servers delivered different stanzas, so their costs are not comparable:{differences}"
    );
    Ok(())
}

/// Returns how many of the `expected` stanzas a server may omit because of a known defect.
fn allowed_shortfall(server: &Identity, operation: Operation, kind: Kind, expected: u64) -> u64 {
    if server.sends_all_pep || kind != Kind::PepItem {
        return 0;
    }
    if operation == Operation::Login {
        expected
    } else {
        expected.div_ceil(1000)
    }
}

/// Yields, for each operation, the results of all servers.
pub(crate) fn by_operation(runs: &[Run]) -> impl Iterator<Item = Vec<&Measurement>> {
    let operations = runs.first().map_or(0, |run| run.measurements.len());
    (0..operations).map(|index| runs.iter().map(|run| &run.measurements[index]).collect())
}

pub(crate) fn heading(title: &str, runs: &[Run]) -> String {
    let mut text = String::new();
    write_row(&mut text, title, runs.iter().map(|run| run.server.product.clone()));
    write_row(&mut text, "", runs.iter().map(|run| run.server.storage.clone()));
    text
}

pub(crate) fn write_row(text: &mut String, label: &str, cells: impl Iterator<Item = String>) {
    let _ = write!(text, "{label:LABEL_WIDTH$}");
    for cell in cells {
        let _ = write!(text, "{cell:>VALUE_WIDTH$}");
    }
    text.push('\n');
}

pub(crate) fn number(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.2}"))
}
