//! Rate limits on how often strangers can wake a device. Messages over the limit are queued without a notification.

use std::hash::{BuildHasher, RandomState};

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use router::Trust;
use storage::{AccountId, PushService};
use tokio::time::Instant;

const REMOTE_DOMAIN: Rate = Rate::per(1, 600, 10);
const REMOTE_STRANGERS: Rate = Rate::per(1, 120, 40);
const LOCAL_SENDER: Rate = Rate::per(1, 30, 100);
const LOCAL_STRANGERS: Rate = Rate::per(1, 10, 300);

pub(crate) const OF_STRANGERS: Limit = Limit {
    name: "push_strangers",
    subject: "Push notifications triggered by strangers, per device",
    unit: Unit::Count,
    bounds: &[
        ("all local strangers", Bound::Rate(LOCAL_STRANGERS)),
        ("local stranger", Bound::Rate(LOCAL_SENDER)),
        (
            "all remote strangers, or all new accounts",
            Bound::Rate(REMOTE_STRANGERS),
        ),
        ("remote domain or new account", Bound::Rate(REMOTE_DOMAIN)),
    ],
    excess: "The message is queued without a notification.",
};

/// Hash of the account, push service and push node, which stays the same when the client re-enables push.
type Device = u64;

/// Rate limiter state for all devices.
pub(super) struct StrangerRates {
    hasher: RandomState,
    by_origin: KeyedRate<(Device, String)>,
    /// Aggregate limits, keyed by the sender's trust level and whether its account is new.
    together: KeyedRate<(Device, Trust, bool)>,
}

impl Default for StrangerRates {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            by_origin: KeyedRate::new(&OF_STRANGERS),
            together: KeyedRate::new(&OF_STRANGERS),
        }
    }
}

impl StrangerRates {
    /// Charges a notification to a stranger from `origin`. Returns `false` if a rate limit is exceeded.
    pub(super) fn try_spend(
        &self,
        account: AccountId,
        device: &PushService,
        trust: Trust,
        is_young: bool,
        origin: &str,
    ) -> bool {
        let (of_origin, of_all) = match is_young || trust == Trust::RemoteStranger {
            true => (REMOTE_DOMAIN, REMOTE_STRANGERS),
            false => (LOCAL_SENDER, LOCAL_STRANGERS),
        };
        let device = self.hasher.hash_one((account, &device.service, &device.node));
        let (key, now) = ((device, origin.to_owned()), Instant::now().into_std());
        self.by_origin.try_spend(&key, of_origin, now, 1).is_ok()
            && self
                .together
                .try_spend(&(device, trust, is_young), of_all, now, 1)
                .is_ok()
    }
}
