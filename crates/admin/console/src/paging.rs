//! Cursor-based pagination links, rendered by `paging.html`.
//!
//! Lists can only be read forward from a cursor. To support going back without a reverse query, each page's URL carries
//! a trail of the preceding pages' cursors.

use crate::{
    fields::{Fields, with_query},
    format,
    language::{t1, t3},
};

/// Page sizes that the user can choose from.
const SIZES: [u32; 4] = [25, 50, 100, 200];
/// Maximum size of the cursor trail before URL encoding. The oldest cursors are dropped first.
const MAX_TRAIL_BYTES: usize = 1_000;
/// Separates cursors in the trail. Cursors never contain control characters.
const SEPARATOR: &str = "\t";

/// A page's position in its list, and links to other pages.
pub(crate) struct Paging {
    pub(crate) is_first: bool,
    pub(crate) first: String,
    /// `None` on the first page, or if the previous cursor is not in the trail.
    pub(crate) previous: Option<String>,
    /// `None` on the last page.
    pub(crate) next: Option<String>,
    /// A position label such as "Page 2" or "51–100 of 2,002". Empty if the position is unknown.
    pub(crate) position: String,
    /// Each page size and its link, which is `None` for the current size. Empty if the list needs no pagination.
    pub(crate) sizes: Vec<(u32, Option<String>)>,
    /// Number of entries before this page, if known.
    offset: Option<u64>,
}

/// Returns the page size requested in the query, or `default` if it is missing or not allowed.
pub(crate) fn size(query: &Fields, default: u32) -> u32 {
    let requested = query.raw("size").parse().ok();
    requested.filter(|size| SIZES.contains(size)).unwrap_or(default)
}

impl Paging {
    /// Builds the links for the page whose cursor is in query parameter `cursor_param`.
    ///
    /// `next` is the following page's cursor. `url` maps a cursor to a page URL; the first page's cursor is empty.
    pub(crate) fn new(
        query: &Fields,
        cursor_param: &str,
        default_size: u32,
        next: Option<String>,
        url: impl Fn(&str) -> String,
    ) -> Self {
        let cursor = query.raw(cursor_param);
        let size = size(query, default_size);
        let is_first = cursor.is_empty();
        let number: Option<u32> = if is_first {
            Some(1)
        } else {
            query.raw("page").parse().ok()
        };
        let number = number.filter(|number| *number > 0);

        let link = |cursor: &str, number: Option<u32>, trail: &[&str], size: u32| {
            let number = number.map_or_default(|number| number.to_string());
            let size = if size == default_size {
                String::new()
            } else {
                size.to_string()
            };
            with_query(
                &url(cursor),
                &[("size", &size), ("page", &number), ("back", &encode_trail(trail))],
            )
        };

        let mut trail: Vec<&str> = query
            .raw("back")
            .split(SEPARATOR)
            .filter(|entry| !entry.is_empty())
            .collect();
        let first = link("", None, &[], size);
        let previous = match trail.split_last() {
            _ if is_first => None,
            Some((cursor, earlier)) => Some(link(cursor, number.map(|number| number - 1), earlier, size)),
            None => (number == Some(2)).then(|| first.clone()),
        };
        trail.extend((!is_first).then_some(cursor));
        let next = next.map(|next| link(&next, number.and_then(|number| number.checked_add(1)), &trail, size));

        let is_paginated = !is_first || next.is_some() || size != default_size;
        let sizes = if is_paginated { SIZES.to_vec() } else { Vec::new() };
        Self {
            position: number.map_or_default(|number| t1("Page {0}", number)),
            offset: number.map(|number| u64::from(number - 1) * u64::from(size)),
            sizes: sizes
                .into_iter()
                .map(|other| (other, (other != size).then(|| link("", None, &[], other))))
                .collect(),
            is_first,
            first,
            previous,
            next,
        }
    }

    /// Replaces the page number label with a range and total, such as "51–100 of 2,002".
    ///
    /// `page_len` is the number of entries on this page. `is_truncated` means that counting stopped early, so `total` is
    /// only a lower bound.
    pub(crate) fn with_total(mut self, page_len: usize, total: u64, is_truncated: bool) -> Self {
        if let Some(skipped) = self.offset
            && page_len > 0
        {
            let last = skipped + page_len as u64;
            let [from, to, total] = [skipped + 1, last, total.max(last)].map(format::count);
            self.position = match is_truncated {
                true => t3("{0}–{1} of more than {2}", from, to, total),
                false => t3("{0}–{1} of {2}", from, to, total),
            };
        }
        self
    }
}

/// Joins as many of the most recent cursors as fit in `MAX_TRAIL_BYTES`.
fn encode_trail(trail: &[&str]) -> String {
    let mut bytes = 0;
    let last_dropped = trail.iter().rposition(|cursor| {
        bytes += cursor.len() + SEPARATOR.len();
        bytes > MAX_TRAIL_BYTES
    });
    trail[last_dropped.map_or(0, |index| index + 1)..].join(SEPARATOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens `url` in an endless list whose cursors are 99-digit numbers.
    fn open(url: &str) -> Paging {
        let query = Fields::parse(url.split_once('?').unwrap_or_default().1.as_bytes());
        let next = format!("{:099}", query.raw("after").parse().unwrap_or(0) + 1);
        Paging::new(&query, "after", 50, Some(next), |after| {
            with_query("/x", &[("after", after)])
        })
    }

    #[test]
    fn previous_links_retrace_pages_up_to_trail_limit() {
        let mut urls = vec!["/x?size=200".to_owned()];
        for index in 0..14 {
            urls.extend(open(&urls[index]).next);
        }
        for index in 1..12 {
            assert_eq!(open(&urls[index]).previous.as_ref(), Some(&urls[index - 1]));
        }
        let last = open(&urls[14]).with_total(200, 100_002, false);
        assert_eq!((&*last.position, &last.first), ("2,801–3,000 of 100,002", &urls[0]));
        let earlier_pages = std::iter::successors(Some(last), |page| page.previous.as_deref().map(open));
        assert_eq!(
            earlier_pages.last().map(|page| page.position).as_deref(),
            Some("Page 5")
        );
    }
}
