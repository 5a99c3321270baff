//! A cluster-wide log view, built by fetching a page from each node and merging the lines by time.

use std::{collections::BTreeMap, fmt, str::FromStr};

use futures_util::future::{OptionFuture, join_all};

use super::{LogFilter, LogLine, LogPage, MAX_LOG_PAGE, ReadLog};
use crate::{cluster::FindNode, operation::prelude::*};

/// Read the logs from all nodes, or from one.
#[derive(Debug, Clone, Default)]
pub struct ReadLogs {
    /// Node name or ID. If empty, all nodes are queried.
    pub node: String,
    /// Selects the lines to return. The filter's own `after` and `before` are replaced with each node's position in the
    /// cursors below.
    pub filter: LogFilter,
    /// Only lines after [`MergedLog::last`] from an earlier response. If set, the limit applies per node.
    pub after: LogPositions,
    /// Only lines before [`MergedLog::older`] from an earlier response.
    pub before: LogPositions,
}

/// A cursor holding one line number per node ID, formatted as `5:120,6:88`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogPositions(BTreeMap<u64, u64>);

/// Log lines merged from several nodes.
#[derive(Debug, Clone, Default)]
pub struct MergedLog {
    /// The lines, oldest first.
    pub lines: Vec<NodeLogLine>,
    /// All nodes, sorted by name, including those that were not queried.
    pub nodes: Vec<NodeLog>,
    /// Position of each node's most recent line.
    pub last: LogPositions,
    /// Cursor for the next older page, or `None` if there are no older lines.
    pub older: Option<LogPositions>,
}

/// A log line and the node that wrote it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ServerLine)]
pub struct NodeLogLine {
    /// Node name.
    pub server: String,
    /// The log record.
    #[serde(flatten)]
    pub line: LogLine,
}

/// One node's response to a log query.
#[derive(Debug, Clone)]
pub struct NodeLog {
    /// Node ID.
    pub node: u64,
    /// Display name.
    pub name: String,
    /// Unambiguous identifier for links; see [`Node::link_name`](crate::cluster::Node::link_name).
    pub link_name: String,
    /// The node's response or error, or `None` if the node was not queried. The page's `lines` is empty, because the
    /// lines have been moved to `MergedLog::lines`.
    pub page: Option<Result<LogPage, Text>>,
}

/// A node whose log could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissingLog {
    /// Node name.
    pub server: String,
    /// Error message.
    #[schema(value_type = String)]
    pub reason: Text,
}

impl Operation for ReadLogs {
    const NAME: &str = "log.read-all";
    const PERMISSION: Permission = ReadLog::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = MergedLog;

    async fn run(self, cx: Call<'_>) -> Result<MergedLog, OpsError> {
        cx.clustering.require_running()?;
        let nodes = cx.clustering.named_nodes().await;
        let selected_node = match nodes.iter().find(|(.., link_name)| *link_name == self.node) {
            _ if self.node.is_empty() => None,
            Some((node, ..)) => Some(*node),
            None => Some(
                cx.call(FindNode {
                    node: self.node.clone(),
                })
                .await?
                .id,
            ),
        };

        let query = |(node, name, link_name): (u64, String, String)| {
            let has_older = self.before.0.is_empty() || self.before.0.contains_key(&node);
            let filter = LogFilter {
                after: self.after.get(node),
                before: self.before.get(node),
                ..self.filter.clone()
            };
            let response = (has_older && selected_node.is_none_or(|selected_node| selected_node == node))
                .then(|| cx.clustering.live.log(node, filter));
            async move {
                let page = OptionFuture::from(response).await;
                NodeLog {
                    node,
                    name,
                    link_name,
                    page,
                }
            }
        };
        let responses: Vec<_> = nodes.into_iter().map(query).collect();
        Ok(self.merge(join_all(responses).await))
    }
}

impl ReadLogs {
    /// Merges the nodes' pages by time, and computes the cursors for newer and older lines.
    fn merge(&self, mut nodes: Vec<NodeLog>) -> MergedLog {
        let mut lines = Vec::new();
        let mut last = self.after.clone();
        for (index, node_log) in nodes.iter_mut().enumerate() {
            let Some(Ok(page)) = &mut node_log.page else { continue };
            last.0.insert(node_log.node, page.last);
            // Clamp timestamps so that a missing time or a clock change cannot reorder one node's lines.
            let mut at = Timestamp::MIN;
            for line in std::mem::take(&mut page.lines) {
                at = at.max(line.at);
                lines.push((at, index, line));
            }
        }
        last.0
            .retain(|node, _| nodes.iter().any(|node_log| node_log.node == *node));

        lines.sort_by_key(|(at, index, _)| (*at, *index));
        // When following the log (`after` is set), keep every line. Otherwise, drop the oldest lines over the limit.
        let surplus = match self.after.0.is_empty() {
            true => lines.len().saturating_sub(self.filter.limit as usize),
            false => 0,
        };
        let (omitted, shown) = lines.split_at(surplus);

        // For each node, the next older page ends where that node's lines on this page begin.
        let older = nodes.iter().enumerate().filter_map(|(index, node_log)| {
            let page = node_log.page.as_ref()?.as_ref().ok()?;
            let is_own = |(_, origin, _): &&(Timestamp, usize, LogLine)| *origin == index;
            let before = match (omitted.iter().find(is_own), shown.iter().find(is_own)) {
                (None, _) => page.older?,
                (Some(_), Some((.., first))) => first.number,
                (Some(_), None) => self.end_position(node_log.node, page),
            };
            Some((node_log.node, before))
        });
        let mut older: BTreeMap<u64, u64> = older.collect();
        // Keep unreachable nodes in the cursor, so that older pages retry them and still report them as missing.
        if !older.is_empty() {
            let unreachable = nodes.iter().filter(|node_log| matches!(node_log.page, Some(Err(_))));
            older.extend(unreachable.map(|node_log| (node_log.node, self.before.get(node_log.node))));
        }

        let merged_lines = lines.into_iter().skip(surplus).map(|(_, index, line)| NodeLogLine {
            server: nodes[index].name.clone(),
            line,
        });
        MergedLog {
            lines: merged_lines.collect(),
            last,
            older: (!older.is_empty()).then_some(LogPositions(older)),
            nodes,
        }
    }

    /// Returns the position just past the last line of `page`.
    fn end_position(&self, node: u64, page: &LogPage) -> u64 {
        match self.before.get(node) {
            0 if self.filter.is_file => page.file_bytes.unwrap_or(0) + 1,
            0 => page.last + 1,
            before => before,
        }
    }
}

impl MergedLog {
    /// Returns the nodes that responded, with their pages.
    pub fn responses(&self) -> impl Iterator<Item = (&NodeLog, &LogPage)> {
        self.nodes
            .iter()
            .filter_map(|node_log| Some((node_log, node_log.page.as_ref()?.as_ref().ok()?)))
    }

    /// Returns the nodes that were queried but failed to respond.
    #[must_use]
    pub fn failed_nodes(&self) -> Vec<MissingLog> {
        let missing = self.nodes.iter().filter_map(|node_log| {
            let reason = node_log.page.as_ref()?.as_ref().err()?.clone();
            Some(MissingLog {
                server: node_log.name.clone(),
                reason,
            })
        });
        missing.collect()
    }
}

impl MissingLog {
    /// Records that a node's log is unavailable because of `error`.
    #[must_use]
    pub fn new(server: &str, error: &OpsError) -> Self {
        Self {
            server: server.to_owned(),
            reason: error.text(),
        }
    }
}

impl Translatable for MissingLog {
    fn text(&self) -> Text {
        text!(
            "log lines from {server} are missing: {reason}",
            server = self.server,
            reason = self.reason
        )
    }
}

impl LogPositions {
    /// Returns `true` if no node has a position.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a node's position, or 0, which `LogFilter` treats as unbounded, if it has none.
    fn get(&self, node: u64) -> u64 {
        self.0.get(&node).copied().unwrap_or(0)
    }
}

impl fmt::Display for LogPositions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.0.iter().map(|(node, line)| format!("{node}:{line}")).collect();
        f.write_str(&pairs.join(","))
    }
}

impl FromStr for LogPositions {
    type Err = OpsError;

    fn from_str(text: &str) -> Result<Self, OpsError> {
        let pair = |pair: &str| {
            let (node, line) = pair.split_once(':')?;
            node.parse().ok().zip(line.parse().ok())
        };
        let pairs: Option<_> = text.split_terminator(',').map(pair).collect();
        pairs.map(Self).ok_or(OpsError::BadCursor)
    }
}

/// Show the most recent in-memory log lines from all nodes, ordered by time.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ListLogLines {
    /// Node name or ID. Defaults to all nodes.
    #[serde(default)]
    pub node: String,
    /// Only lines after this cursor, the `last` value from an earlier response. If set, the limit applies per node.
    #[serde(default)]
    pub after: String,
    /// Minimum severity: error, warn, info, debug or trace.
    pub level: Option<String>,
    /// Only lines from this module, such as `c2s`.
    #[serde(default, rename = "part")]
    pub module: String,
    /// Only lines containing this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Maximum number of recent lines, 1 to 200. Default: 50.
    pub limit: Option<u32>,
}

/// Log lines merged from the queried nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LogPage)]
pub struct LatestLines {
    /// The lines, oldest first.
    pub lines: Vec<NodeLogLine>,
    /// Cursor to pass as `after` in the next request.
    pub last: String,
    /// Nodes that did not respond.
    pub missing: Vec<MissingLog>,
}

impl Operation for ListLogLines {
    const NAME: &str = "log.list";
    const ROUTE: Route = Route::get("/logs");
    const PERMISSION: Permission = ReadLog::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = LatestLines;

    async fn run(self, cx: Call<'_>) -> Result<LatestLines, OpsError> {
        let request = ReadLogs {
            node: self.node,
            filter: LogFilter {
                level: self
                    .level
                    .map(|name| name.parse())
                    .transpose()
                    .map_err(OpsError::InvalidInput)?,
                target: self.module,
                text: self.text,
                limit: self.limit.unwrap_or(50).clamp(1, MAX_LOG_PAGE),
                ..LogFilter::default()
            },
            after: self.after.parse()?,
            before: LogPositions::default(),
        };
        let log = cx.call(request).await?;
        Ok(LatestLines {
            missing: log.failed_nodes(),
            last: log.last.to_string(),
            lines: log.lines,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::server::LogLevel;

    /// Merges simulated responses from two nodes with lines at the given times, plus a third that is unreachable.
    fn read(request: &ReadLogs, times: [&[i64]; 2]) -> MergedLog {
        let page = |node: u64| {
            let Some(times) = times.get(usize::try_from(node).unwrap()) else {
                return Err(Text::default());
            };
            let lines = (1..).zip(*times).map(|(number, at)| LogLine {
                number,
                at: time(*at),
                level: LogLevel::Info,
                target: String::new(),
                text: String::new(),
            });
            let after = request.after.get(node);
            let before = request.before.get(node);
            let mut lines: Vec<_> = lines
                .filter(|line| line.number > after && (before == 0 || line.number < before))
                .collect();
            let surplus = lines
                .drain(..lines.len().saturating_sub(request.filter.limit as usize))
                .count();
            Ok(LogPage {
                older: (surplus > 0).then(|| lines[0].number),
                last: times.len() as u64,
                lines,
                ..LogPage::default()
            })
        };
        let node_log = |(node, name): (u64, &str)| NodeLog {
            node,
            name: name.to_owned(),
            link_name: String::new(),
            page: (request.before.is_empty() || request.before.0.contains_key(&node)).then(|| page(node)),
        };
        request.merge((0..).zip(["a", "b", "c"]).map(node_log).collect())
    }

    fn request() -> ReadLogs {
        let filter = LogFilter {
            limit: 2,
            ..LogFilter::default()
        };
        ReadLogs {
            filter,
            ..ReadLogs::default()
        }
    }

    /// Concatenates each line's node name and line number, as in `a1b1`.
    fn line_labels(log: &MergedLog) -> String {
        log.lines
            .iter()
            .map(|entry| entry.server.clone() + &entry.line.number.to_string())
            .collect()
    }

    #[test]
    fn paging_back_yields_each_line_once_and_reports_unreachable_node() {
        let mut request = request();
        let mut pages = Vec::new();
        loop {
            let log = read(&request, [&[10, 30, 60, 70, 0], &[20, 40, 50]]);
            assert_eq!(log.failed_nodes()[0].server, "c");
            pages.push(line_labels(&log));
            let Some(older) = log.older else { break };
            request.before = older.to_string().parse().unwrap();
        }
        assert_eq!(pages, ["a4a5", "b3a3", "a2b2", "a1b1"]);
    }

    #[test]
    fn following_applies_limit_per_node() {
        let after = read(&request(), [&[10], &[]]).last;
        let log = read(&ReadLogs { after, ..request() }, [&[10, 30, 50], &[20, 40]]);
        assert_eq!(
            (line_labels(&log).as_str(), log.last.to_string().as_str()),
            ("b1a2b2a3", "0:3,1:2")
        );
    }
}
