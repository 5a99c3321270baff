//! A fake cluster with scripted responses.

use std::{
    collections::VecDeque,
    future::ready,
    net::IpAddr,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use i18n::{Text, text};
use ops::{
    certificates::{CertificateAction, CertificateRejection, CertificateResponse},
    cluster::{
        AfterDrain, CacheInfo, ClusterControl, EntriesFilter, EntriesPage, EntryInfo, LocalClusterState, NodeReplies,
        NodeReply, NodeReport,
    },
    server::{LogFilter, LogLevelChange, LogPage},
    sessions::{
        Announcement, FailureFilter, InspectionRequest, InspectionState, NodeFailures, SessionFilter, SessionList,
        list_local, list_local_failures,
    },
};
use storage::NodeStatus;

use crate::FakeSessions;

/// Returns scripted responses and records the requests it receives.
#[derive(Default)]
pub(crate) struct FakeCluster {
    /// Local states to report, one per query. The last one repeats.
    pub(super) states: Mutex<VecDeque<LocalClusterState>>,
    pub(super) drained: Mutex<Vec<(u64, AfterDrain)>>,
    pub(crate) report_requests: AtomicUsize,
    pub(crate) cleared: Mutex<Vec<String>>,
    pub(crate) cleared_lockouts: Mutex<Vec<IpAddr>>,
    pub(crate) announced: Mutex<Vec<(Option<u64>, Announcement)>>,
    pub(crate) inspected: Mutex<Vec<InspectionRequest>>,
    /// The failed connections of the nodes from ID 1 up. The next node times out.
    pub(crate) failed_connections: Mutex<Vec<auth::FailureSnapshot>>,
    pub(crate) log_level_changes: Mutex<Vec<(u64, LogLevelChange)>>,
}

impl ClusterControl for FakeCluster {
    fn local_state(&self) -> LocalClusterState {
        let mut states = self.states.lock().unwrap();
        if states.len() > 1 {
            return states.pop_front().unwrap();
        }
        states.front().cloned().unwrap_or(local_state(NodeStatus::Standalone))
    }

    fn caches(&self) -> Vec<CacheInfo> {
        ["sessions", "rooms"].map(cache).into()
    }

    fn peer_caches(&self, node: u64) -> NodeReply<'_, Result<Vec<CacheInfo>, Text>> {
        let timed_out = || Err(text!("the request timed out"));
        Box::pin(ready(if node == 2 { Ok(self.caches()) } else { timed_out() }))
    }

    fn reports(&self, node: Option<u64>, _: bool) -> NodeReplies<'_, NodeReport> {
        self.report_requests.fetch_add(1, Ordering::Relaxed);
        let report = NodeReport {
            term: Some(7),
            ..NodeReport::default()
        };
        let replies = [(1, Ok(report)), (2, Err(text!("the request timed out")))];
        let replies = replies
            .into_iter()
            .filter(move |(number, _)| node.is_none_or(|node| node == *number));
        Box::pin(ready(replies.collect()))
    }

    fn cache_entries(&self, node: u64, filter: EntriesFilter) -> NodeReply<'_, Result<Option<EntriesPage>, Text>> {
        let entry = |number| EntryInfo {
            key: format!("key {number}"),
            ..EntryInfo::default()
        };
        let page = EntriesPage {
            total: 9,
            entries: (0..filter.limit).map(entry).collect(),
            has_more: false,
        };
        Box::pin(ready(match (node, filter.cache.as_str()) {
            (1, "rooms") => Ok(Some(page)),
            (1, _) => Ok(None),
            _ => Err(text!("the request timed out")),
        }))
    }

    fn clear_cache(&self, cache: String) -> NodeReply<'_, Result<u64, Text>> {
        self.cleared.lock().unwrap().push(cache);
        Box::pin(ready(Ok(3)))
    }

    /// Node 2 times out for IP addresses that end in 2.
    fn clear_failed_logins(&self, address: IpAddr) -> NodeReplies<'_, ()> {
        self.cleared_lockouts.lock().unwrap().push(address);
        let times_out = address.to_string().ends_with('2');
        let second = if times_out {
            Err(text!("the request timed out"))
        } else {
            Ok(())
        };
        Box::pin(ready(vec![(1, Ok(())), (2, second)]))
    }

    fn announce(&self, node: Option<u64>, announcement: Announcement) -> NodeReplies<'_, u64> {
        self.announced.lock().unwrap().push((node, announcement));
        let timed_out = || Err(text!("the request timed out"));
        Box::pin(ready(vec![(1, Ok(2)), (2, Ok(3)), (3, timed_out())]))
    }

    /// Node 2 has the session `a@one.example/x`.
    fn inspect(&self, inspection: InspectionRequest) -> NodeReplies<'_, Option<InspectionState>> {
        let has_session = inspection.jid == "a@one.example/x";
        self.inspected.lock().unwrap().push(inspection);
        let inspected = has_session.then(InspectionState::default);
        Box::pin(ready(vec![(1, Ok(None)), (2, Ok(inspected))]))
    }

    /// Node 1 has all sessions, node 2 has none, and node 3 times out.
    fn sessions(
        &self,
        node: Option<u64>,
        filter: SessionFilter,
    ) -> NodeReply<'_, Vec<(u64, Result<SessionList, Text>)>> {
        let timed_out = || Err(text!("the request timed out"));
        let all_sessions = list_local(&FakeSessions::default(), &filter);
        let mut replies = vec![(1, Ok(all_sessions)), (2, Ok(SessionList::default())), (3, timed_out())];
        replies.retain(|(number, _)| node.is_none_or(|node| node == *number));
        Box::pin(ready(replies))
    }

    fn connection_failures(&self, filter: FailureFilter) -> NodeReplies<'_, Vec<NodeFailures>> {
        let snapshots = self.failed_connections.lock().unwrap();
        let replies = snapshots.iter().map(|node| Ok(list_local_failures(node, &filter)));
        let replies = replies.chain([Err(text!("the request timed out"))]);
        Box::pin(ready((1..).zip(replies).collect()))
    }

    fn certificate_action(
        &self,
        _node: u64,
        _action: CertificateAction,
    ) -> NodeReply<'_, Result<Result<CertificateResponse, CertificateRejection>, Text>> {
        Box::pin(ready(Err(text!("the request timed out"))))
    }

    fn log(&self, node: u64, filter: LogFilter) -> NodeReply<'_, Result<LogPage, Text>> {
        let page = LogPage {
            last: filter.after + 1,
            ..LogPage::default()
        };
        let timed_out = || Err(text!("the request timed out"));
        Box::pin(ready(if node == 1 { Ok(page) } else { timed_out() }))
    }

    fn set_log_level(&self, node: u64, params: LogLevelChange) -> NodeReply<'_, Result<(), Text>> {
        self.log_level_changes.lock().unwrap().push((node, params));
        Box::pin(ready(Ok(())))
    }

    fn changed(&self) -> NodeReply<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn drain(&self, node: u64, then: AfterDrain) -> NodeReply<'_, Result<(), Text>> {
        self.drained.lock().unwrap().push((node, then));
        let result = if node == 2 {
            Ok(())
        } else {
            Err(text!("not responding"))
        };
        Box::pin(ready(result))
    }
}

fn cache(name: &str) -> CacheInfo {
    CacheInfo {
        name: name.into(),
        entries: 1,
        bytes: 2,
        hits: 3,
        misses: 4,
        evictions: 5,
        protected_reason: (name == "sessions").then(|| text!("it is kept")),
        ..CacheInfo::default()
    }
}

pub(crate) fn local_state(node_status: NodeStatus) -> LocalClusterState {
    LocalClusterState {
        node_status,
        ..LocalClusterState::standalone(Some(1))
    }
}
