//! The components that never route stanzas and can therefore be constructed before the router.

use std::sync::Arc;

use storage::{Host, Storage};

use crate::{
    Accounts, ClusterState, Forwarder, Hosts, Resync, Services, SessionDirectory, SessionTable, Settings,
    SharedGroupState, Tracer, TrustPolicy, sequencer::Sequencer,
};

/// The router's base components, bundled for assembly. Constructors clone the ones they depend on, and
/// [`Router::new`](crate::Router::new) consumes the bundle.
pub struct Core {
    /// The database.
    pub storage: Storage,
    /// The virtual hosts.
    pub hosts: Arc<Hosts>,
    /// Services by domain.
    pub services: Arc<Services>,
    /// The cache of local accounts.
    pub accounts: Arc<Accounts>,
    /// This node's sessions.
    pub directory: Arc<SessionDirectory>,
    /// Cluster membership and background work.
    pub cluster_state: Arc<ClusterState>,
    /// The cluster-wide session table.
    pub session_table: Arc<SessionTable>,
    /// Keeps cached state consistent with the database.
    pub resync: Arc<Resync>,
    /// Classifies senders.
    pub trust_policy: Arc<TrustPolicy>,
    /// Forwards stanzas to peers.
    pub forwarder: Arc<Forwarder>,
    /// Records delivery traces.
    pub tracer: Arc<Tracer>,
    pub(crate) sequencer: Arc<Sequencer>,
    pub(crate) sharing: Arc<SharedGroupState>,
    pub(crate) settings: Settings,
}

impl Core {
    /// Creates the components for these hosts, in dependency order.
    #[must_use]
    pub fn new(storage: Storage, hosts: Vec<Host>, settings: Settings) -> Self {
        let hosts = Arc::new(Hosts::new(hosts));
        hosts.set_openfire_compatible(settings.openfire_hosts.clone());
        let services = Arc::new(Services::new(hosts.clone()));
        let cluster_state = ClusterState::new(storage.clone());
        let directory = Arc::new(SessionDirectory::default());
        let session_table = Arc::new(SessionTable::new(&directory, &cluster_state, settings.inbox_stanzas));
        let sharing = Arc::new(SharedGroupState::new(session_table.clone()));
        let resync = Arc::new(Resync::new());
        let accounts = Arc::new(Accounts::new(
            storage.clone(),
            hosts.clone(),
            cluster_state.clone(),
            sharing.clone(),
            resync.clone(),
            settings.cached_accounts,
        ));
        let trust_policy = Arc::new(TrustPolicy::new(
            &hosts,
            &services,
            &session_table,
            settings.trust.clone(),
        ));
        let sequencer = Arc::new(Sequencer::new());
        let forwarder = Arc::new(Forwarder::new(
            &storage,
            &accounts,
            &directory,
            &cluster_state,
            &sequencer,
        ));
        let tracer = Arc::new(Tracer::new(
            &storage,
            &hosts,
            &services,
            &accounts,
            &directory,
            &trust_policy,
            settings.trace,
        ));

        Self {
            storage,
            hosts,
            services,
            accounts,
            directory,
            cluster_state,
            session_table,
            resync,
            trust_policy,
            forwarder,
            tracer,
            sequencer,
            sharing,
            settings,
        }
    }
}
