//! Administrative cluster operations: reports the local node's status and sends RPCs to peers.

use std::{net::IpAddr, sync::Arc, time::Duration};

use assembly::{ClusterHost, FailedLogins, ForgetFailures};
use base::rpc::{Request, RpcError};
use cluster::{Cluster, ClusteredCache, MemberStatus, NodeId, Targets, tables};
use i18n::{Text, Translatable};
use ops::{
    certificates::{CertificateAction, CertificateAnswer, CertificateRefusal},
    cluster::{
        AfterDrain, BackupPart, CacheInfo, ClusterLive, ClusterMember, EntriesFilter, EntriesPage, LocalClusterState,
        NodeReplies, NodeReply, NodeReport, RefusedServer,
    },
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{Announcement, Inspected, Inspection, SessionFilter, SessionList},
};
use storage::NodeStatus;

use super::{
    drain::Drain,
    requests::{
        Announce, AskBackupPart, AskCaches, AskEntries, AskJobs, AskLog, AskReport, AskSessions, Certify, Inspect,
        SwitchLevel, cache_infos,
    },
};
use crate::waits::Waits;

/// Timeout for short operations. This covers drain requests, which a node acknowledges before it starts draining.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for queries that block the rendering of a console page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for announcements, which are delivered to a potentially large number of sessions in small batches.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Implements [`ClusterLive`] for a running node.
pub(crate) struct LocalCluster {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) host: Arc<ClusterHost>,
    pub(crate) caches: ClusteredCache,
    pub(crate) failed_logins: FailedLogins,
    pub(crate) waits: Arc<Waits>,
}

impl LocalCluster {
    /// Sends a request to one node, or to all nodes including this one if `node` is `None`.
    async fn ask<T: Request>(
        &self,
        node: Option<u64>,
        request: &T,
        timeout: Duration,
    ) -> Vec<(u64, Result<T::Response, Text>)> {
        let targets = node.map_or(Targets::All, |node| Targets::These(vec![NodeId(node)]));
        let results = self.cluster.call(targets, request, Some(timeout)).await.into_iter();
        results
            .map(|(node, result)| (node.0, result.map_err(|error| error.text())))
            .collect()
    }

    async fn ask_one<T: Request>(&self, node: u64, request: &T, timeout: Duration) -> Result<T::Response, Text> {
        let answer = self.ask(Some(node), request, timeout).await.into_iter().next();
        answer.map_or_else(|| Err(RpcError::Gone.text()), |(_, answer)| answer)
    }
}

impl ClusterLive for LocalCluster {
    fn here(&self) -> LocalClusterState {
        let here = self.cluster.status();
        let members = here.members.iter().map(|member| ClusterMember {
            node: member.node.0,
            sessions: self.host.sessions(member.node),
            joined_at: Some(member.joined_at),
            is_voter: member.is_voter,
        });
        let refused = here.refused.iter().map(|server| RefusedServer {
            address: server.address,
            at: server.at,
        });
        LocalClusterState {
            node_status: match here.member_status {
                MemberStatus::Alone => NodeStatus::Alone,
                MemberStatus::Joining => NodeStatus::Joining,
                MemberStatus::Member => NodeStatus::Member,
                MemberStatus::Fenced => NodeStatus::Fenced,
                MemberStatus::Leaving => NodeStatus::Draining,
            },
            node: Some(here.node.0),
            group: here.group,
            senior: here.senior.map(|senior| senior.0),
            problem: here.problem.map(Text::untranslated),
            members: members.collect(),
            refused: refused.collect(),
            slowness: self.waits.slowness(),
        }
    }

    fn caches(&self) -> Vec<CacheInfo> {
        cache_infos(&self.caches)
    }

    fn caches_of(&self, node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>> {
        Box::pin(async move { self.ask_one(node, &AskCaches, PAGE_TIMEOUT).await })
    }

    fn reports(&self, node: Option<u64>, is_recent: bool) -> NodeReplies<'_, NodeReport> {
        Box::pin(async move { self.ask(node, &AskReport { is_recent }, PAGE_TIMEOUT).await })
    }

    fn entries(&self, node: u64, filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>> {
        Box::pin(async move { self.ask_one(node, &AskEntries(filter), PAGE_TIMEOUT).await })
    }

    fn clear(&self, cache: String) -> NodeReply<'_, Result<u64, Text>> {
        Box::pin(async move {
            let cleared = self.caches.clear(&cache).await.map_err(|error| error.text())?;
            if cache == tables::FAILED_LOGINS.name {
                // Each node also keeps local counters.
                for (_, forgotten) in self.ask(None, &ForgetFailures(None), TIMEOUT).await {
                    forgotten?;
                }
            }
            Ok(cleared as u64)
        })
    }

    fn forget_failed_logins(&self, address: IpAddr) -> NodeReplies<'_, ()> {
        Box::pin(async move {
            let mut replies = self.ask(None, &ForgetFailures(Some(address)), TIMEOUT).await;
            if let Err(error) = self.failed_logins.remove_shared(address).await {
                replies.push((self.cluster.status().node.0, Err(error.text())));
            }
            replies
        })
    }

    fn announce(&self, node: Option<u64>, announcement: Announcement) -> NodeReplies<'_, u64> {
        Box::pin(async move { self.ask(node, &Announce(announcement), ANNOUNCE_TIMEOUT).await })
    }

    fn inspect(&self, inspection: Inspection) -> NodeReplies<'_, Option<Inspected>> {
        Box::pin(async move { self.ask(None, &Inspect(inspection), PAGE_TIMEOUT).await })
    }

    fn sessions(
        &self,
        node: Option<u64>,
        filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>> {
        Box::pin(async move { self.ask(node, &AskSessions(filter), PAGE_TIMEOUT).await })
    }

    fn certify(
        &self,
        node: u64,
        params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateAnswer, CertificateRefusal>, Text>> {
        Box::pin(async move { self.ask_one(node, &Certify(params), TIMEOUT).await })
    }

    fn log(&self, node: u64, filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>> {
        // Reading a large log file takes longer.
        let timeout = if filter.is_file { TIMEOUT } else { PAGE_TIMEOUT };
        Box::pin(async move { self.ask_one(node, &AskLog(filter), timeout).await })
    }

    fn switch_level(&self, node: u64, params: LogLevelChange) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(async move { self.ask_one(node, &SwitchLevel(params), TIMEOUT).await })
    }

    fn jobs(&self) -> NodeReplies<'_, Vec<JobInfo>> {
        Box::pin(self.ask(None, &AskJobs, PAGE_TIMEOUT))
    }

    fn backup_part(&self, node: Option<u64>, part: BackupPart) -> NodeReplies<'_, Option<Vec<u8>>> {
        let timeout = if part.bytes == 0 { PAGE_TIMEOUT } else { TIMEOUT };
        Box::pin(async move { self.ask(node, &AskBackupPart(part), timeout).await })
    }

    fn changed(&self) -> NodeReply<'_, ()> {
        let mut here = self.cluster.watch();
        here.mark_unchanged();
        Box::pin(async move {
            // A dropped sender means that the node is shutting down, so no further change will arrive.
            if here.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn drain(&self, node: u64, then: AfterDrain) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(async move { self.ask_one(node, &Drain(then), TIMEOUT).await })
    }
}
