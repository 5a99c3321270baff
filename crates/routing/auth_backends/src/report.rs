//! The result of a comparison, or of a test.

use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Person, vcard::clean};

/// People and groups that a report names.
pub(crate) const EXAMPLES_MAX: usize = 20;
/// Entries that a report names as left out.
const LEFT_OUT_MAX: usize = 100;

/// The people and groups that a source has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SourceReport {
    /// Time at which it was made.
    pub at: Timestamp,
    /// Whether the source has listed everybody. Otherwise only people with an account are counted.
    pub is_complete: bool,
    /// Whether a test has run out of time, and has read only a part of the source. A comparison has more time.
    pub is_sample: bool,
    /// The result of a test for one person, if it is good.
    #[schema(value_type = Option<String>)]
    pub verdict: Option<Text>,
    /// Number of people who may log in.
    pub people_count: u64,
    /// Some of them, with their profiles.
    pub people: Vec<String>,
    /// Number of existing accounts that the source takes over. Their passwords stop working.
    pub taken_over_count: u64,
    /// Number of groups.
    pub group_count: u64,
    /// Some of them, with the numbers of their members.
    pub groups: Vec<String>,
    /// Number of people and groups that were left out.
    pub left_out_count: u64,
    /// The first 100 of them.
    pub left_out: Vec<LeftOut>,
    /// Reasons why the source is not, or not fully, taken over.
    #[schema(value_type = Vec<String>)]
    pub problems: Vec<Text>,
    /// Number of users whose access through this backend the sync revoked.
    #[serde(default)]
    pub revoked_count: u64,
    /// JIDs of the first 20 of them.
    #[serde(default)]
    pub revoked: Vec<String>,
}

/// A person or a group that was left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftOut {
    /// The name in the source.
    pub name: String,
    /// The reason.
    #[schema(value_type = String)]
    pub why: Text,
}

impl LeftOut {
    /// An entry with this name, which may be any text.
    #[must_use]
    pub fn new(name: &str, why: Text) -> Self {
        Self { name: clean(name), why }
    }
}

impl SourceReport {
    pub(crate) fn add_person(&mut self, jid: &protocol::Jid, person: &Person) {
        self.people_count += 1;
        if self.people.len() < EXAMPLES_MAX {
            let profile = person.profile.cleaned();
            let details: Vec<String> = [profile.full_name, profile.email]
                .into_iter()
                .filter(|it| !it.is_empty())
                .collect();
            self.people.push(if details.is_empty() {
                jid.to_string()
            } else {
                format!("{jid} ({})", details.join(", "))
            });
        }
    }

    pub(crate) fn add_revoked(&mut self, jid: &protocol::Jid) {
        self.revoked_count += 1;
        if self.revoked.len() < EXAMPLES_MAX {
            self.revoked.push(jid.to_string());
        }
    }

    pub(crate) fn leave_out(&mut self, name: &str, why: Text) {
        self.left_out_count += 1;
        if self.left_out.len() < LEFT_OUT_MAX {
            self.left_out.push(LeftOut::new(name, why));
        }
    }

    pub(crate) fn add_problem(&mut self, problem: Text) {
        if self.problems.len() < 5 && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}
