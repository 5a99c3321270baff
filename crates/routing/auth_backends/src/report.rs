//! The report produced by a backend sync or test.

use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{BackendUser, vcard::sanitize};

/// Maximum number of sample users, and of sample groups, in a report.
pub(crate) const MAX_SAMPLES: usize = 20;
/// Maximum number of skipped entries listed in a report.
const MAX_SKIPPED: usize = 100;

/// A summary of the users and groups found in an authentication backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SourceReport)]
pub struct SyncReport {
    /// When the report was created.
    pub at: Timestamp,
    /// Whether the backend listed all its users. If not, only users with an existing account are counted.
    pub is_complete: bool,
    /// Whether a test timed out after reading only part of the backend. A sync has a longer timeout.
    pub is_sample: bool,
    /// The result of a single-user test, if it succeeded.
    #[schema(value_type = Option<String>)]
    pub verdict: Option<Text>,
    /// Number of users who may log in.
    #[serde(rename = "people_count")]
    pub user_count: u64,
    /// A sample of the users, with their profiles.
    #[serde(rename = "people")]
    pub users: Vec<String>,
    /// Number of existing accounts that this backend starts managing. Their previous passwords stop working.
    #[serde(rename = "taken_over_count")]
    pub adopted_count: u64,
    /// Number of groups.
    pub group_count: u64,
    /// A sample of the groups, with their member counts.
    pub groups: Vec<String>,
    /// Number of users and groups that were skipped.
    #[serde(rename = "left_out_count")]
    pub skipped_count: u64,
    /// The first 100 skipped entries.
    #[serde(rename = "left_out")]
    pub skipped: Vec<SkippedEntry>,
    /// Errors that prevented a complete sync.
    #[schema(value_type = Vec<String>)]
    pub problems: Vec<Text>,
    /// Number of users who lost their access through this backend during the sync.
    #[serde(default)]
    pub revoked_count: u64,
    /// JIDs of the first 20 users who lost access.
    #[serde(default)]
    pub revoked: Vec<String>,
}

/// A user or group that was skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LeftOut)]
pub struct SkippedEntry {
    /// The entry's name in the backend.
    pub name: String,
    /// The reason the entry was skipped.
    #[schema(value_type = String)]
    #[serde(rename = "why")]
    pub reason: Text,
}

impl SkippedEntry {
    /// Creates an entry, sanitizing `name`, which may be arbitrary text.
    #[must_use]
    pub fn new(name: &str, reason: Text) -> Self {
        Self {
            name: sanitize(name),
            reason,
        }
    }
}

impl SyncReport {
    pub(crate) fn add_user(&mut self, jid: &protocol::Jid, user: &BackendUser) {
        self.user_count += 1;
        if self.users.len() < MAX_SAMPLES {
            let profile = user.profile.sanitized();
            let details: Vec<String> = [profile.full_name, profile.email]
                .into_iter()
                .filter(|field| !field.is_empty())
                .collect();
            self.users.push(if details.is_empty() {
                jid.to_string()
            } else {
                format!("{jid} ({})", details.join(", "))
            });
        }
    }

    pub(crate) fn add_revoked(&mut self, jid: &protocol::Jid) {
        self.revoked_count += 1;
        if self.revoked.len() < MAX_SAMPLES {
            self.revoked.push(jid.to_string());
        }
    }

    pub(crate) fn add_skipped(&mut self, name: &str, reason: Text) {
        self.skipped_count += 1;
        if self.skipped.len() < MAX_SKIPPED {
            self.skipped.push(SkippedEntry::new(name, reason));
        }
    }

    /// Records an error. Only the first five distinct errors are kept.
    pub(crate) fn add_problem(&mut self, problem: Text) {
        if self.problems.len() < 5 && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}
