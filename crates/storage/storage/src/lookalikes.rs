//! Detection of lookalike (confusable) usernames (UTS #39 §4). Confusable names map to the same skeleton, which is
//! stored with each account for comparison.

use unicode_security::confusable_detection;

use crate::db::{MAX_PART_BYTES, Transaction, args};
use crate::{Accounts, HostId, StorageError};

/// Unicode version of the `confusables.txt` used to compute skeletons, for example 180000 for 18.0.0.
const UNICODE_VERSION: i64 = {
    let (major, minor, update) = unicode_security::UNICODE_VERSION;
    (major * 10_000 + minor * 100 + update) as i64
};

/// Accounts processed per transaction, kept small to avoid blocking other transactions for long.
const BATCH_SIZE: i64 = 200;

/// Computes the skeleton of a normalized localpart (UTS #39 §4, `skeleton(X)`).
///
/// The result is not meant for display (`m` becomes `rn`), and is truncated to 1,023 bytes to fit the database index.
#[must_use]
pub fn skeleton(localpart: &str) -> String {
    let mut skeleton = String::with_capacity(localpart.len());
    for character in confusable_detection::skeleton(localpart) {
        if skeleton.len() + character.len_utf8() > MAX_PART_BYTES {
            break;
        }
        skeleton.push(character);
    }
    skeleton
}

impl Accounts {
    /// Finds an account on `host` whose name is confusable with `localpart`, preferring an exact match.
    #[crate::boxed]
    pub async fn find_lookalike(&self, host: HostId, localpart: &str) -> Result<Option<String>, StorageError> {
        let name_skeleton = skeleton(localpart);
        let row = self
            .db
            .row(FIND_LOOKALIKE, args![host.get(), name_skeleton.as_str(), localpart])
            .await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Computes, in batches, any skeletons that are missing or based on an older Unicode version. Returns the number of
    /// accounts updated.
    #[crate::boxed]
    pub async fn update_skeletons(&self) -> Result<u64, StorageError> {
        const GET_VERSION: &str = "SELECT value FROM counters WHERE name = 'lookalikes'";
        const SET_VERSION: &str = "UPDATE counters SET value = ? WHERE name = 'lookalikes' AND value < ?";
        let version = self
            .db
            .row(GET_VERSION, args![])
            .await?
            .map_or(Ok(0), |row| row.int(0))?;
        if version >= UNICODE_VERSION {
            return self.add_all_missing_skeletons().await;
        }
        let updated = self.recompute_skeletons().await?;
        self.db
            .execute(SET_VERSION, args![UNICODE_VERSION, UNICODE_VERSION])
            .await?;
        Ok(updated)
    }

    async fn recompute_skeletons(&self) -> Result<u64, StorageError> {
        const NEXT: &str = "SELECT id, localpart, skeleton FROM accounts WHERE id > ? ORDER BY id LIMIT ?";
        let mut updated = 0;
        let mut after = 0;
        loop {
            let mut tx = self.db.begin().await?;
            let rows = tx.rows(NEXT, args![after, BATCH_SIZE]).await?;
            let Some(last) = rows.last() else { return Ok(updated) };
            after = last.int(0)?;
            for row in &rows {
                let name_skeleton = skeleton(&row.text(1)?);
                if row.maybe_text(2)?.as_ref() != Some(&name_skeleton) {
                    tx.execute(SET, args![name_skeleton.as_str(), row.account(0)?]).await?;
                    updated += 1;
                }
            }
            tx.commit().await?;
        }
    }

    async fn add_all_missing_skeletons(&self) -> Result<u64, StorageError> {
        let mut updated = 0;
        for row in self.db.rows("SELECT id FROM hosts", args![]).await? {
            let host = HostId::new(row.int(0)?);
            loop {
                let mut tx = self.db.begin().await?;
                let count = add_missing_skeletons(&mut tx, host).await?;
                tx.commit().await?;
                if count == 0 {
                    break;
                }
                updated += count;
            }
        }
        Ok(updated)
    }
}

const SET: &str = "UPDATE accounts SET skeleton = ? WHERE id = ?";

/// Backfills one batch of a host's missing skeletons. Returns the number added, which is 0 once none are missing.
pub(crate) async fn add_missing_skeletons(tx: &mut Transaction, host: HostId) -> Result<u64, StorageError> {
    // No `ORDER BY`, since sorting a million rows by ID would be slow.
    const MISSING: &str = "SELECT id, localpart FROM accounts WHERE host_id = ? AND skeleton IS NULL LIMIT ?";
    let rows = tx.rows(MISSING, args![host.get(), BATCH_SIZE]).await?;
    for row in &rows {
        let name_skeleton = skeleton(&row.text(1)?);
        tx.execute(SET, args![name_skeleton.as_str(), row.account(0)?]).await?;
    }
    Ok(rows.len() as u64)
}

const FIND_LOOKALIKE: &str = "SELECT localpart FROM accounts WHERE host_id = ? AND skeleton = ? \
                     ORDER BY CASE WHEN localpart = ? THEN 0 ELSE 1 END, id LIMIT 1";

/// Like [`Accounts::find_lookalike`], but runs in a transaction and takes the precomputed skeleton.
pub(crate) async fn find_lookalike(
    tx: &mut Transaction,
    host: HostId,
    localpart: &str,
    name_skeleton: &str,
) -> Result<Option<String>, StorageError> {
    let row = tx
        .row(FIND_LOOKALIKE, args![host.get(), name_skeleton, localpart])
        .await?;
    row.map(|row| row.text(0)).transpose()
}

#[cfg(test)]
mod tests {
    use super::{MAX_PART_BYTES, skeleton};

    #[test]
    fn only_lookalike_names_share_skeleton() {
        for (one, other, is_alike) in [
            ("juliet", "juliet", true),
            // Cyrillic о and е, Greek ο.
            ("romeo", "r\u{43e}m\u{435}o", true),
            ("romeo", "rome\u{3bf}", true),
            // Entirely Cyrillic.
            ("\u{440}\u{430}\u{443}\u{440}\u{430}\u{4cf}", "paypal", true),
            // Within ASCII.
            ("modern", "modem", true),
            ("paypa1", "paypal", true),
            // Composed, decomposed and invisible characters.
            ("caf\u{e9}", "cafe\u{301}", true),
            ("rom\u{200d}eo", "romeo", true),
            // Armenian.
            ("\u{578}\u{57d}\u{578}", "nun", true),
            ("romeo", "romea", false),
            ("romeo", "rome0", false),
            ("romeo", "rom\u{e9}o", false),
            ("romeo", "romeo.", false),
            ("user11", "user12", false),
            ("user10", "user1", false),
            ("\u{6f22}\u{5b57}", "\u{6f22}\u{5b50}", false),
        ] {
            assert_eq!(skeleton(one) == skeleton(other), is_alike, "{one:?}, {other:?}");
        }
    }

    #[test]
    fn long_skeleton_is_truncated() {
        // Some characters, such as U+33A8, expand to several.
        for name in ["m".repeat(1023), "\u{fdfa}".repeat(341), "\u{33a8}".repeat(341)] {
            let name_skeleton = skeleton(&name);
            assert!(
                name_skeleton.len() <= MAX_PART_BYTES && name_skeleton.len() > MAX_PART_BYTES - 8,
                "{}",
                name_skeleton.len()
            );
        }
        assert_ne!(skeleton(&"m".repeat(400)), skeleton(&"m".repeat(401)));
    }
}
