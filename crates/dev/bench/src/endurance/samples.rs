//! Samples the nodes' resource usage and the database's tables, and judges the series.

use super::trend::{Point, Tolerance, Trend};
use crate::cluster::nodes::RunningNodes;
use crate::postgres::{Postgres, TableSize};
use crate::reference::server::DATABASE;
use crate::reference::table::{number, write_row};
use crate::scenario::files::http;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

/// Tables that grow by design, because their retention period or their cap is beyond the reach of a run. Every other
/// table must level off, including any that is added later.
const GROWING_TABLES: [&str; 14] = [
    // Archives and uploads
    "message_log",
    "message_words",
    "archived_strangers",
    "files",
    "file_pieces",
    // History
    "room_visits",
    "past_room_visits",
    "trace_blocks",
    "trace_notes",
    "event_blocks",
    "node_history",
    "host_statistics",
    "change_journal",
    // Capped per account
    "correspondents",
];

/// Reads one figure from a node's sample.
type Figure = fn(&NodeSample) -> f64;

/// The figures that must level off on each node. The tolerances cover the operations that are in flight.
const FIGURES: [(&str, Figure, Tolerance); 3] = [
    ("memory MB", |node| node.memory_bytes as f64 / 1e6, MEMORY_TOLERANCE),
    ("tasks", |node| node.tasks as f64, COUNT_TOLERANCE),
    ("descriptors", |node| node.descriptors as f64, COUNT_TOLERANCE),
];
const MEMORY_TOLERANCE: Tolerance = Tolerance {
    absolute: 2.0,
    percent: 5.0,
};
const COUNT_TOLERANCE: Tolerance = Tolerance {
    absolute: 20.0,
    percent: 5.0,
};

/// The state of the cluster at one time.
#[derive(Debug)]
pub(super) struct Sample {
    /// Time since the churn began.
    elapsed: Duration,
    nodes: Vec<NodeSample>,
    tables: BTreeMap<String, TableSize>,
}

#[derive(Debug)]
struct NodeSample {
    memory_bytes: u64,
    tasks: u64,
    descriptors: u64,
    /// Includes the hibernating sessions.
    sessions: u64,
    hibernating: u64,
    /// Occupied rooms.
    rooms: u64,
}

impl Sample {
    pub(super) fn take(nodes: &RunningNodes, postgres: &Postgres, elapsed: Duration) -> anyhow::Result<Self> {
        let sample_node =
            |index| NodeSample::take(nodes, index).with_context(|| format!("failed to sample n{}", index + 1));
        Ok(Self {
            elapsed,
            nodes: (0..nodes.setups().len())
                .map(sample_node)
                .collect::<anyhow::Result<_>>()?,
            tables: postgres.table_sizes(DATABASE)?,
        })
    }

    /// Returns the heading for the lines of [`Self::render`].
    pub(super) fn heading(nodes: usize) -> String {
        let mut text = format!("{:>7}", "seconds");
        for number in 1..=nodes {
            let _ = write!(text, "{:>10}{:>7}{:>6}", format!("n{number} MB"), "tasks", "fds");
        }
        text + "  sessions  hibernating  rooms  checked rows  growing rows  database MB"
    }

    /// Renders one line of the time series.
    pub(super) fn render(&self) -> String {
        let mut text = format!("{:>7}", self.elapsed.as_secs());
        for node in &self.nodes {
            let megabytes = node.memory_bytes as f64 / 1e6;
            let _ = write!(text, "{megabytes:>10.1}{:>7}{:>6}", node.tasks, node.descriptors);
        }

        let sessions = self.sum(|node| node.sessions);
        let hibernating = self.sum(|node| node.hibernating);
        let rooms = self.sum(|node| node.rooms);
        let growing: u64 = GROWING_TABLES.iter().map(|table| self.rows(table)).sum();
        let checked = self.tables.values().map(|size| size.rows).sum::<u64>() - growing;
        let megabytes = self.tables.values().map(|size| size.bytes).sum::<u64>() as f64 / 1e6;
        format!("{text}{sessions:>10}{hibernating:>13}{rooms:>7}{checked:>14}{growing:>14}{megabytes:>13.1}")
    }

    /// Describes what visitors have left behind, given a sample from before the first one came.
    pub(super) fn leftovers(&self, before: &Self) -> Vec<String> {
        let counts = |sample: &Self| {
            [
                ("sessions", sample.sum(|node| node.sessions)),
                ("hibernating sessions", sample.sum(|node| node.hibernating)),
                ("occupied rooms", sample.sum(|node| node.rooms)),
                ("rows in rooms", sample.rows("rooms")),
                ("rows in room_affiliations", sample.rows("room_affiliations")),
                ("rows in room_occupants", sample.rows("room_occupants")),
                ("rows in sleeping_sessions", sample.rows("sleeping_sessions")),
            ]
        };
        let pairs = counts(self).into_iter().zip(counts(before));
        pairs
            .filter(|((_, count), (_, expected))| count > expected)
            .map(|((name, count), (_, expected))| format!("{count} {name} instead of {expected}"))
            .collect()
    }

    fn sum(&self, figure: impl Fn(&NodeSample) -> u64) -> u64 {
        self.nodes.iter().map(figure).sum()
    }

    fn rows(&self, table: &str) -> u64 {
        self.tables.get(table).map_or(0, |size| size.rows)
    }
}

impl NodeSample {
    fn take(nodes: &RunningNodes, index: usize) -> anyhow::Result<Self> {
        let process = nodes.process(index);
        let metrics = http::get_text(&nodes.setups()[index].metrics_url()?)?;
        let gauge = |name: &str| {
            let mut values = metrics
                .lines()
                .filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            let value = values.next().and_then(|value| value.parse().ok());
            value.with_context(|| format!("the metric {name} is missing"))
        };
        Ok(Self {
            memory_bytes: process.resident_bytes()?.context("the node has no process")?,
            tasks: gauge("hearth_process_tasks")?,
            descriptors: process.descriptors()?.context("the node has no process")?,
            sessions: gauge("hearth_sessions")?,
            hibernating: gauge("hearth_sessions_sleeping")?,
            rooms: gauge("hearth_muc_rooms")?,
        })
    }
}

/// The trends of a run.
pub(super) struct Verdict {
    /// A table of all nodes' figures, and of the tables whose row count has changed.
    pub(super) text: String,
    /// The series that have not leveled off.
    pub(super) leaks: Vec<String>,
}

impl Verdict {
    /// Judges the samples of a run. Returns `None` if there are too few to fit a trend.
    pub(super) fn new(samples: &[Sample]) -> Option<Self> {
        let fit = |value: &dyn Fn(&Sample) -> f64| {
            let point = |sample: &Sample| Point {
                seconds: sample.elapsed.as_secs_f64(),
                value: value(sample),
            };
            Trend::fit(&samples.iter().map(point).collect::<Vec<_>>())
        };
        let last = samples.last()?;
        let mut verdict = Self {
            text: String::new(),
            leaks: Vec::new(),
        };
        let columns = ["median", "growth", "allowed"].map(str::to_owned);
        write_row(&mut verdict.text, "Second half of the run", columns.into_iter());

        for index in 0..last.nodes.len() {
            let node = format!("n{}", index + 1);
            let _ = writeln!(verdict.text, "{node}");
            for (name, figure, tolerance) in FIGURES {
                let trend = fit(&|sample| figure(&sample.nodes[index]))?;
                verdict.add(&node, name, trend, Some(tolerance));
            }
        }

        verdict.text.push_str("rows\n");
        for (table, size) in &last.tables {
            if samples.iter().any(|sample| sample.rows(table) != size.rows) {
                let trend = fit(&|sample| sample.rows(table) as f64)?;
                let must_level_off = !GROWING_TABLES.contains(&table.as_str());
                verdict.add("table", table, trend, must_level_off.then_some(COUNT_TOLERANCE));
            }
        }
        Some(verdict)
    }

    /// Adds a series, which is only reported if it has no `tolerance`.
    fn add(&mut self, subject: &str, name: &str, trend: Trend, tolerance: Option<Tolerance>) {
        let allowance = tolerance.map(|tolerance| trend.allowance(tolerance));
        let cells = [Some(trend.level), Some(trend.growth), allowance].map(number);
        write_row(&mut self.text, &format!("  {name}"), cells.into_iter());
        if tolerance.is_some_and(|tolerance| !trend.has_leveled_off(tolerance)) {
            self.leaks.push(format!("{subject} {name}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a sample of two idle nodes, after `change` has been applied to it.
    fn sample(minute: u64, change: impl Fn(&mut Sample, u64)) -> Sample {
        let node = || NodeSample {
            memory_bytes: 50_000_000,
            tasks: 200,
            descriptors: 100,
            sessions: 70,
            hibernating: 0,
            rooms: 15,
        };
        let mut sample = Sample {
            elapsed: Duration::from_mins(minute),
            nodes: vec![node(), node()],
            tables: BTreeMap::new(),
        };
        change(&mut sample, minute);
        sample
    }

    fn set_rows(sample: &mut Sample, table: &str, rows: u64) {
        sample.tables.insert(table.to_owned(), TableSize { rows, bytes: 0 });
    }

    fn leaks(change: impl Fn(&mut Sample, u64)) -> Vec<String> {
        let samples: Vec<Sample> = (1..=60).map(|minute| sample(minute, &change)).collect();
        Verdict::new(&samples).expect("enough samples").leaks
    }

    #[test]
    fn each_figure_is_judged_per_node() {
        assert!(leaks(|_, _| {}).is_empty());
        assert_eq!(
            leaks(|sample, minute| sample.nodes[0].memory_bytes += minute * 200_000),
            ["n1 memory MB"]
        );
        assert_eq!(leaks(|sample, minute| sample.nodes[1].tasks += minute), ["n2 tasks"]);
        assert_eq!(
            leaks(|sample, minute| sample.nodes[1].descriptors += minute),
            ["n2 descriptors"]
        );
    }

    #[test]
    fn only_listed_tables_may_grow() {
        let leaks = leaks(|sample, minute| {
            set_rows(sample, "message_log", minute * 1000);
            set_rows(sample, "added_later", minute);
        });
        assert_eq!(leaks, ["table added_later"]);
    }

    #[test]
    fn single_remaining_session_or_room_is_a_leftover() {
        let before = sample(0, |sample, _| set_rows(sample, "rooms", 30));
        let after = sample(60, |sample, _| {
            set_rows(sample, "rooms", 31);
            sample.nodes[1].sessions += 1;
        });

        assert!(before.leftovers(&before).is_empty());
        assert_eq!(
            after.leftovers(&before),
            ["141 sessions instead of 140", "31 rows in rooms instead of 30"]
        );
    }
}
