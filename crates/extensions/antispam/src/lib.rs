//! Abuse prevention: the server-wide blocklist, stranger policies, rate limits and quotas for new accounts.
//!
//! A stranger is a sender who is not one of the recipient's contacts, as determined by [`router::TrustPolicy`].
//!
//! Each field of [`Antispam`] is a component that contributes stages to the routing pipeline. A stage is a check that
//! lets a stanza continue, drops it or rejects it. The router, streams and services see only the [`AbuseControl`] and
//! [`router::Blocklist`] traits.

mod blocklist;
mod held;
mod missing_accounts;
mod new_accounts;
mod remote_strangers;
mod senders;
mod strangers;

use std::{any::Any, sync::Arc};

use async_trait::async_trait;
use base::limits::Limit;
use protocol::{Jid, StanzaError};
use router::{AbuseControl, Account, Core, Router};

pub use blocklist::{BlockRule, RemovalCounts, ServerBlocklist, rtbl};
pub use held::{Quarantine, ReleaseCounts};
pub use missing_accounts::NonexistentAccounts;
pub use new_accounts::NewAccountQuotas;
pub use remote_strangers::RemoteStrangerLimiter;
pub use senders::{SenderCounts, SenderKind, SenderList, SenderStats, Suspicion};
pub use strangers::StrangerFilter;

/// Limits that this crate enforces.
pub const LIMITS: &[&Limit] = &[
    &remote_strangers::MESSAGES,
    &remote_strangers::REQUESTS,
    &remote_strangers::PRESENCE,
    &senders::LOG_LINES,
    &held::QUOTA,
    &held::WRITE_LIMIT,
    &missing_accounts::MEMORY,
    &new_accounts::RECIPIENTS,
    &new_accounts::ROOMS,
    &new_accounts::UPLOADS,
];

/// The anti-abuse components of one node.
pub struct Antispam {
    /// The server-wide blocklist.
    pub blocklist: Arc<ServerBlocklist>,
    /// Statistics on senders that contact strangers or hit limits.
    pub senders: Arc<SenderStats>,
    /// Messages from strangers that are being held for their recipients to review.
    pub quarantine: Arc<Quarantine>,
    /// Decides whether to deliver, hold or reject a message from a stranger.
    pub strangers: Arc<StrangerFilter>,
    /// Rate limits for remote strangers.
    pub remote_limiter: Arc<RemoteStrangerLimiter>,
    /// Quotas for new accounts and guests.
    pub new_accounts: Arc<NewAccountQuotas>,
}

impl Antispam {
    /// Creates the components and connects them to their counterparts on other nodes.
    #[must_use]
    pub fn new(core: &Core) -> Arc<Self> {
        core.services.connect(Arc::new(blocklist::BlocklistService));

        let blocklist = Arc::new(ServerBlocklist::new(core));
        let senders = Arc::new(SenderStats::new(core));
        let quarantine = Arc::new(Quarantine::new(core, &senders));
        let strangers = Arc::new(StrangerFilter::new(core, &senders, &quarantine));
        let remote_limiter = Arc::new(RemoteStrangerLimiter::new(core, &senders));
        let new_accounts = Arc::new(NewAccountQuotas::new(core, &senders));
        Arc::new(Self {
            blocklist,
            senders,
            quarantine,
            strangers,
            remote_limiter,
            new_accounts,
        })
    }

    /// Returns the instance installed in `router`.
    ///
    /// # Panics
    ///
    /// Panics if the router was built with a different [`AbuseControl`].
    #[must_use]
    pub fn from_router(router: &Router) -> &Self {
        let control: &dyn Any = router.abuse_control();
        control
            .downcast_ref()
            .expect("router should have been built with Antispam")
    }
}

#[async_trait]
impl AbuseControl for Antispam {
    fn register_rpc(&self, router: &Arc<Router>) {
        senders::register_rpc(router);
        blocklist::register_rpc(router);
    }

    fn record_limit_hit(&self, sender: &Jid, limit: &'static Limit) {
        self.senders.record_violation(sender, limit);
    }

    async fn count_room_creation(&self, account: &Account) -> Result<(), StanzaError> {
        self.new_accounts.charge_room(account).await
    }

    async fn review_withheld_messages(&self, router: &Arc<Router>, account: &Account) {
        if self.quarantine.may_have_held(account) {
            self.quarantine.recheck_held(router, account).await;
        }
    }
}
