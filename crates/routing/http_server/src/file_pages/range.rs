//! The `Range` header (RFC 9110 §14.2).

use std::ops::Range;

/// The portion of a file selected by a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestedRange {
    /// The whole file.
    All,
    /// A nonempty range within the file.
    Bytes(Range<u64>),
    /// The range lies outside the file.
    Unsatisfiable,
}

impl RequestedRange {
    /// Parses a `Range` value for a file of `size` bytes. Multiple ranges, other units and malformed values are
    /// ignored, as §14.2 permits.
    pub(super) fn parse(header: &str, size: u64) -> Self {
        let (first, last) = match header.strip_prefix("bytes=").and_then(|range| range.split_once('-')) {
            Some((first, last)) => (first.trim(), last.trim()),
            None => return Self::All,
        };
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number(first) || !is_number(last) || (first.is_empty() && last.is_empty()) {
            return Self::All;
        }
        // Treat a number that overflows as being past the end of the file.
        let [from, to] = [first, last].map(|text| text.parse().unwrap_or(u64::MAX));
        let range = match (first.is_empty(), last.is_empty()) {
            // The last `to` bytes.
            (true, _) => size.saturating_sub(to)..size,
            (false, true) => from..size,
            (false, false) if to < from => return Self::All,
            (false, false) => from..size.min(to.saturating_add(1)),
        };
        if range.is_empty() {
            return Self::Unsatisfiable;
        }
        Self::Bytes(range)
    }
}

#[cfg(test)]
mod tests {
    use super::RequestedRange;

    #[test]
    fn parses_single_byte_range() {
        for (header, expected) in [
            ("bytes=0-0", RequestedRange::Bytes(0..1)),
            ("bytes=2-5", RequestedRange::Bytes(2..6)),
            ("bytes=2-", RequestedRange::Bytes(2..10)),
            ("bytes=2-100", RequestedRange::Bytes(2..10)),
            ("bytes=-3", RequestedRange::Bytes(7..10)),
            ("bytes=-100", RequestedRange::Bytes(0..10)),
            ("bytes=9-18446744073709551616", RequestedRange::Bytes(9..10)),
            ("bytes=10-", RequestedRange::Unsatisfiable),
            ("bytes=-0", RequestedRange::Unsatisfiable),
            ("bytes=18446744073709551616-", RequestedRange::Unsatisfiable),
            ("bytes=5-2", RequestedRange::All),
            ("bytes=0-1,4-5", RequestedRange::All),
            ("bytes=-", RequestedRange::All),
            ("bytes=a-b", RequestedRange::All),
            ("bytes=+1-2", RequestedRange::All),
            ("lines=0-1", RequestedRange::All),
            ("", RequestedRange::All),
        ] {
            assert_eq!(RequestedRange::parse(header, 10), expected, "{header}");
        }
    }
}
