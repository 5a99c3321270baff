//! Pages of lists.

use i18n::text;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::OpsError;

/// Maximum number of entries on a page. One more is read, to know whether another page follows.
pub const PAGE_MAX: u32 = 499;
/// Default number of entries on a page.
const PAGE_DEFAULT: u32 = 50;

/// The part of a request that chooses a page of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Page {
    /// Start of the page: the `next` value of the previous page.
    #[serde(default)]
    pub after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    pub limit: Option<u32>,
}

impl Page {
    /// The first page, with at most this number of entries.
    #[must_use]
    pub fn first(limit: u32) -> Self {
        Self::after("", limit)
    }

    /// The page that begins at the `next` value of the previous one.
    #[must_use]
    pub fn after(next: &str, limit: u32) -> Self {
        Self {
            after: next.to_owned(),
            limit: Some(limit),
        }
    }

    /// The number of entries.
    pub fn size(&self) -> Result<u32, OpsError> {
        Self::size_of(self.limit)
    }

    /// The number of entries for this `limit` of a request.
    pub(crate) fn size_of(limit: Option<u32>) -> Result<u32, OpsError> {
        match limit.unwrap_or(PAGE_DEFAULT) {
            limit @ 1..=PAGE_MAX => Ok(limit),
            limit => Err(OpsError::Malformed {
                field: "limit",
                why: text!("The page size must be from 1 to {max}, not {limit}.", max = PAGE_MAX),
            }),
        }
    }

    /// The start of the page, for lists whose `next` value is a number. `None` on the first page.
    pub(crate) fn number<T: std::str::FromStr>(&self) -> Result<Option<T>, OpsError> {
        let after = Some(&self.after).filter(|after| !after.is_empty());
        after
            .map(|after| after.parse().map_err(|_| OpsError::BadCursor))
            .transpose()
    }
}

/// Cuts a list to one page. It was read with one entry more, which shows whether another page follows. Returns the last
/// entry of this page if there is one: the next page begins after it.
pub fn cut_page<T>(entries: &mut Vec<T>, size: u32) -> Option<&T> {
    let has_more = entries.len() > size as usize;
    entries.truncate(size as usize);
    entries.last().filter(|_| has_more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_page_follows_only_if_there_was_an_entry_more() {
        for (count, expected) in [(0, None), (2, None), (3, Some(2))] {
            let mut entries: Vec<i32> = (1..=count).collect();
            assert_eq!(cut_page(&mut entries, 2).copied(), expected);
            assert!(entries.len() <= 2);
        }
    }
}
