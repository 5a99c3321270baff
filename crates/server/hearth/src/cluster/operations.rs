//! Administrative cluster operations: reports the local node's status and sends RPCs to peers.

use std::{net::IpAddr, sync::Arc, time::Duration};

use assembly::{ClearLoginFailures, ClusterEventHandler, FailedLogins};
use base::rpc::{Request, RpcError};
use cluster::{Cluster, ClusteredCache, MemberStatus, NodeId, Targets, tables};
use i18n::{Text, Translatable};
use ops::{
    certificates::{CertificateAction, CertificateRejection, CertificateResponse},
    cluster::{
        AfterDrain, BackupPart, CacheInfo, ClusterControl, ClusterMember, EntriesFilter, EntriesPage,
        LocalClusterState, NodeReplies, NodeReply, NodeReport, RejectedNode,
    },
    server::{JobInfo, LogFilter, LogLevelChange, LogPage},
    sessions::{
        Announcement, FailureFilter, InspectionRequest, InspectionState, NodeFailures, SessionFilter, SessionList,
    },
};
use storage::NodeStatus;

use super::{
    drain::Drain,
    requests::{
        Announce, GetBackupPart, GetCaches, GetConnectionFailures, GetEntries, GetJobs, GetLog, GetReport, GetSessions,
        Inspect, ManageCertificates, OverrideLogLevel, cache_infos,
    },
};
use crate::latency::LatencyMonitor;

/// Timeout for short operations. This covers drain requests, which a node acknowledges before it starts draining.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for queries that block the rendering of a console page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for announcements, which are delivered to a potentially large number of sessions in small batches.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Implements [`ClusterControl`] for a running node.
pub(crate) struct LocalCluster {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) cluster_handler: Arc<ClusterEventHandler>,
    pub(crate) caches: ClusteredCache,
    pub(crate) failed_logins: FailedLogins,
    pub(crate) latency: Arc<LatencyMonitor>,
}

impl LocalCluster {
    /// Sends a request to one node, or to all nodes including this one if `node` is `None`.
    async fn call<T: Request>(
        &self,
        node: Option<u64>,
        request: &T,
        timeout: Duration,
    ) -> Vec<(u64, Result<T::Response, Text>)> {
        let targets = node.map_or(Targets::All, |node| Targets::Nodes(vec![NodeId(node)]));
        let results = self.cluster.call(targets, request, Some(timeout)).await.into_iter();
        results
            .map(|(node, result)| (node.0, result.map_err(|error| error.text())))
            .collect()
    }

    async fn call_one<T: Request>(&self, node: u64, request: &T, timeout: Duration) -> Result<T::Response, Text> {
        let response = self.call(Some(node), request, timeout).await.into_iter().next();
        response.map_or_else(|| Err(RpcError::Gone.text()), |(_, response)| response)
    }
}

impl ClusterControl for LocalCluster {
    fn local_state(&self) -> LocalClusterState {
        let status = self.cluster.status();
        let members = status.members.iter().map(|member| ClusterMember {
            node: member.node.0,
            sessions: self.cluster_handler.sessions(member.node),
            joined_at: Some(member.joined_at),
            is_voter: member.is_voter,
        });
        let rejected = status.rejected.iter().map(|server| RejectedNode {
            address: server.address,
            at: server.at,
        });
        LocalClusterState {
            node_status: match status.member_status {
                MemberStatus::Standalone => NodeStatus::Standalone,
                MemberStatus::Joining => NodeStatus::Joining,
                MemberStatus::Member => NodeStatus::Member,
                MemberStatus::Fenced => NodeStatus::Fenced,
                MemberStatus::Leaving => NodeStatus::Draining,
            },
            node: Some(status.node.0),
            cluster_id: status.group,
            leader: status.leader.map(|leader| leader.0),
            problem: status.problem.map(Text::untranslated),
            members: members.collect(),
            rejected: rejected.collect(),
            slowness: self.latency.slowness(),
        }
    }

    fn caches(&self) -> Vec<CacheInfo> {
        cache_infos(&self.caches)
    }

    fn peer_caches(&self, node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>> {
        Box::pin(async move { self.call_one(node, &GetCaches, PAGE_TIMEOUT).await })
    }

    fn reports(&self, node: Option<u64>, include_recent: bool) -> NodeReplies<'_, NodeReport> {
        Box::pin(async move { self.call(node, &GetReport { include_recent }, PAGE_TIMEOUT).await })
    }

    fn cache_entries(&self, node: u64, filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>> {
        Box::pin(async move { self.call_one(node, &GetEntries(filter), PAGE_TIMEOUT).await })
    }

    fn clear_cache(&self, cache: String) -> NodeReply<'_, Result<u64, Text>> {
        Box::pin(async move {
            let cleared = self.caches.clear(&cache).await.map_err(|error| error.text())?;
            if cache == tables::FAILED_LOGINS.name {
                // Each node also keeps local counters.
                for (_, result) in self.call(None, &ClearLoginFailures(None), TIMEOUT).await {
                    result?;
                }
            }
            Ok(cleared as u64)
        })
    }

    fn clear_failed_logins(&self, address: IpAddr) -> NodeReplies<'_, ()> {
        Box::pin(async move {
            let mut replies = self.call(None, &ClearLoginFailures(Some(address)), TIMEOUT).await;
            if let Err(error) = self.failed_logins.remove_shared(address).await {
                replies.push((self.cluster.status().node.0, Err(error.text())));
            }
            replies
        })
    }

    fn announce(&self, node: Option<u64>, announcement: Announcement) -> NodeReplies<'_, u64> {
        Box::pin(async move { self.call(node, &Announce(announcement), ANNOUNCE_TIMEOUT).await })
    }

    fn inspect(&self, inspection: InspectionRequest) -> NodeReplies<'_, Option<InspectionState>> {
        Box::pin(async move { self.call(None, &Inspect(inspection), PAGE_TIMEOUT).await })
    }

    fn sessions(
        &self,
        node: Option<u64>,
        filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>> {
        Box::pin(async move { self.call(node, &GetSessions(filter), PAGE_TIMEOUT).await })
    }

    fn connection_failures(&self, filter: FailureFilter) -> NodeReplies<'_, Vec<NodeFailures>> {
        Box::pin(async move { self.call(None, &GetConnectionFailures(filter), PAGE_TIMEOUT).await })
    }

    fn certificate_action(
        &self,
        node: u64,
        params: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateResponse, CertificateRejection>, Text>> {
        Box::pin(async move { self.call_one(node, &ManageCertificates(params), TIMEOUT).await })
    }

    fn log(&self, node: u64, filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>> {
        // Reading a large log file takes longer.
        let timeout = if filter.is_file { TIMEOUT } else { PAGE_TIMEOUT };
        Box::pin(async move { self.call_one(node, &GetLog(filter), timeout).await })
    }

    fn set_log_level(&self, node: u64, params: LogLevelChange) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(async move { self.call_one(node, &OverrideLogLevel(params), TIMEOUT).await })
    }

    fn jobs(&self) -> NodeReplies<'_, Vec<JobInfo>> {
        Box::pin(self.call(None, &GetJobs, PAGE_TIMEOUT))
    }

    fn backup_part(&self, node: Option<u64>, part: BackupPart) -> NodeReplies<'_, Option<Vec<u8>>> {
        // A request for zero bytes only checks whether the node has the file.
        let timeout = if part.bytes == 0 { PAGE_TIMEOUT } else { TIMEOUT };
        Box::pin(async move { self.call(node, &GetBackupPart(part), timeout).await })
    }

    fn changed(&self) -> NodeReply<'_, ()> {
        let mut status = self.cluster.watch();
        status.mark_unchanged();
        Box::pin(async move {
            // A dropped sender means that the node is shutting down, so no further change will arrive.
            if status.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn drain(&self, node: u64, then: AfterDrain) -> NodeReply<'_, Result<(), Text>> {
        Box::pin(async move { self.call_one(node, &Drain(then), TIMEOUT).await })
    }
}
