//! What an import has done, or what it will do.

use std::collections::BTreeMap;

use i18n::Text;
use serde::Serialize;

use crate::records::{Category, Fate, Note, Outcome};

/// Maximum number of places that are kept for one reason.
const PLACES_MAX: usize = 10_000;

/// Result of an import or a rehearsal.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// Whether nothing was changed.
    pub is_rehearsal: bool,
    /// The host that gets the data.
    pub host: String,
    /// Version of Openfire's schema.
    pub schema: i64,
    /// The counts of all kinds of data that Openfire has.
    pub counts: BTreeMap<Category, Count>,
    /// The places of all differences.
    pub notes: Vec<NoteGroup>,
    /// Things to know that concern the whole server.
    pub remarks: Vec<Text>,
    /// Each installed plugin, and what becomes of it.
    pub plugins: BTreeMap<String, Text>,
}

/// Numbers of one kind of data. The first is the sum of the next three.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Count {
    /// In Openfire.
    pub found: u64,
    /// Taken over now.
    pub new: u64,
    /// Taken over by an earlier import.
    pub unchanged: u64,
    /// Not taken over.
    pub left_out: u64,
    /// Taken over earlier, and deleted in Openfire since.
    pub removed: u64,
}

/// The notes with one reason.
#[derive(Debug, Serialize)]
pub struct NoteGroup {
    /// The kind of data.
    pub category: Category,
    /// Whether it is left out. Otherwise it is taken over with a difference.
    pub is_loss: bool,
    /// The reason.
    pub why: Text,
    /// Number of the notes.
    pub count: u64,
    /// Their places, each with its number of notes.
    pub places: BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn count(&mut self, category: Category) -> &mut Count {
        self.counts.entry(category).or_default()
    }

    /// Adds a note about something that is counted as found.
    pub(crate) fn note(&mut self, note: Note) {
        let Note {
            category,
            is_loss,
            why,
            place,
        } = note;
        self.count(category).left_out += u64::from(is_loss);
        let is_same = |group: &NoteGroup| (group.category, group.is_loss, &group.why) == (category, is_loss, &why);
        let index = self.notes.iter().position(is_same).unwrap_or_else(|| {
            self.notes.push(NoteGroup {
                category,
                is_loss,
                why,
                count: 0,
                places: BTreeMap::new(),
            });
            self.notes.len() - 1
        });
        let group = &mut self.notes[index];
        group.count += 1;
        if group.places.len() < PLACES_MAX || group.places.contains_key(&place) {
            *group.places.entry(place).or_default() += 1;
        }
    }

    pub(crate) fn add(&mut self, outcome: &mut Outcome) {
        for (category, fate, number) in &outcome.counts {
            let count = self.count(*category);
            *match fate {
                Fate::Taken => &mut count.new,
                Fate::Unchanged => &mut count.unchanged,
                Fate::Removed => &mut count.removed,
            } += number;
        }
        outcome.notes.drain(..).for_each(|note| self.note(note));
    }
}

impl NoteGroup {
    /// The first `max` places in one line, and the number of the others.
    #[must_use]
    pub fn first_places(&self, max: usize) -> (String, u64) {
        let first = self.places.iter().take(max);
        let named = first.clone().map(|(place, count)| match count {
            1 => place.clone(),
            _ => format!("{place} ({count}×)"),
        });
        (
            named.collect::<Vec<_>>().join(", "),
            self.count - first.map(|(_, count)| count).sum::<u64>(),
        )
    }
}
