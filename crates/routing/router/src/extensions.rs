//! The extensions that the rest of the server plugs into the router.

use std::sync::Arc;

use crate::{AbuseControl, Blocklist, DeviceHooks, Feature, Hibernation, Stage};

/// The pluggable parts of a router, passed to [`Router::new`](crate::Router::new).
pub struct Extensions {
    /// The features, in the order in which they are called.
    pub features: Vec<Arc<dyn Feature>>,
    /// The pipeline stages. Stages at the same [`PipelinePoint`](crate::PipelinePoint) run in list order.
    pub stages: Vec<Stage>,
    /// Abuse prevention.
    pub abuse_control: Arc<dyn AbuseControl>,
    /// The server-wide blocklist.
    pub blocklist: Arc<dyn Blocklist>,
    /// Tracks what each device has received.
    pub device_hooks: Arc<dyn DeviceHooks>,
    /// Keeps the sessions of disconnected devices alive.
    pub hibernation: Arc<dyn Hibernation>,
}
