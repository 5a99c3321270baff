//! Notes on data that an import skips.

use i18n::{Text, text};

/// Maximum number of notes per account, since a file can contain arbitrarily many errors.
const LISTED_MAX: usize = 100;

/// A bounded list that describes which of an account's data was skipped, and why.
#[derive(Debug, Default)]
pub struct Omissions {
    listed: Vec<Text>,
    /// Number of notes beyond the limit.
    more: usize,
}

impl Omissions {
    /// Adds a note, or only counts it if the list is full.
    pub fn add(&mut self, what: Text) {
        if self.listed.len() < LISTED_MAX {
            self.listed.push(what);
        } else {
            self.more += 1;
        }
    }

    /// Returns the notes, followed by a count of any that exceeded the limit.
    #[must_use]
    pub fn into_texts(self) -> Vec<Text> {
        let Self { mut listed, more } = self;
        match more {
            0 => {}
            1 => listed.push(text!("1 more entry")),
            _ => listed.push(text!("{more} more entries")),
        }
        listed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_notes_are_summarized() {
        for (more, expected) in [(1, "1 more entry"), (2, "2 more entries")] {
            let mut omissions = Omissions::default();
            for _ in 0..LISTED_MAX + more {
                omissions.add(Text::new("x"));
            }
            let texts = omissions.into_texts();
            assert_eq!(texts.len(), LISTED_MAX + 1);
            assert_eq!(texts[LISTED_MAX].to_string(), expected);
        }
    }
}
