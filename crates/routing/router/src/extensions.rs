//! What the rest of the server plugs into the router.

use std::sync::Arc;

use crate::{AbuseControl, Blocklist, DeviceHooks, Feature, Hibernation, Stage};

/// The second argument of [`Router::new`](crate::Router::new).
pub struct Extensions {
    /// The features, in the order in which they are called.
    pub features: Vec<Arc<dyn Feature>>,
    /// The stages. Those of one [`Point`](crate::Point) run in this order.
    pub stages: Vec<Stage>,
    /// Abuse prevention.
    pub abuse_control: Arc<dyn AbuseControl>,
    /// The server's block list.
    pub blocklist: Arc<dyn Blocklist>,
    /// Tracks what each device has received.
    pub device_hooks: Arc<dyn DeviceHooks>,
    /// Keeps the sessions of disconnected devices.
    pub hibernation: Arc<dyn Hibernation>,
}
