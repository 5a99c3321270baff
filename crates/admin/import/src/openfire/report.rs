//! The report that summarizes an import or a dry run.
//!
//! The report is serialized as JSON, and scripts depend on the serialized field names.

use std::collections::BTreeMap;

use i18n::Text;
use serde::Serialize;

use crate::openfire::Difference;
use crate::records::{BatchOutcome, Category, Disposition, ItemWarning};

/// Maximum number of distinct locations that a `WarningGroup` lists.
const MAX_LOCATIONS: usize = 10_000;

/// Result of an import or a dry run.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether this was a dry run, which changes nothing.
    #[serde(rename = "is_rehearsal")]
    pub is_dry_run: bool,
    /// Domain of the destination host.
    pub host: String,
    /// Version of Openfire's schema.
    #[serde(rename = "schema")]
    pub schema_version: i64,
    /// Totals for each category of data found in Openfire.
    pub counts: BTreeMap<Category, Count>,
    /// Data that was skipped or altered, grouped by reason.
    #[serde(rename = "notes")]
    pub item_warnings: Vec<WarningGroup>,
    /// Warnings that concern the server as a whole.
    #[serde(rename = "remarks")]
    pub server_warnings: Vec<Text>,
    /// A migration note for each installed plugin.
    pub plugins: BTreeMap<String, Text>,
    /// Defaults and protocols that behave differently in Hearth.
    pub differences: Vec<Difference>,
}

/// Totals for one category, where `found` equals `new + unchanged + skipped`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Count {
    /// Present in Openfire.
    pub found: u64,
    /// Imported by this run.
    pub new: u64,
    /// Already imported by an earlier run.
    pub unchanged: u64,
    /// Skipped, for a reason given in the report's warnings.
    #[serde(rename = "left_out")]
    pub skipped: u64,
    /// Imported by an earlier run, but since deleted in Openfire.
    pub removed: u64,
}

/// All warnings about skipped or altered data that have the same category and reason.
#[derive(Debug, Serialize)]
pub struct WarningGroup {
    /// Kind of data affected.
    pub category: Category,
    /// `true` if the data was skipped, `false` if it was imported with changes.
    #[serde(rename = "is_loss")]
    pub is_skipped: bool,
    /// Explanation for the operator.
    #[serde(rename = "why")]
    pub reason: Text,
    /// Total number of warnings, including any beyond the cap on locations.
    pub count: u64,
    /// Number of warnings per location. A location names the affected account or room, and the item within it.
    #[serde(rename = "places")]
    pub locations: BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn count_mut(&mut self, category: Category) -> &mut Count {
        self.counts.entry(category).or_default()
    }

    /// Adds a warning to its group, and counts the item as skipped if it was. The caller must update `Count::found`.
    pub(crate) fn add_item_warning(&mut self, warning: ItemWarning) {
        let ItemWarning {
            category,
            is_skipped,
            reason,
            location,
        } = warning;
        self.count_mut(category).skipped += u64::from(is_skipped);
        let is_same =
            |group: &WarningGroup| (group.category, group.is_skipped, &group.reason) == (category, is_skipped, &reason);
        let index = self.item_warnings.iter().position(is_same).unwrap_or_else(|| {
            self.item_warnings.push(WarningGroup {
                category,
                is_skipped,
                reason,
                count: 0,
                locations: BTreeMap::new(),
            });
            self.item_warnings.len() - 1
        });
        let group = &mut self.item_warnings[index];
        group.count += 1;
        if group.locations.len() < MAX_LOCATIONS || group.locations.contains_key(&location) {
            *group.locations.entry(location).or_default() += 1;
        }
    }

    /// Adds the counts from one stored batch, and moves its warnings into the report.
    pub(crate) fn add_outcome(&mut self, outcome: &mut BatchOutcome) {
        for (category, disposition, number) in &outcome.counts {
            let count = self.count_mut(*category);
            *match disposition {
                Disposition::Imported => &mut count.new,
                Disposition::Unchanged => &mut count.unchanged,
                Disposition::Removed => &mut count.removed,
            } += number;
        }
        outcome
            .item_warnings
            .drain(..)
            .for_each(|warning| self.add_item_warning(warning));
    }
}

impl WarningGroup {
    /// Joins the first `max` locations into one line. Also returns the number of warnings that the line does not cover.
    #[must_use]
    pub fn format_locations(&self, max: usize) -> (String, u64) {
        let first = self.locations.iter().take(max);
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
