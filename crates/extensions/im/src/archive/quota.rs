//! Archive size quotas.
//!
//! Messages from strangers (non-contacts) have a separate quota, so that spam cannot push out a user's own history. A
//! single origin, meaning one local account or one remote domain, may use a quarter of that quota.
//!
//! Quotas never reject a message; the oldest messages are deleted instead. An archive is measured and trimmed each time
//! it grows by a small fraction of its quota, so a flood cannot fill the disk between checks. All messages count
//! regardless of content, because the server cannot distinguish ciphertext from junk and any sender can add a body.

use std::{collections::HashMap, sync::Arc};

use base::limits::{Bound, Budget, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;
use router::Context;
use storage::{LogOwner, StorageError, StoredMessage};

use crate::LiveSettings;

/// Number of origins it takes to exhaust the stranger quota.
const ORIGIN_DIVISOR: usize = 4;
/// Number of times an archive is checked while it grows by one full quota.
const CHECKS_PER_QUOTA: u64 = 32;
/// Maximum number of archives whose growth is tracked. An untracked archive is checked when its next message arrives.
const MAX_ARCHIVES: usize = 100_000;
/// Maximum number of concurrent trims. Applies separately to account archives and room archives.
const MAX_TRIMS: usize = 4;

pub(crate) const ACCOUNT_BYTES: Limit = Limit {
    name: "archive_bytes",
    subject: "Messages in an account's archive",
    unit: Unit::Bytes,
    bounds: &[
        ("account and contacts", Bound::Property("archive.max_bytes")),
        ("all strangers", Bound::Property("archive.stranger_bytes")),
        (
            "one local stranger or remote domain",
            Bound::FractionOf("archive.stranger_bytes", ORIGIN_DIVISOR),
        ),
    ],
    when_exceeded: "The oldest messages from senders over their quota are deleted.",
};

pub(crate) const ROOM_BYTES: Limit = Limit {
    name: "archive_room_bytes",
    subject: "Messages in a room's archive",
    unit: Unit::Bytes,
    bounds: &[
        (
            "local and affiliated occupants",
            Bound::Property("archive.room_max_bytes"),
        ),
        ("all other occupants", Bound::Property("archive.room_stranger_bytes")),
        (
            "occupants from one remote domain",
            Bound::FractionOf("archive.room_stranger_bytes", ORIGIN_DIVISOR),
        ),
    ],
    when_exceeded: "The oldest messages from senders over their quota are deleted.",
};

pub(crate) const COMPLIANCE_BYTES: Limit = Limit {
    name: "archive_compliance_bytes",
    subject: "Messages from strangers in a host's compliance archive",
    unit: Unit::Bytes,
    bounds: &[
        (
            "all remote strangers",
            Bound::Property("archive.compliance_stranger_bytes"),
        ),
        (
            "one remote domain",
            Bound::FractionOf("archive.compliance_stranger_bytes", ORIGIN_DIVISOR),
        ),
    ],
    when_exceeded: "The oldest messages from senders over their quota are deleted, unless the host has a legal hold.",
};

pub(crate) const TRIMS: Limit = Limit {
    name: "archive_trims",
    subject: "Concurrent archive size checks, counted separately for accounts and rooms",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(MAX_TRIMS))],
    when_exceeded: "The check waits.",
};

/// Tracks archive growth and trims archives that exceed their quota.
pub(super) struct Quotas {
    settings: LiveSettings,
    growth: Mutex<HashMap<Partition, Growth>>,
    /// Limits concurrent trims. The permits are split by [`Partition::is_stranger`], so that trimming a flood from
    /// strangers never has to wait for the slower checks of regular history.
    trims: Budget<bool>,
}

/// The subset of an archive that one quota covers: either the messages from strangers or all the rest.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Partition {
    owner: LogOwner,
    is_stranger: bool,
}

struct Growth {
    /// Bytes added since the last check started.
    bytes: u64,
    /// Whether a trim task is running for this partition.
    has_task: bool,
}

impl Quotas {
    pub(super) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            growth: Mutex::default(),
            trims: Budget::new(&TRIMS, MAX_TRIMS, MAX_TRIMS / 2),
        })
    }

    /// Records a newly archived message and starts a background trim if one is due. `account` is the owner's bare JID
    /// for account archives.
    pub(super) fn add(
        self: &Arc<Self>,
        cx: &Context,
        owner: LogOwner,
        account: Option<&Jid>,
        bytes: usize,
        is_stranger: bool,
    ) {
        let partition = Partition { owner, is_stranger };
        let Some(max_bytes) = self.max_bytes(partition) else {
            return;
        };
        if !self.record_growth(partition, StoredMessage::archived_bytes(bytes), max_bytes) {
            return;
        }

        let quotas = Arc::clone(self);
        let context = cx.clone();
        let account = account.cloned();
        cx.spawn(async move {
            while let Some(max_bytes) = quotas.begin_trim(partition) {
                let _permit = quotas.trims.acquire(is_stranger, 1).await;
                if let Err(error) = trim(&context, partition, account.as_ref(), max_bytes).await {
                    tracing::warn!(target: "archive", %error, "failed to trim archive; will retry when it grows");
                }
            }
        });
    }

    /// Returns the partition's quota, or `None` if it is unlimited. The stranger quota is capped at a quarter of the
    /// main quota.
    fn max_bytes(&self, partition: Partition) -> Option<u64> {
        let settings = self.settings.load();
        let archive = &settings.archive;
        let (main_quota, stranger_quota) = match partition.owner {
            LogOwner::Account(_) => (archive.max_bytes, archive.stranger_bytes),
            LogOwner::Room(_) => (archive.room_max_bytes, archive.room_stranger_bytes),
            LogOwner::Host(_) => (0, archive.compliance_stranger_bytes),
        };
        let main_quota = Some(main_quota).filter(|bytes| *bytes > 0);
        match partition.is_stranger {
            true => Some(main_quota.map_or(stranger_quota, |main_quota| stranger_quota.min(main_quota / 4))),
            false => main_quota,
        }
    }

    /// Adds `bytes` to the partition's growth. Returns `true` if the caller must spawn a trim task.
    fn record_growth(&self, partition: Partition, bytes: u64, max_bytes: u64) -> bool {
        let mut partitions = self.growth.lock();
        if partitions.len() >= MAX_ARCHIVES {
            partitions.retain(|_, growth| growth.has_task);
        }
        // The size of an untracked partition is unknown, so make its first check due immediately.
        let untracked = Growth {
            bytes: u64::MAX,
            has_task: false,
        };
        let growth = partitions.entry(partition).or_insert(untracked);
        growth.bytes = growth.bytes.saturating_add(bytes);
        growth.is_due(max_bytes) && !std::mem::replace(&mut growth.has_task, true)
    }

    /// Returns the partition's quota if a trim is due. On `None`, the calling task must exit.
    fn begin_trim(&self, partition: Partition) -> Option<u64> {
        let mut partitions = self.growth.lock();
        let growth = partitions.get_mut(&partition)?;
        let due = self.max_bytes(partition).filter(|max_bytes| growth.is_due(*max_bytes));
        match due {
            Some(_) => growth.bytes = 0,
            None => growth.has_task = false,
        }
        due
    }
}

impl Growth {
    fn is_due(&self, max_bytes: u64) -> bool {
        self.bytes > max_bytes / CHECKS_PER_QUOTA
    }
}

/// Deletes the partition's oldest messages until it fits in `max_bytes`.
async fn trim(cx: &Context, partition: Partition, account: Option<&Jid>, max_bytes: u64) -> Result<(), StorageError> {
    let log = cx.storage().log();
    let limit = match partition.owner {
        LogOwner::Account(_) => &ACCOUNT_BYTES,
        LogOwner::Room(_) => &ROOM_BYTES,
        LogOwner::Host(host) if cx.storage().hosts().legal_holds(host).await?.is_empty() => &COMPLIANCE_BYTES,
        LogOwner::Host(_) => return Ok(()),
    };
    if !partition.is_stranger {
        if log.trim_archive(partition.owner, max_bytes).await? > 0 {
            limit.count_rejection();
        }
        return Ok(());
    }

    let account = match account {
        Some(account) => cx.find_account(account).await?,
        None => None,
    };
    if let Some(account) = &account {
        account.profile(cx.storage()).await?;
    }
    // Once a stranger becomes a contact, their earlier messages count as part of the user's regular history.
    let has_become_contact = |peer: &str| {
        let parties = account.as_ref().zip(peer.parse::<Jid>().ok());
        // A local room is trusted, but that trust does not extend to the occupants who send messages through it.
        parties.is_some_and(|(account, peer)| {
            cx.trust_policy().trust_for_server(&peer).is_stranger()
                && !cx.trust_policy().trust(account, &peer).is_stranger()
        })
    };
    let bounds = (max_bytes, max_bytes / ORIGIN_DIVISOR as u64);
    for origin in log
        .trim_stranger_messages(partition.owner, bounds, &has_become_contact)
        .await?
    {
        limit.count_rejection();
        if let Ok(origin) = origin.parse() {
            cx.record_limit_hit(&origin, limit);
        }
    }
    Ok(())
}
