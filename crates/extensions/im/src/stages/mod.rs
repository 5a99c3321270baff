//! The routing pipeline: the ordered list of stages that a stanza passes through. The binary, the tests and the fuzzer
//! all use this list.
//!
//! A stage is a function that runs at a given point in routing, such as `FromClient` or `ToAccount`, and lets the
//! stanza continue, drops it or rejects it. Stages at the same point run in the order listed here.
//!
//! To add a stage, write a function like those in [`builtin`] and register it in [`extensions`].

mod compliance;
mod legacy_clients;
mod legacy_joins;

use std::sync::Arc;

use antispam::{
    Antispam, NewAccountQuotas, Quarantine, RemoteStrangerLimiter, SenderStats, ServerBlocklist, StrangerFilter,
};
use push::{AbsentMembers, Devices, Waker};
use router::{
    Core, Extensions, Feature,
    PipelinePoint::{
        ClientIq, Deliver, Dispatch, FromClient, FromServer, Message, Presence, Routed, Subscription, ToAccount,
    },
    Router, Stage, builtin,
};
use storage::{Host, Storage};

use compliance::ComplianceRecorder;

/// Returns everything that the server plugs into its router. The features' own filters run inside the `sender_filters`
/// and `recipient_filters` stages.
#[must_use]
pub fn extensions(core: &Core, features: Vec<Arc<dyn Feature>>) -> Extensions {
    let antispam = Antispam::new(core);
    let devices = Devices::new(core);
    let compliance = Arc::new(ComplianceRecorder::new(core));

    let stages = vec![
        // This comes first so that no other stage records the stanzas sent by the server's self-test.
        Stage::new(FromClient, builtin::isolate_self_test),
        // These two rewrite the stanza, so they precede everything that checks, copies or stores it.
        Stage::new(FromClient, legacy_clients::repair),
        Stage::new(FromClient, pubsub::sync_displayed),
        // Must precede the stages that recognize joins, so that their rules and limits apply.
        Stage::new(FromClient, legacy_joins::mark),
        Stage::from_method(FromClient, &antispam.blocklist, ServerBlocklist::filter_client_stanza),
        Stage::new(FromClient, builtin::sender_filters),
        Stage::from_method(FromClient, &antispam.new_accounts, NewAccountQuotas::limit_recipients),
        Stage::new(FromClient, builtin::apply_policy),
        // Must run before `remember_correspondent`, which records that the user has written to the recipient. After
        // that, the recipient no longer counts as a stranger.
        Stage::from_method(FromClient, &antispam.strangers, StrangerFilter::track_outgoing),
        Stage::new(FromClient, builtin::remember_recipient),
        // Each multicast copy restarts from the first stage.
        Stage::new(FromClient, builtin::expand_multicast),
        Stage::from_method(FromClient, &devices.absent_members, AbsentMembers::track_registration),
        Stage::new(FromClient, builtin::remember_correspondent),
        Stage::from_method(FromClient, &compliance, ComplianceRecorder::archive_sent),
        Stage::new(FromClient, builtin::archive_and_copy),
        // From remote servers and components.
        Stage::new(FromServer, builtin::apply_policy_unless_blocked),
        // Stanzas of any origin, before the recipient's domain selects a service.
        Stage::from_method(Dispatch, &antispam.blocklist, ServerBlocklist::filter_routed_stanza),
        Stage::new(Dispatch, builtin::take_response),
        Stage::from_method(Dispatch, &compliance, ComplianceRecorder::archive_for_room),
        // Stanzas for a local account: the stages common to all kinds, then the kind-specific ones.
        Stage::from_method(ToAccount, &antispam.senders, SenderStats::count_stranger),
        Stage::from_method(ToAccount, &antispam.remote_limiter, RemoteStrangerLimiter::limit_rate),
        Stage::new(ToAccount, builtin::reclassify_trace),
        Stage::new(ToAccount, builtin::recipient_filters),
        Stage::from_method(Message, &antispam.strangers, StrangerFilter::screen_message),
        Stage::from_method(Message, &compliance, ComplianceRecorder::archive_received),
        Stage::from_method(Message, &devices.absent_members, AbsentMembers::take_room_message),
        Stage::from_method(Presence, &antispam.strangers, StrangerFilter::screen_presence),
        Stage::from_method(Subscription, &antispam.strangers, StrangerFilter::screen_subscription),
        Stage::from_method(Subscription, &compliance, ComplianceRecorder::archive_received),
        Stage::from_method(ClientIq, &devices.absent_members, AbsentMembers::track_form),
        Stage::from_method(Deliver, &devices.waker, Waker::select_devices),
        // After routing, back on the sending client's side.
        Stage::from_method(Routed, &antispam.quarantine, Quarantine::release_for_contacts),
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
