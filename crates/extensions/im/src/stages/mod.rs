//! The routing pipeline: the ordered list of stages that a stanza passes through. The binary, the tests and the fuzzer
//! all use this list.
//!
//! A stage is a function that runs at a given point in routing, such as `FromClient` or `ToAccount`, and lets the
//! stanza continue, drops it or rejects it. Stages at the same point run in the order listed here.
//!
//! To add a stage, write a function like those in [`builtin`] and register it in [`extensions`].

mod compliance;

use std::sync::Arc;

use antispam::{Antispam, NewAccountQuotas, Quarantine, RemoteRates, Senders, ServerBlocklist, Strangers};
use push::{AbsentMembers, Devices, Waker};
use router::{
    Core, Extensions, Feature,
    Point::{ClientIq, Deliver, Dispatch, FromClient, FromServer, Message, Presence, Routed, Subscription, ToAccount},
    Router, Stage, builtin,
};
use storage::{Host, Storage};

use compliance::Compliance;

/// Returns everything that the server plugs into its router. The features' own filters run inside the `sender_filters`
/// and `recipient_filters` stages.
#[must_use]
pub fn extensions(core: &Core, features: Vec<Arc<dyn Feature>>) -> Extensions {
    let antispam = Antispam::new(core);
    let devices = Devices::new(core);
    let compliance = Arc::new(Compliance::new(core));

    let stages = vec![
        // This comes first so that no other stage records the stanzas sent by the server's self-test.
        Stage::new(FromClient, builtin::isolate_self_test),
        Stage::of(FromClient, &antispam.blocklist, ServerBlocklist::block_sent),
        Stage::new(FromClient, builtin::sender_filters),
        Stage::of(FromClient, &antispam.new_accounts, NewAccountQuotas::limit_recipients),
        Stage::new(FromClient, builtin::apply_policy),
        // Must run before `remember_correspondent`, which records that the user has written to the recipient. After
        // that, the recipient no longer counts as a stranger.
        Stage::of(FromClient, &antispam.strangers, Strangers::watch_sent),
        Stage::new(FromClient, builtin::remember_recipient),
        // Each multicast copy restarts from the first stage.
        Stage::new(FromClient, builtin::expand_multicast),
        Stage::of(FromClient, &devices.absent_members, AbsentMembers::track_registration),
        Stage::new(FromClient, builtin::remember_correspondent),
        Stage::of(FromClient, &compliance, Compliance::archive_sent),
        Stage::new(FromClient, builtin::archive_and_copy),
        // From remote servers and components.
        Stage::new(FromServer, builtin::apply_policy_unless_blocked),
        // Stanzas of any origin, before the recipient's domain selects a service.
        Stage::of(Dispatch, &antispam.blocklist, ServerBlocklist::block_routed),
        Stage::new(Dispatch, builtin::take_response),
        Stage::of(Dispatch, &compliance, Compliance::archive_for_room),
        // Stanzas for a local account: the stages common to all kinds, then the kind-specific ones.
        Stage::of(ToAccount, &antispam.senders, Senders::count_stranger),
        Stage::of(ToAccount, &antispam.remote_rates, RemoteRates::limit_rate),
        Stage::new(ToAccount, builtin::review_trace),
        Stage::new(ToAccount, builtin::recipient_filters),
        Stage::of(Message, &antispam.strangers, Strangers::screen_message),
        Stage::of(Message, &compliance, Compliance::archive_received),
        Stage::of(Message, &devices.absent_members, AbsentMembers::take_room_message),
        Stage::of(Presence, &antispam.strangers, Strangers::screen_presence),
        Stage::of(Subscription, &antispam.strangers, Strangers::screen_subscription),
        Stage::of(Subscription, &compliance, Compliance::archive_received),
        Stage::of(ClientIq, &devices.absent_members, AbsentMembers::track_form),
        Stage::of(Deliver, &devices.waker, Waker::select_devices),
        // After routing, back on the sending client's side.
        Stage::of(Routed, &antispam.quarantine, Quarantine::release_for_contacts),
    ];

    Extensions {
        features,
        stages,
        blocklist: antispam.blocklist.clone(),
        abuse_control: antispam,
        hibernation: devices.clone(),
        device_hooks: devices,
    }
}

/// Assembles a router with the server's [`extensions`].
#[must_use]
pub fn build_router(
    storage: Storage,
    hosts: Vec<Host>,
    features: Vec<Arc<dyn Feature>>,
    settings: router::Settings,
) -> Arc<Router> {
    let core = Core::new(storage, hosts, settings);
    let extensions = extensions(&core, features);
    Router::new(core, extensions)
}
