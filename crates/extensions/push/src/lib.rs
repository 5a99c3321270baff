//! Push notifications (XEP-0357), and *hibernation*, which keeps a push-enabled session alive after it loses its
//! connection.
//!
//! - `wake`: decides which devices a stanza wakes
//! - `absent_members`: wakes room members who have not joined the room
//! - `notifications`: handles requests to enable push, and notifies push services or publishes push events
//! - `registrations`: associates push registrations with sessions
//! - `hibernation`: runs hibernating sessions, stores them in the database, and restores them when their node goes down
//! - `hooks`: dispatches router events to the other modules

mod absent_members;
mod hibernation;
mod hooks;
mod notifications;
mod registrations;
mod settings;
mod wake;

use std::{any::Any, sync::Arc};

use router::{Core, Router};

use hibernation::RoomTracker;

pub use absent_members::AbsentMembers;
pub use hibernation::{Hibernator, Records, mark_replayed};
pub use notifications::Notifications;
pub use registrations::Registrations;
pub use settings::{PushSettings, PushText};
pub use wake::Waker;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &hibernation::BACKLOG,
    &hibernation::BUFFERED_ROOM_MESSAGES,
    &hibernation::PENDING_RECORD_WRITES,
    &notifications::STRANGER_NOTIFICATIONS,
    &notifications::TASKS,
];

/// The push and hibernation components of one node.
pub struct Devices {
    /// Decides which devices to wake.
    pub waker: Arc<Waker>,
    /// Persists sessions that can hibernate.
    pub records: Arc<Records>,
    /// Tracks the rooms that each session has joined.
    rooms: Arc<RoomTracker>,
    /// Hibernates sessions, and restores the sessions of nodes that have stopped or failed.
    pub hibernator: Arc<Hibernator>,
    /// Keeps cached push registrations up to date.
    pub registrations: Arc<Registrations>,
    /// Handles room messages for members who are not in the room.
    pub absent_members: Arc<AbsentMembers>,
}

impl Devices {
    /// Creates the components and wires them together.
    #[must_use]
    pub fn new(core: &Core) -> Arc<Self> {
        let waker = Arc::new(Waker::new(core));
        let records = Arc::new(Records::new(core));
        let rooms = Arc::new(RoomTracker::new(core, &records));
        let hibernator = Arc::new(Hibernator::new(core, &records));
        let registrations = Arc::new(Registrations::new(core, &hibernator));
        let absent_members = Arc::new(AbsentMembers::new(core, &waker));
        Arc::new(Self {
            waker,
            records,
            rooms,
            hibernator,
            registrations,
            absent_members,
        })
    }

    /// Returns the instance that is plugged into `router`.
    ///
    /// # Panics
    ///
    /// Panics if the router was built with a different [`router::DeviceHooks`] implementation.
    #[must_use]
    pub fn from_router(router: &Router) -> &Self {
        let hooks: &dyn Any = router.device_hooks();
        hooks.downcast_ref().expect("router should be built with Devices")
    }
}
