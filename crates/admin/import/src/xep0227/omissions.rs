//! Notes on data that an import skips.

use i18n::{Text, text};

/// Maximum number of notes per account, since a file can contain arbitrarily many errors.
const MAX_NOTES: usize = 100;

/// A bounded list that describes which of an account's data was skipped, and why.
#[derive(Debug, Default)]
pub struct Omissions {
    notes: Vec<Text>,
    /// Number of notes beyond the limit.
    overflow_count: usize,
}

impl Omissions {
    /// Adds a note, or only counts it if the list is full.
    pub fn add(&mut self, note: Text) {
        if self.notes.len() < MAX_NOTES {
            self.notes.push(note);
        } else {
            self.overflow_count += 1;
        }
    }

    /// Returns the notes, followed by a count of any that exceeded the limit.
    #[must_use]
    pub fn into_texts(self) -> Vec<Text> {
        let Self {
            mut notes,
            overflow_count,
        } = self;
        match overflow_count {
            0 => {}
            1 => notes.push(text!("1 more entry")),
            _ => notes.push(text!("{overflow_count} more entries")),
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_notes_are_summarized() {
        for (more, expected) in [(1, "1 more entry"), (2, "2 more entries")] {
            let mut omissions = Omissions::default();
            for _ in 0..MAX_NOTES + more {
                omissions.add(Text::new("x"));
            }
            let texts = omissions.into_texts();
            assert_eq!(texts.len(), MAX_NOTES + 1);
            assert_eq!(texts[MAX_NOTES].to_string(), expected);
        }
    }
}
