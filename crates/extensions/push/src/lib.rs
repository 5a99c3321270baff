//! Push notifications (XEP-0357), and hibernation of the sessions that depend on them.
//!
//! | topic | module |
//! |---|---|
//! | which devices a stanza wakes | `wake` |
//! | room messages for absent members | `absent_members` |
//! | enabling push, and notifying push services | `notifications` |
//! | which session a registration belongs to | `registrations` |
//! | hibernation, session records and adoption | `sleep` |
//! | the events that drive all of these | `hooks` |

mod absent_members;
mod hooks;
mod notifications;
mod registrations;
mod settings;
mod sleep;
mod wake;

use std::{any::Any, sync::Arc};

use router::{Core, Router};

use sleep::RoomTracker;

pub use absent_members::AbsentMembers;
pub use notifications::Notifications;
pub use registrations::Registrations;
pub use settings::{PushSettings, PushText};
pub use sleep::{Hibernator, Records, note_replayed};
pub use wake::Waker;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &sleep::BACKLOG,
    &sleep::KEPT,
    &sleep::UNWRITTEN,
    &notifications::OF_STRANGERS,
    &notifications::TASKS,
];

/// The push and hibernation components of one node.
pub struct Devices {
    /// Decides which devices to wake.
    pub waker: Arc<Waker>,
    /// Session records.
    pub records: Arc<Records>,
    /// The rooms of each session.
    rooms: Arc<RoomTracker>,
    /// Hibernation and adoption.
    pub hibernator: Arc<Hibernator>,
    /// Push registrations.
    pub registrations: Arc<Registrations>,
    /// Room messages for absent members.
    pub absent_members: Arc<AbsentMembers>,
}

impl Devices {
    /// Creates the components.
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

    /// The components that were plugged into `router`.
    ///
    /// # Panics
    ///
    /// If the router was assembled with other [`router::DeviceHooks`].
    #[must_use]
    pub fn of(router: &Router) -> &Self {
        let hooks: &dyn Any = router.device_hooks();
        hooks.downcast_ref().expect("the router was assembled with Devices")
    }
}
