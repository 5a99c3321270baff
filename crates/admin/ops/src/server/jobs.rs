//! Scheduled jobs and their most recent results.

use std::sync::Arc;

use base::jobs::{Job, Report};

use crate::{
    Services, accounts, audit,
    cluster::NodeNames,
    invitations,
    operation::{micros, prelude::*},
};

/// List scheduled jobs, such as deleting expired data, with their most recent results.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListJobs {}

/// Scheduled jobs on all nodes that responded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// One entry per job, merged across nodes.
    pub jobs: Vec<JobInfo>,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// A scheduled job.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Job)]
pub struct JobInfo {
    /// Human-readable job name.
    #[schema(value_type = String)]
    pub name: Text,
    /// Normal interval between runs, in seconds.
    pub period_secs: u64,
    /// Whether the job runs on every node rather than only on the leader.
    #[serde(rename = "is_on_every_server")]
    pub runs_on_every_node: bool,
    /// The most recent run on any node, or null if there has been none. For jobs that run on every node, failures take
    /// precedence.
    pub last: Option<JobRun>,
}

/// One run of a scheduled job.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobRun {
    /// ID of the node that ran the job.
    pub node: u64,
    /// When the run finished.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Whether the run failed.
    pub has_failed: bool,
    /// Summary of the work done, or the error.
    #[schema(value_type = String)]
    pub result: Text,
}

impl Operation for ListJobs {
    const NAME: &str = "job.list";
    const ROUTE: Route = Route::get("/jobs");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = JobList;

    async fn run(self, cx: Call<'_>) -> Result<JobList, OpsError> {
        cx.clustering.require_running()?;
        let mut jobs: Vec<JobInfo> = Vec::new();
        let mut unreachable_nodes = Vec::new();
        for (node, node_jobs) in cx.clustering.live.jobs().await {
            let Ok(node_jobs) = node_jobs else {
                unreachable_nodes.push(node);
                continue;
            };
            for mut job in node_jobs {
                job.last.iter_mut().for_each(|last| last.node = node);
                match jobs.iter_mut().find(|existing| existing.name == job.name) {
                    Some(existing) if existing.rank() < job.rank() => *existing = job,
                    Some(_) => {}
                    None => jobs.push(job),
                }
            }
        }
        Ok(JobList {
            jobs,
            unreachable_nodes,
            node_names: NodeNames::read(&cx, cx.actor).await,
        })
    }
}

impl Command for ListJobs {
    const NEEDS_SERVER: bool = true;

    fn print(&self, list: &JobList) -> Printout {
        Printout::table(&list.jobs, ["JOB", "LAST RUN", "NODE", "RESULT"], |job| {
            let result = job.last.as_ref().map(|last| match last.has_failed {
                true => format!("FAILED: {}", last.result),
                false => last.result.to_string(),
            });
            [
                job.name.to_string(),
                or_dash(job.last.as_ref().map(|last| format_timestamp(last.at))),
                or_dash(job.last.as_ref().map(|last| list.node_names.display_name(last.node))),
                or_dash(result),
            ]
        })
        .with_note(
            list.node_names
                .incomplete_note(&list.unreachable_nodes)
                .map(|note| note.to_string()),
        )
    }
}

impl JobInfo {
    /// Returns a key for choosing which node's run of this job to show. The highest key wins: the latest run, except
    /// that failures take precedence for jobs that run on every node.
    fn rank(&self) -> Option<(bool, Timestamp)> {
        self.last
            .as_ref()
            .map(|last| (self.runs_on_every_node && last.has_failed, last.at))
    }
}

impl From<Report> for JobInfo {
    fn from(report: Report) -> Self {
        Self {
            name: report.name.into(),
            period_secs: report.period.as_secs(),
            runs_on_every_node: report.runs_on_every_node,
            last: report.last.map(|last| JobRun {
                // `ListJobs` fills in the node ID when it merges the responses.
                node: 0,
                at: last.at,
                has_failed: last.result.is_err(),
                result: last
                    .result
                    .map_or_else(|error| error, |summary| summary.unwrap_or(text!("done"))),
            }),
        }
    }
}

impl Services {
    /// Returns all of this crate's scheduled jobs.
    #[must_use]
    pub fn jobs(self: &Arc<Self>) -> Vec<Job> {
        let mut jobs = accounts::jobs(self);
        jobs.extend([
            audit::prune_job(self),
            self.clustering.history_job(),
            crate::compliance::backfill_job(self),
            crate::compliance::retention_job(self),
            self.integrations.job(),
            invitations::cleanup_job(self),
            super::self_test::job(self),
            super::warning_messages::job(self),
        ]);
        jobs
    }
}
