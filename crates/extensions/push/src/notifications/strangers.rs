//! Rate limits on how often strangers (senders who are not contacts) can trigger a push notification to a device.
//! Messages over the limit are queued without a notification.

use std::hash::{BuildHasher, RandomState};

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use router::Trust;
use storage::{AccountId, PushRegistration};
use tokio::time::Instant;

// The arguments of `Rate::per` are a count, a period in seconds, and the burst size.
const PER_REMOTE_DOMAIN_RATE: Rate = Rate::per(1, 600, 10);
const TOTAL_REMOTE_RATE: Rate = Rate::per(1, 120, 40);
const PER_LOCAL_SENDER_RATE: Rate = Rate::per(1, 30, 100);
const TOTAL_LOCAL_RATE: Rate = Rate::per(1, 10, 300);

pub(crate) const STRANGER_NOTIFICATIONS: Limit = Limit {
    name: "push_strangers",
    subject: "Push notifications triggered by strangers, per device",
    unit: Unit::Count,
    bounds: &[
        ("all local strangers, or all gateways", Bound::Rate(TOTAL_LOCAL_RATE)),
        (
            "local stranger, or non-contacts behind one gateway",
            Bound::Rate(PER_LOCAL_SENDER_RATE),
        ),
        (
            "all remote strangers, or all new accounts",
            Bound::Rate(TOTAL_REMOTE_RATE),
        ),
        ("remote domain or new account", Bound::Rate(PER_REMOTE_DOMAIN_RATE)),
    ],
    when_exceeded: "The message is queued without a notification.",
};

/// Hash of the account, push service and push node, which stays the same when the client re-enables push.
type DeviceKey = u64;

/// Rate limiter state for all devices.
pub(super) struct StrangerRates {
    hasher: RandomState,
    /// Individual limits, keyed by device and by the sender's origin: a local account or a remote domain.
    by_origin: KeyedRate<(DeviceKey, String)>,
    /// Aggregate limits, keyed by device, the sender's trust level, and whether the sender's account is new.
    by_class: KeyedRate<(DeviceKey, Trust, bool)>,
}

impl Default for StrangerRates {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            by_origin: KeyedRate::new(&STRANGER_NOTIFICATIONS),
            by_class: KeyedRate::new(&STRANGER_NOTIFICATIONS),
        }
    }
}

impl StrangerRates {
    /// Counts one notification against the rate limits for `origin` and for all strangers of its class. Returns `false`
    /// if either limit is exceeded.
    pub(super) fn try_spend(
        &self,
        account: AccountId,
        device: &PushRegistration,
        trust: Trust,
        is_new_account: bool,
        origin: &str,
    ) -> bool {
        let (origin_rate, class_rate) = match is_new_account || trust == Trust::RemoteStranger {
            true => (PER_REMOTE_DOMAIN_RATE, TOTAL_REMOTE_RATE),
            false => (PER_LOCAL_SENDER_RATE, TOTAL_LOCAL_RATE),
        };
        let device = self.hasher.hash_one((account, &device.service, &device.node));
        let key = (device, origin.to_owned());
        let now = Instant::now().into_std();
        self.by_origin.try_spend(&key, origin_rate, now, 1).is_ok()
            && self
                .by_class
                .try_spend(&(device, trust, is_new_account), class_rate, now, 1)
                .is_ok()
    }
}
