//! Rate limits on how often strangers (senders who are not contacts) can trigger a push notification to a device.
//! Messages over the limit are queued without a notification.

use std::hash::{BuildHasher, RandomState};

use base::limits::{Bound, KeyedRate, Limit, Rate, Unit};
use router::Trust;
use storage::{AccountId, PushService};
use tokio::time::Instant;

// The arguments of `Rate::per` are a count, a period in seconds, and the burst size.
const REMOTE_DOMAIN: Rate = Rate::per(1, 600, 10);
const REMOTE_STRANGERS: Rate = Rate::per(1, 120, 40);
const LOCAL_SENDER: Rate = Rate::per(1, 30, 100);
const LOCAL_STRANGERS: Rate = Rate::per(1, 10, 300);

pub(crate) const FROM_STRANGERS: Limit = Limit {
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
            by_origin: KeyedRate::new(&FROM_STRANGERS),
            by_class: KeyedRate::new(&FROM_STRANGERS),
        }
    }
}

impl StrangerRates {
    /// Counts one notification against the rate limits for `origin` and for all strangers of its class. Returns `false`
    /// if either limit is exceeded.
    pub(super) fn try_spend(
        &self,
        account: AccountId,
        device: &PushService,
        trust: Trust,
        is_new_account: bool,
        origin: &str,
    ) -> bool {
        let (origin_rate, class_rate) = match is_new_account || trust == Trust::RemoteStranger {
            true => (REMOTE_DOMAIN, REMOTE_STRANGERS),
            false => (LOCAL_SENDER, LOCAL_STRANGERS),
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
