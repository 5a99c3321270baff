//! Node outage history, with estimates of the impact on users.

use std::{collections::BTreeMap, time::Duration};

use storage::{NodeOutage, NodeSample};

use super::HISTORY_RETENTION;
use crate::operation::prelude::*;

/// Number of outages listed by default.
const DEFAULT_LIMIT: u32 = 50;
/// Maximum age of the sample used to estimate a node's session count at a given time. Nodes take one sample per minute.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(90);
/// Clients are expected to have reconnected this long after an outage begins.
const RECONNECT_WINDOW: Duration = Duration::from_mins(4);

/// List node outages in the last 30 days and their impact on users.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListOutages {
    /// Maximum number of outages to list, up to 200. Defaults to 50.
    #[arg(long)]
    pub limit: Option<u32>,
}

/// Recent node outages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OutageList {
    /// Outages, newest first.
    pub outages: Vec<Outage>,
}

/// A period during which a node did not serve clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OutageTime)]
pub struct OutagePeriod {
    /// Node name.
    pub server: String,
    /// Cause of the outage.
    pub cause: OutageCause,
    /// Time of the node's last heartbeat before the outage.
    pub began_at: Timestamp,
    /// When the node recovered. Null while it is still down.
    pub ended_at: Option<Timestamp>,
}

/// An outage and its impact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Outage {
    /// The node, cause and time range.
    #[serde(flatten)]
    pub time: OutagePeriod,
    /// The node's session count in the last sample before the outage. Null if there is no recent sample.
    pub sessions: Option<u64>,
    /// Number of peers running in the minute before the outage.
    #[serde(rename = "other_servers")]
    pub running_peers: usize,
    /// Total sessions across all nodes in the minute before the outage.
    pub all_sessions_before: u64,
    /// Total sessions across all nodes four minutes after the outage began. Null until then, or if no node was running.
    pub all_sessions_after: Option<u64>,
    /// Whether all nodes were down four minutes after the outage began.
    #[serde(rename = "is_total")]
    pub is_total_outage: bool,
}

/// Cause of an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OutageCause {
    /// The node was stopped or restarted.
    Stopped,
    /// The node crashed, hung or was killed, or lost its machine or database connection.
    Failed,
    /// The node was running but fenced: it had lost contact with the cluster and stopped serving clients.
    #[serde(rename = "cut_off")]
    Fenced,
}

impl Operation for ListOutages {
    const NAME: &str = "cluster.outages";
    const ROUTE: Route = Route::get("/cluster/outages");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = OutageList;

    async fn run(self, cx: Call<'_>) -> Result<OutageList, OpsError> {
        let history = cx.storage.node_history();
        let now = cx.storage.now();
        let stored = history.outages(now - HISTORY_RETENTION).await?;
        let mut outages = Vec::new();
        for outage in stored.into_iter().take(self.limit.unwrap_or(DEFAULT_LIMIT) as usize) {
            let from = outage.began_at - MAX_SAMPLE_AGE;
            let until = outage.began_at + RECONNECT_WINDOW;
            let samples = history.averages(from, until, Duration::from_secs(1)).await?;
            outages.push(Outage::from_samples(outage, &samples, now));
        }
        Ok(OutageList { outages })
    }
}

impl Command for ListOutages {
    fn print(&self, list: &OutageList) -> Printout {
        Printout::table(&list.outages, ["BEGAN", "NODE", "CAUSE", "ENDED", "IMPACT"], |outage| {
            let impact: Vec<String> = outage.effect().iter().map(ToString::to_string).collect();
            [
                format_timestamp(outage.time.began_at),
                outage.time.server.clone(),
                outage.time.cause.text().to_string(),
                outage.time.ended_at.map_or_else(|| "-".to_owned(), format_timestamp),
                impact.join("; "),
            ]
        })
    }
}

impl Outage {
    /// Estimates an outage's impact from `samples`, which cover all nodes around its start, oldest first.
    fn from_samples(outage: NodeOutage, samples: &[(String, NodeSample)], now: Timestamp) -> Self {
        let sessions_at = |time: Timestamp| -> BTreeMap<&str, u64> {
            let recent = samples
                .iter()
                .filter(|(_, sample)| (time - MAX_SAMPLE_AGE..=time).contains(&sample.at));
            recent
                .map(|(key, sample)| (key.as_str(), sample.sessions.unsigned_abs()))
                .collect()
        };
        let before = sessions_at(outage.began_at);
        let after = sessions_at(outage.began_at + RECONNECT_WINDOW);
        let sessions = before.get(outage.node_key.as_str()).copied();
        let has_window_elapsed = outage.began_at + RECONNECT_WINDOW <= now;
        Self {
            sessions,
            is_total_outage: has_window_elapsed && after.is_empty(),
            running_peers: before.len() - usize::from(sessions.is_some()),
            all_sessions_before: before.values().sum(),
            all_sessions_after: (has_window_elapsed && !after.is_empty()).then(|| after.values().sum()),
            time: outage.into(),
        }
    }

    /// Describes the estimated impact on users as a list of sentence fragments.
    #[must_use]
    pub fn effect(&self) -> Vec<Text> {
        let Some(count) = self.sessions else {
            return vec![text!("unknown: there is no sample from just before the outage")];
        };
        let had_no_peers = self.running_peers == 0;
        let sessions_note = match (count, self.time.cause) {
            (0, _) => text!("its last sample had no sessions; later logins are not counted"),
            (_, OutageCause::Stopped) if !had_no_peers && !self.is_total_outage => {
                text!("sessions to hand over, as last sampled: {count}")
            }
            _ => text!("disconnected sessions, as last sampled: {count}"),
        };
        let peers_note = match (had_no_peers, self.is_total_outage) {
            (true, _) => Some(text!("no other node appears to have been running")),
            (false, true) => Some(text!("the other nodes appear to have gone down too")),
            (false, false) => None,
        };
        let before = self.all_sessions_before;
        let recovery = match self.all_sessions_after {
            _ if count == 0 || self.is_total_outage => None,
            None => Some(text!("reconnections are estimated after four minutes")),
            // Count it as a full recovery if at least 90% of the node's sessions came back, to allow for normal churn.
            Some(after) if before.saturating_sub(after) * 10 <= count => Some(text!(
                "they probably reconnected: {before} sessions in total before, {after} four minutes later"
            )),
            Some(after) => Some(text!(
                "some may not have reconnected: {before} sessions in total before, {after} four minutes later"
            )),
        };
        [Some(sessions_note), peers_note, recovery]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl From<NodeOutage> for OutagePeriod {
    fn from(outage: NodeOutage) -> Self {
        Self {
            server: outage.name,
            cause: match outage.cause {
                storage::OutageCause::Stopped => OutageCause::Stopped,
                storage::OutageCause::Failed => OutageCause::Failed,
                storage::OutageCause::Partitioned => OutageCause::Fenced,
            },
            began_at: outage.began_at,
            ended_at: outage.ended_at,
        }
    }
}

impl Translatable for OutageCause {
    fn text(&self) -> Text {
        match self {
            Self::Stopped => text!("stopped"),
            Self::Failed => text!("failed"),
            Self::Fenced => text!("fenced"),
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::OutageCause::{Failed, Stopped};

    use super::*;

    /// Describes an outage of node `a` that begins at t = 1,000 s. Each sample is `(node, second, sessions)`.
    fn describe_impact(cause: storage::OutageCause, now: i64, samples: &[(&str, i64, i64)]) -> String {
        let second = |second: i64| time(second * 1_000_000);
        let sample = |&(key, at, sessions): &(&str, i64, i64)| {
            let at = second(at);
            (
                key.to_owned(),
                NodeSample {
                    at,
                    sessions,
                    ..NodeSample::default()
                },
            )
        };
        let outage = NodeOutage {
            node_key: "a".to_owned(),
            name: "chat1".to_owned(),
            cause,
            began_at: second(1_000),
            ended_at: None,
        };
        let samples: Vec<_> = samples.iter().map(sample).collect();
        let impact = Outage::from_samples(outage, &samples, second(now)).effect();
        impact.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn impact_is_estimated_from_sessions_before_and_after() {
        let samples = [
            ("a", 920, 5),
            ("b", 950, 20),
            ("a", 980, 30),
            ("b", 1_010, 40),
            ("b", 1_190, 48),
        ];
        assert_eq!(
            describe_impact(Failed, 2_000, &samples),
            "disconnected sessions, as last sampled: 30; \
             they probably reconnected: 50 sessions in total before, 48 four minutes later"
        );
        assert!(
            describe_impact(Failed, 2_000, &[samples[1], samples[2], ("b", 1_190, 46)])
                .contains("some may not have reconnected")
        );
        assert_eq!(
            describe_impact(Stopped, 2_000, &samples[..3]),
            "disconnected sessions, as last sampled: 30; the other nodes appear to have gone down too"
        );
        assert_eq!(
            describe_impact(Stopped, 1_200, &samples),
            "sessions to hand over, as last sampled: 30; reconnections are estimated after four minutes"
        );
        assert_eq!(
            describe_impact(Stopped, 2_000, &[("a", 980, 3)]),
            "disconnected sessions, as last sampled: 3; no other node appears to have been running"
        );
        assert_eq!(
            describe_impact(Failed, 2_000, &[("a", 980, 0), ("b", 990, 9), ("b", 1_200, 9)]),
            "its last sample had no sessions; later logins are not counted"
        );
        assert!(describe_impact(Failed, 2_000, &[("a", 1_100, 3)]).starts_with("unknown"));
    }
}
