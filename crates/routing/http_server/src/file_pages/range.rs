//! The `Range` header (RFC 9110 §14.2).

use std::ops::Range;

/// Part of a file that a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    /// The whole file.
    All,
    /// These bytes. Not empty, and within the file.
    Bytes(Range<u64>),
    /// The file has no such bytes.
    Outside,
}

impl Part {
    /// Parses the value of the header for a file of this size. Several ranges, other units and wrong texts are ignored,
    /// as §14.2 allows.
    pub(super) fn parse(header: &str, size: u64) -> Self {
        let (first, last) = match header.strip_prefix("bytes=").and_then(|range| range.split_once('-')) {
            Some((first, last)) => (first.trim(), last.trim()),
            None => return Self::All,
        };
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number(first) || !is_number(last) || (first.is_empty() && last.is_empty()) {
            return Self::All;
        }
        // A number that is too large is after the end.
        let [from, to] = [first, last].map(|text| text.parse().unwrap_or(u64::MAX));
        let range = match (first.is_empty(), last.is_empty()) {
            // The last `to` bytes.
            (true, _) => size.saturating_sub(to)..size,
            (false, true) => from..size,
            (false, false) if to < from => return Self::All,
            (false, false) => from..size.min(to.saturating_add(1)),
        };
        if range.is_empty() {
            return Self::Outside;
        }
        Self::Bytes(range)
    }
}

#[cfg(test)]
mod tests {
    use super::Part;

    #[test]
    fn one_range_within_the_file_is_served() {
        for (header, expected) in [
            ("bytes=0-0", Part::Bytes(0..1)),
            ("bytes=2-5", Part::Bytes(2..6)),
            ("bytes=2-", Part::Bytes(2..10)),
            ("bytes=2-100", Part::Bytes(2..10)),
            ("bytes=-3", Part::Bytes(7..10)),
            ("bytes=-100", Part::Bytes(0..10)),
            ("bytes=9-18446744073709551616", Part::Bytes(9..10)),
            ("bytes=10-", Part::Outside),
            ("bytes=-0", Part::Outside),
            ("bytes=18446744073709551616-", Part::Outside),
            ("bytes=5-2", Part::All),
            ("bytes=0-1,4-5", Part::All),
            ("bytes=-", Part::All),
            ("bytes=a-b", Part::All),
            ("bytes=+1-2", Part::All),
            ("lines=0-1", Part::All),
            ("", Part::All),
        ] {
            assert_eq!(Part::parse(header, 10), expected, "{header}");
        }
    }
}
