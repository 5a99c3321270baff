//! Computes what has changed in a record since the previous import, and tracks which of those changes were stored.
//!
//! A record, such as an account, consists of parts, such as its contacts (see the `records` module). Each import stores
//! a digest of every part, and the next import compares against those digests.

use std::collections::{BTreeMap, BTreeSet};

use ops::prelude::*;
use protocol::sasl::scram::{DerivedKeys, Hash};
use sha2::{Digest as _, Sha256};

use crate::records::{BatchOutcome, Category, Disposition, ItemWarning, Record, RecordKind, RecordPart};

/// Identifies a part within its record.
pub(super) type PartKey = (Category, String);
/// The digest of each part in a record.
type Digests = BTreeMap<PartKey, u64>;

/// The differences between a record and its previously imported version.
pub(super) struct RecordDiff<'a> {
    pub(super) record: &'a Record,
    /// New or changed parts that need to be stored, in record order.
    pub(super) pending: Vec<&'a RecordPart>,
    /// Parts that no longer exist on the old server.
    pub(super) removed: Vec<PartKey>,
    /// Digests from the previous import, or `None` if the record is new.
    old_digests: Option<Digests>,
    /// Digests of the record's current parts.
    new_digests: Digests,
    /// Parts that were not stored, and therefore keep their previous digest.
    skipped: BTreeSet<PartKey>,
    /// Whether the whole record was rejected, in which case its stored digests are left unchanged.
    is_rejected: bool,
    item_warnings: Vec<ItemWarning>,
}

/// Returns the key under which a record's digests are stored. The prefixes are persisted and must not change.
pub(super) fn digest_key(kind: RecordKind, name: &str) -> String {
    let prefix = match kind {
        RecordKind::Settings => "Settings",
        RecordKind::Account => "Account",
        RecordKind::Group => "Group",
        RecordKind::SharedRoster => "Sharing",
        RecordKind::Room => "Room",
        RecordKind::PubsubNode => "Node",
        RecordKind::ArchiveDayMarker => "Day",
    };
    format!("{prefix} {name}")
}

impl<'a> RecordDiff<'a> {
    /// Compares a record with its stored digests.
    pub(super) fn new(record: &'a Record, stored: Option<Vec<u8>>) -> Self {
        let old_digests =
            stored.map(|stored| serde_json::from_slice::<Vec<(PartKey, u64)>>(&stored).unwrap_or_default());
        let old_digests: Option<Digests> = old_digests.map(Digests::from_iter);
        let mut new_digests = Digests::new();
        let mut pending = Vec::new();
        for part in &record.parts {
            let key = part.key();
            let digest = digest(part);
            if old_digests.as_ref().and_then(|old_digests| old_digests.get(&key)) != Some(&digest) {
                pending.push(part);
            }
            new_digests.insert(key, digest);
        }
        let removed = old_digests
            .iter()
            .flat_map(Digests::keys)
            .filter(|key| !new_digests.contains_key(key));
        Self {
            removed: removed.cloned().collect(),
            record,
            pending,
            old_digests,
            new_digests,
            skipped: BTreeSet::new(),
            is_rejected: false,
            item_warnings: Vec::new(),
        }
    }

    /// Cancels all removals, so that parts missing from the record are kept.
    pub(super) fn cancel_removals(&mut self) {
        for key in std::mem::take(&mut self.removed) {
            // The 0 is a placeholder, since a skipped part keeps its previous digest.
            self.new_digests.insert(key.clone(), 0);
            self.skipped.insert(key);
        }
    }

    /// Returns whether the previous import found the record deleted on the old server.
    pub(super) fn was_deleted_on_old_server(&self) -> bool {
        self.old_digests.as_ref().is_some_and(Digests::is_empty)
    }

    /// Returns whether an earlier import stored the record.
    pub(super) fn was_imported(&self) -> bool {
        self.old_digests.is_some()
    }

    /// Returns whether an earlier import stored any version of `part`.
    pub(super) fn was_part_imported(&self, part: &RecordPart) -> bool {
        self.old_digests
            .as_ref()
            .is_some_and(|digests| digests.contains_key(&part.key()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.removed.is_empty()
    }

    /// Yields the keys of the removed parts in `category`.
    pub(super) fn removed_keys(&self, category: Category) -> impl Iterator<Item = &str> {
        let keys = self
            .removed
            .iter()
            .filter(move |(key_category, _)| *key_category == category);
        keys.map(|(_, key)| key.as_str())
    }

    /// Reports a part as skipped. The next import will retry it.
    pub(super) fn skip(&mut self, part: &RecordPart, reason: Text) {
        self.add_item_warning(&part.key(), true, reason);
        self.skipped.insert(part.key());
    }

    /// Returns whether the record contains this part and it has not been skipped.
    pub(super) fn is_part_accepted(&self, key: &PartKey) -> bool {
        self.new_digests.contains_key(key) && !self.skipped.contains(key)
    }

    /// Removes `part` from the pending parts, and returns whether it was among them.
    pub(super) fn remove_pending(&mut self, part: &RecordPart) -> bool {
        let count = self.pending.len();
        self.pending.retain(|other| !std::ptr::eq(*other, part));
        self.pending.len() < count
    }

    /// Adds an informational warning about a part.
    pub(super) fn warn(&mut self, key: &PartKey, reason: Text) {
        self.add_item_warning(key, false, reason);
    }

    /// Handles the result of storing `part`. If it was rejected, skips it and returns `None`.
    ///
    /// # Errors
    /// Propagates database failures.
    pub(super) fn skip_if_rejected<T>(
        &mut self,
        part: &RecordPart,
        result: Result<T, impl Into<OpsError>>,
    ) -> Result<Option<T>, OpsError> {
        match result.map_err(Into::into) {
            Err(error) if !error.is_unavailable() => {
                self.skip(part, error.text());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Skips the whole record if storing it was rejected. Like [`Self::skip_if_rejected`], propagates database failures.
    pub(super) fn skip_record_if_rejected(&mut self, result: Result<(), OpsError>) -> Result<(), OpsError> {
        match result {
            Err(error) if !error.is_unavailable() => {
                self.removed.clear();
                self.is_rejected = true;
                for part in self.pending.clone() {
                    if !self.skipped.contains(&part.key()) {
                        self.skip(part, error.text());
                    }
                }
                Ok(())
            }
            result => result,
        }
    }

    /// Adds the counts and warnings to `outcome`. Returns the serialized digests if they need to be updated.
    pub(super) fn finish(mut self, outcome: &mut BatchOutcome) -> Option<Vec<u8>> {
        // Each array counts the imported, unchanged and removed parts, in that order.
        let mut counts: BTreeMap<Category, [u64; 3]> = BTreeMap::new();
        let old_digest = |key: &PartKey| self.old_digests.as_ref().and_then(|digests| digests.get(key).copied());
        for (key, digest) in self.new_digests.iter().filter(|(key, _)| !self.skipped.contains(key)) {
            counts.entry(key.0).or_default()[usize::from(old_digest(key) == Some(*digest))] += 1;
        }
        for (category, _) in &self.removed {
            counts.entry(*category).or_default()[2] += 1;
        }

        for (category, counts) in counts {
            let dispositions = [Disposition::Imported, Disposition::Unchanged, Disposition::Removed]
                .into_iter()
                .zip(counts);
            outcome
                .counts
                .extend(dispositions.map(|(disposition, count)| (category, disposition, count)));
        }
        outcome.item_warnings.append(&mut self.item_warnings);

        let final_digests = self
            .new_digests
            .iter()
            .filter_map(|(key, digest)| match self.skipped.contains(key) {
                true => Some((key.clone(), old_digest(key)?)),
                false => Some((key.clone(), *digest)),
            });
        let final_digests: Digests = final_digests.collect();
        let has_changed = !self.is_rejected && self.old_digests.as_ref() != Some(&final_digests);
        if !has_changed {
            return None;
        }
        serde_json::to_vec(&Vec::from_iter(final_digests)).ok()
    }

    fn add_item_warning(&mut self, (category, key): &PartKey, is_skipped: bool, reason: Text) {
        self.item_warnings.push(ItemWarning {
            category: *category,
            is_skipped,
            reason,
            location: self.record.location(key),
        });
    }
}

/// Returns the error for a previously imported record that an administrator or user has since deleted in Hearth.
pub(super) fn deleted_in_hearth_error() -> OpsError {
    OpsError::Rejected(text!("deleted in Hearth after an earlier import"))
}

fn digest(part: &RecordPart) -> u64 {
    let json = || serde_json::to_string(part).unwrap_or_default();
    let digest = match part {
        RecordPart::Password { fingerprint, .. } => Sha256::digest(fingerprint),
        // These parts may contain secrets. Use SCRAM's slow key derivation, so that the stored digest is no easier to
        // brute-force than a stored password.
        RecordPart::Property { .. } | RecordPart::AuthBackend { .. } => {
            Sha256::digest(&*DerivedKeys::from_password(Hash::Sha256, &json(), b"import", 4096).stored_key)
        }
        // Hash only the localpart, exactly as version 0.1.0 did. If the digest changed, the next import would grant the
        // role again even though it has since been revoked in Hearth.
        RecordPart::Administrator { localpart, .. } => {
            Sha256::digest(serde_json::json!({"Administrator": {"localpart": localpart}}).to_string())
        }
        _ => Sha256::digest(json()),
    };
    u64::from_be_bytes(std::array::from_fn(|index| digest[index]))
}
