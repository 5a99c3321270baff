//! Instant messaging extensions. Each feature has its own module and is registered in [`all`].
//!
//! Features are independent of the transport and of each other. The crate also contains:
//!
//! - `contact`: subscription states and roster pushes, shared by the roster, subscription and blocking features
//! - `reports`: spam reports (XEP-0377), used by blocking
//! - `stages`: the routing pipeline, an ordered list of the checks that each stanza passes through
//! - [`settings`]: the features' properties
//! - `proxy65`: the file transfer proxy (XEP-0065)

mod archive;
mod blocking;
mod caps;
mod carbons;
mod compliance_notice;
mod contact;
mod contact_addresses;
mod devices;
mod disco;
mod external_services;
mod files;
mod greetings;
mod host_info;
mod jobs;
mod last_activity;
mod multicast;
mod offline;
mod offline_retrieval;
mod outage_status;
mod ping;
mod presence;
mod private;
pub mod proxy65;
mod registration;
mod reports;
mod roster;
mod sanitize;
mod search;
pub mod settings;
mod shared_blocklists;
mod shared_rosters;
mod stages;
mod stanza_ids;
mod subscription;
mod time;
mod vcard;
mod version;

use std::sync::Arc;

use auth::Authenticator;
use router::{Feature, errors};

pub use self::{files::UploadService, jobs::jobs};
pub use archive::RoomArchives;
pub use settings::{
    ArchiveSettings, BlockingSettings, ContactSettings, DeviceSettings, ExternalServiceSettings, GreetingSettings,
    LiveSettings, MulticastSettings, OfflinePolicy, OfflineSettings, OutageStatusSettings, PrivateSettings,
    PubsubSettings, PushSettings, PushText, RegistrationSettings, RosterSettings, SearchSettings, Settings,
    VcardAudience, VcardSettings, VersionSettings,
};
pub use shared_blocklists::fetch_shared_blocklists;
pub use stages::{build_router, extensions};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &devices::PENDING_WRITES,
    &contact::requests::REQUESTS,
    &offline::OFFLINE_MESSAGES,
    &archive::query::READS,
    &archive::quota::ACCOUNT_BYTES,
    &archive::quota::ROOM_BYTES,
    &archive::quota::COMPLIANCE_BYTES,
    &archive::quota::TRIMS,
    &archive::retraction::CONCURRENT_RETRACTIONS,
    &archive::rooms::REMOTE_QUERIES,
    &archive::rooms::REMOTE_READS,
    &shared_blocklists::ENTRIES,
];

/// Creates the feature that provides PEP and each host's PubSub service.
fn pubsub_feature(settings: &LiveSettings) -> Arc<pubsub::Pubsub> {
    let settings = settings.clone();
    pubsub::Pubsub::new(move || {
        let settings = settings.load();
        PubsubSettings {
            has_public_vcards: settings.vcard.audience == VcardAudience::Everybody,
            ..settings.pubsub.clone()
        }
    })
}

/// Creates all features, in the order in which the router calls them.
#[must_use]
pub fn all(settings: &LiveSettings, authenticator: &Authenticator) -> Vec<Arc<dyn Feature>> {
    let pubsub = pubsub_feature(settings);
    let push_settings = settings.clone();
    let offline_quota = Arc::default();
    vec![
        Arc::new(sanitize::Sanitizer),
        blocking::Blocking::new(settings, &offline_quota),
        Arc::new(shared_blocklists::SharedBlocklists),
        roster::Roster::new(settings),
        Arc::new(shared_rosters::SharedRosters),
        subscription::Subscription::new(settings),
        last_activity::LastActivity::new(),
        multicast::Multicast::new(settings),
        Arc::new(presence::Presence::default()),
        offline::Offline::new(settings, &offline_quota),
        archive::Archives::new(settings),
        Arc::new(carbons::Carbons),
        Arc::new(offline_retrieval::OfflineRetrieval::new(offline_quota)),
        push::Notifications::new(move || push_settings.load().push.clone()),
        Arc::new(stanza_ids::StanzaIds),
        Arc::new(disco::Disco),
        Arc::new(caps::Caps),
        contact_addresses::ContactAddresses::new(settings),
        external_services::ExternalServices::new(settings),
        outage_status::OutageStatus::new(settings),
        Arc::new(ping::Ping),
        version::Version::new(settings),
        Arc::new(time::Time),
        vcard::Vcard::new(settings, &pubsub),
        search::Search::new(settings, &pubsub),
        pubsub.clone(),
        private::PrivateStorage::new(settings, &pubsub),
        registration::Registration::new(settings, authenticator),
        devices::Devices::new(settings),
        greetings::Greetings::new(settings),
        Arc::new(compliance_notice::ComplianceNotice),
    ]
}
