//! Limits of archives in bytes. Strangers have a part of their own, and one origin a quarter of that.
//!
//! Nothing is refused: the oldest messages make room. An archive is measured whenever it has grown by a small part of its
//! limit, so a flood cannot fill the disk before somebody looks. What a message contains does not matter. The server cannot
//! tell encrypted content from useless one, and anybody can add a body.

use std::{collections::HashMap, sync::Arc};

use base::limits::{Bound, Budget, Limit, Unit};
use parking_lot::Mutex;
use protocol::Jid;
use router::Context;
use storage::{LogOwner, StorageError, StoredMessage};

use crate::LiveSettings;

/// Number of origins that fill the strangers' part together.
const ORIGINS: usize = 4;
/// Number of measurements while as many bytes arrive as the limit allows.
const MEASUREMENTS: u64 = 32;
/// Number of archives whose growth is remembered. The others are measured at their next message.
const ARCHIVES_MAX: usize = 100_000;
/// Archives of accounts that are measured at the same time, and as many of rooms.
const TRIMS_MAX: usize = 4;

pub(crate) const ACCOUNT_BYTES: Limit = Limit {
    name: "archive_bytes",
    subject: "Messages in the archive of an account",
    unit: Unit::Bytes,
    bounds: &[
        ("account and contacts", Bound::Property("archive.max_bytes")),
        ("all strangers", Bound::Property("archive.stranger_bytes")),
        (
            "one local stranger or remote domain",
            Bound::PartOf("archive.stranger_bytes", ORIGINS),
        ),
    ],
    excess: "The oldest messages of those who have too many are deleted.",
};

pub(crate) const ROOM_BYTES: Limit = Limit {
    name: "archive_room_bytes",
    subject: "Messages in the archive of a room",
    unit: Unit::Bytes,
    bounds: &[
        (
            "local and affiliated occupants",
            Bound::Property("archive.room_max_bytes"),
        ),
        ("all other occupants", Bound::Property("archive.room_stranger_bytes")),
        (
            "those of one remote domain",
            Bound::PartOf("archive.room_stranger_bytes", ORIGINS),
        ),
    ],
    excess: "The oldest messages of those who have too many are deleted.",
};

pub(crate) const COMPLIANCE_BYTES: Limit = Limit {
    name: "archive_compliance_bytes",
    subject: "Messages of strangers in the compliance archive of a host",
    unit: Unit::Bytes,
    bounds: &[
        (
            "all remote strangers",
            Bound::Property("archive.compliance_stranger_bytes"),
        ),
        (
            "one remote domain",
            Bound::PartOf("archive.compliance_stranger_bytes", ORIGINS),
        ),
    ],
    excess: "The oldest messages of those who have too many are deleted, unless the host has a legal hold.",
};

pub(crate) const TRIMS: Limit = Limit {
    name: "archive_trims",
    subject: "Archives of accounts that are measured at the same time, and as many of rooms",
    unit: Unit::Count,
    bounds: &[("server", Bound::Fixed(TRIMS_MAX))],
    excess: "The archive waits.",
};

/// Keeps archives within their limits.
pub(super) struct Quotas {
    settings: LiveSettings,
    growth: Mutex<HashMap<Part, Growth>>,
    /// By [`Part::is_strangers`]. A whole archive takes long to measure, and floods must not wait for that.
    trims: Budget<bool>,
}

/// The messages of strangers in an archive, or all others.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Part {
    owner: LogOwner,
    is_strangers: bool,
}

struct Growth {
    /// Bytes since the last measurement began.
    bytes: u64,
    has_task: bool,
}

impl Quotas {
    pub(super) fn new(settings: &LiveSettings) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            growth: Mutex::default(),
            trims: Budget::new(&TRIMS, TRIMS_MAX, TRIMS_MAX / 2),
        })
    }

    /// Counts a new message of this size. `account` is the bare JID of the owner, if that is an account.
    pub(super) fn add(
        self: &Arc<Self>,
        cx: &Context,
        owner: LogOwner,
        account: Option<&Jid>,
        bytes: usize,
        is_strangers: bool,
    ) {
        let part = Part { owner, is_strangers };
        let Some(max_bytes) = self.max_bytes(part) else { return };
        if !self.count(part, StoredMessage::archived_bytes(bytes), max_bytes) {
            return;
        }
        let (quotas, context, account) = (Arc::clone(self), cx.clone(), account.cloned());
        cx.spawn(async move {
            while let Some(max_bytes) = quotas.begin_trim(part) {
                let _permit = quotas.trims.take(is_strangers, 1).await;
                if let Err(error) = trim(&context, part, account.as_ref(), max_bytes).await {
                    tracing::warn!(target: "archive", %error, "could not limit the size of an archive; retrying when it grows");
                }
            }
        });
    }

    /// Limit of a part; `None` if it has none. Strangers never get more than a quarter of what the others get.
    fn max_bytes(&self, part: Part) -> Option<u64> {
        let settings = self.settings.load();
        let archive = &settings.archive;
        let (others, strangers) = match part.owner {
            LogOwner::Account(_) => (archive.max_bytes, archive.stranger_bytes),
            LogOwner::Room(_) => (archive.room_max_bytes, archive.room_stranger_bytes),
            LogOwner::Host(_) => (0, archive.compliance_stranger_bytes),
        };
        let others = Some(others).filter(|bytes| *bytes > 0);
        match part.is_strangers {
            true => Some(others.map_or(strangers, |others| strangers.min(others / 4))),
            false => others,
        }
    }

    /// Adds to the growth of a part. Returns whether the caller has to start a task for it.
    fn count(&self, part: Part, bytes: u64, max_bytes: u64) -> bool {
        let mut all = self.growth.lock();
        if all.len() >= ARCHIVES_MAX {
            all.retain(|_, growth| growth.has_task);
        }
        let unknown = Growth {
            bytes: u64::MAX,
            has_task: false,
        };
        let growth = all.entry(part).or_insert(unknown);
        growth.bytes = growth.bytes.saturating_add(bytes);
        growth.is_due(max_bytes) && !std::mem::replace(&mut growth.has_task, true)
    }

    /// Returns the limit of a part that has to be measured. Otherwise its task ends.
    fn begin_trim(&self, part: Part) -> Option<u64> {
        let mut all = self.growth.lock();
        let growth = all.get_mut(&part)?;
        let due = self.max_bytes(part).filter(|max_bytes| growth.is_due(*max_bytes));
        match due {
            Some(_) => growth.bytes = 0,
            None => growth.has_task = false,
        }
        due
    }
}

impl Growth {
    fn is_due(&self, max_bytes: u64) -> bool {
        self.bytes > max_bytes / MEASUREMENTS
    }
}

/// Deletes what a part has too much.
async fn trim(cx: &Context, part: Part, account: Option<&Jid>, max_bytes: u64) -> Result<(), StorageError> {
    let log = cx.storage().log();
    let limit = match part.owner {
        LogOwner::Account(_) => &ACCOUNT_BYTES,
        LogOwner::Room(_) => &ROOM_BYTES,
        LogOwner::Host(host) if cx.storage().hosts().legal_holds(host).await?.is_empty() => &COMPLIANCE_BYTES,
        LogOwner::Host(_) => return Ok(()),
    };
    if !part.is_strangers {
        if log.trim_archive(part.owner, max_bytes).await? > 0 {
            limit.count_refusal();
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
    // The first messages of somebody who has become a contact belong to the user's history.
    let is_known = |peer: &str| {
        let parties = account.as_ref().zip(peer.parse::<Jid>().ok());
        // A room of this server is known, but not the occupants who write through it.
        parties.is_some_and(|(account, peer)| {
            cx.trust_policy().trust_of_server(&peer).is_stranger()
                && !cx.trust_policy().trust(account, &peer).is_stranger()
        })
    };
    let bounds = (max_bytes, max_bytes / ORIGINS as u64);
    for origin in log.trim_strangers(part.owner, bounds, &is_known).await? {
        limit.count_refusal();
        if let Ok(origin) = origin.parse() {
            cx.note_excess(&origin, limit);
        }
    }
    Ok(())
}
