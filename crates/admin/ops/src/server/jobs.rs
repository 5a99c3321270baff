//! The regular work of the servers, with its last results.

use std::sync::Arc;

use base::jobs::{Job, Report};

use crate::{
    Services, accounts, audit,
    cluster::NodeNames,
    invitations,
    operation::{micros, prelude::*},
};

/// List the regular work of the servers, such as the deletion of old data, each job with its last result.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListJobs {}

/// The jobs of all servers that have answered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobList {
    /// The jobs.
    pub jobs: Vec<JobInfo>,
    /// IDs of the nodes that did not respond.
    #[serde(default)]
    pub unreachable_nodes: Vec<u64>,
    /// Names for the node IDs in this result.
    #[serde(default)]
    pub node_names: NodeNames,
}

/// A job.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Job)]
pub struct JobInfo {
    /// What it does.
    #[schema(value_type = String)]
    pub name: Text,
    /// Usual time between two runs, in seconds.
    pub period_secs: u64,
    /// Whether each server runs it for itself. Otherwise the senior server runs it for all.
    pub is_on_every_server: bool,
    /// Its last run on any server. If each server runs it, a failure comes first. None: it has not run yet.
    pub last: Option<JobRun>,
}

/// A run of a job.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobRun {
    /// Node number of the server.
    pub node: u64,
    /// Its end.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Whether it has failed.
    pub has_failed: bool,
    /// What it has done, or why it has failed.
    #[schema(value_type = String)]
    pub result: Text,
}

impl Operation for ListJobs {
    const NAME: &str = "job.list";
    const ROUTE: Route = Route::get("/jobs");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = JobList;

    async fn run(self, cx: Call<'_>) -> Result<JobList, OpsError> {
        cx.clustering.require_running()?;
        let mut jobs: Vec<JobInfo> = Vec::new();
        let mut unreachable_nodes = Vec::new();
        for (node, found) in cx.clustering.live.jobs().await {
            let Ok(found) = found else {
                unreachable_nodes.push(node);
                continue;
            };
            for mut job in found {
                job.last.iter_mut().for_each(|last| last.node = node);
                match jobs.iter_mut().find(|known| known.name == job.name) {
                    Some(known) if known.rank() < job.rank() => *known = job,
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
                or_dash(job.last.as_ref().map(|last| time_text(last.at))),
                or_dash(job.last.as_ref().map(|last| list.node_names.of(last.node))),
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
    /// Of the runs on several servers, the one with the highest rank is shown.
    fn rank(&self) -> Option<(bool, Timestamp)> {
        self.last
            .as_ref()
            .map(|last| (self.is_on_every_server && last.has_failed, last.at))
    }
}

impl From<Report> for JobInfo {
    fn from(report: Report) -> Self {
        Self {
            name: report.name.into(),
            period_secs: report.period.as_secs(),
            is_on_every_server: report.is_on_every_server,
            last: report.last.map(|last| JobRun {
                node: 0,
                at: last.at,
                has_failed: last.result.is_err(),
                result: last
                    .result
                    .map_or_else(|why| why, |summary| summary.unwrap_or(text!("done"))),
            }),
        }
    }
}

impl Services {
    /// The jobs of all subjects of this crate.
    #[must_use]
    pub fn jobs(self: &Arc<Self>) -> Vec<Job> {
        let mut jobs = accounts::jobs(self);
        jobs.extend([
            audit::job(self),
            self.clustering.history_job(),
            crate::compliance::copy_job(self),
            crate::compliance::retention_job(self),
            self.integrations.job(),
            invitations::job(self),
            super::self_test::job(self),
            super::warning_messages::job(self),
        ]);
        jobs
    }
}
