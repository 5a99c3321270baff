//! Cursor-based pagination.

use i18n::text;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::OpsError;

/// Maximum page size. Queries fetch one extra row to detect whether another page follows.
pub const MAX_PAGE_SIZE: u32 = 499;
/// Default page size.
const DEFAULT_PAGE_SIZE: u32 = 50;

/// Pagination parameters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Page {
    /// Pagination cursor: the `next` value from the previous page.
    #[serde(default)]
    pub after: String,
    /// Maximum number of entries, 1 to 499. Default: 50.
    pub limit: Option<u32>,
}

impl Page {
    /// Requests the first page, with at most `limit` entries.
    #[must_use]
    pub fn first(limit: u32) -> Self {
        Self::after("", limit)
    }

    /// Requests the page that starts at the cursor `next`.
    #[must_use]
    pub fn after(next: &str, limit: u32) -> Self {
        Self {
            after: next.to_owned(),
            limit: Some(limit),
        }
    }

    /// Returns the validated page size.
    pub fn size(&self) -> Result<u32, OpsError> {
        Self::validate_size(self.limit)
    }

    /// Validates a requested page size, applying the default if there is none.
    pub(crate) fn validate_size(limit: Option<u32>) -> Result<u32, OpsError> {
        match limit.unwrap_or(DEFAULT_PAGE_SIZE) {
            limit @ 1..=MAX_PAGE_SIZE => Ok(limit),
            limit => Err(OpsError::MalformedField {
                field: "limit",
                reason: text!(
                    "The page size must be from 1 to {max}, not {limit}.",
                    max = MAX_PAGE_SIZE
                ),
            }),
        }
    }

    /// Parses a numeric cursor. Returns `None` for the first page.
    pub(crate) fn numeric_cursor<T: std::str::FromStr>(&self) -> Result<Option<T>, OpsError> {
        let after = Some(&self.after).filter(|after| !after.is_empty());
        after
            .map(|after| after.parse().map_err(|_| OpsError::BadCursor))
            .transpose()
    }
}

/// Truncates `entries`, which should be fetched with one extra row, to the page size.
///
/// If another page follows, returns this page's last entry, from which the caller builds the next cursor.
pub fn truncate_page<T>(entries: &mut Vec<T>, size: u32) -> Option<&T> {
    let has_more = entries.len() > size as usize;
    entries.truncate(size as usize);
    if has_more { entries.last() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_entry_signals_next_page() {
        for (count, expected) in [(0, None), (2, None), (3, Some(2))] {
            let mut entries: Vec<i32> = (1..=count).collect();
            assert_eq!(truncate_page(&mut entries, 2).copied(), expected);
            assert!(entries.len() <= 2);
        }
    }
}
