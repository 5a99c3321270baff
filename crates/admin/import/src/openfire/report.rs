//! The report that summarizes an import or a dry run.
//!
//! The report is serialized as JSON, so renaming a field would break scripts that read it.

use std::collections::BTreeMap;

use i18n::Text;
use serde::Serialize;

use crate::records::{BatchOutcome, Category, Disposition, Note};

/// Maximum number of distinct locations that a `NoteGroup` lists.
const MAX_LOCATIONS: usize = 10_000;

/// Result of an import or a dry run.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether this was a dry run, which changes nothing.
    pub is_rehearsal: bool,
    /// Domain of the destination host.
    pub host: String,
    /// Version of Openfire's schema.
    pub schema: i64,
    /// Totals for each category of data found in Openfire.
    pub counts: BTreeMap<Category, Count>,
    /// Data that was skipped or altered, grouped by reason.
    pub notes: Vec<NoteGroup>,
    /// Notices that concern the server as a whole.
    pub remarks: Vec<Text>,
    /// A migration note for each installed plugin.
    pub plugins: BTreeMap<String, Text>,
}

/// Totals for one category, where `found` equals `new + unchanged + left_out`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Count {
    /// Present in Openfire.
    pub found: u64,
    /// Imported by this run.
    pub new: u64,
    /// Already imported by an earlier run.
    pub unchanged: u64,
    /// Skipped, for a reason given in the report's notes.
    pub left_out: u64,
    /// Imported by an earlier run, but since deleted in Openfire.
    pub removed: u64,
}

/// All notes about skipped or altered data that have the same category and reason.
#[derive(Debug, Serialize)]
pub struct NoteGroup {
    /// Kind of data affected.
    pub category: Category,
    /// `true` if the data was skipped, `false` if it was imported with changes.
    pub is_loss: bool,
    /// Explanation for the operator.
    pub why: Text,
    /// Total number of notes, including any beyond the cap on locations.
    pub count: u64,
    /// Number of notes per location. A location names the affected account or room, and the item within it.
    pub places: BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn count_mut(&mut self, category: Category) -> &mut Count {
        self.counts.entry(category).or_default()
    }

    /// Adds a note to its group, and counts the item as skipped if it was. The caller must update `Count::found`.
    pub(crate) fn add_note(&mut self, note: Note) {
        let Note {
            category,
            is_skipped,
            reason,
            location,
        } = note;
        self.count_mut(category).left_out += u64::from(is_skipped);
        let is_same =
            |group: &NoteGroup| (group.category, group.is_loss, &group.why) == (category, is_skipped, &reason);
        let index = self.notes.iter().position(is_same).unwrap_or_else(|| {
            self.notes.push(NoteGroup {
                category,
                is_loss: is_skipped,
                why: reason,
                count: 0,
                places: BTreeMap::new(),
            });
            self.notes.len() - 1
        });
        let group = &mut self.notes[index];
        group.count += 1;
        if group.places.len() < MAX_LOCATIONS || group.places.contains_key(&location) {
            *group.places.entry(location).or_default() += 1;
        }
    }

    /// Adds the counts from one stored batch, and moves its notes into the report.
    pub(crate) fn add_outcome(&mut self, outcome: &mut BatchOutcome) {
        for (category, disposition, number) in &outcome.counts {
            let count = self.count_mut(*category);
            *match disposition {
                Disposition::Imported => &mut count.new,
                Disposition::Unchanged => &mut count.unchanged,
                Disposition::Removed => &mut count.removed,
            } += number;
        }
        outcome.notes.drain(..).for_each(|note| self.add_note(note));
    }
}

impl NoteGroup {
    /// Joins the first `max` locations into one line. Also returns the number of notes that the line does not cover.
    #[must_use]
    pub fn format_locations(&self, max: usize) -> (String, u64) {
        let first = self.places.iter().take(max);
        let labels = first.clone().map(|(location, count)| match count {
            1 => location.clone(),
            _ => format!("{location} ({count}×)"),
        });
        (
            labels.collect::<Vec<_>>().join(", "),
            self.count - first.map(|(_, count)| count).sum::<u64>(),
        )
    }
}
