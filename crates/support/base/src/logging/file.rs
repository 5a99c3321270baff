//! Paginated search of the log file, which reaches further back than the in-memory buffer.
//!
//! The server only writes to standard error, so a log file exists only if that has been redirected to a file.

use std::{
    fmt::Write as _,
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
};

use jiff::Timestamp;
use serde_json::{Map, Value};

use super::line::{LineFilter, LineText};
use crate::logging::{LogFilter, LogLevel, LogLine, LogPage, MAX_LOG_PAGE};

/// Path to this process's standard error on Linux.
const STDERR_PATH: &str = "/proc/self/fd/2";
/// Maximum number of bytes scanned per page. The next page resumes where the scan stopped.
const MAX_SCANNED_BYTES: u64 = 4 * 1024 * 1024;
/// Number of bytes read at a time. Longer lines are split.
const BLOCK_BYTES: u64 = 128 * 1024;

/// Returns the log file's size in bytes, or `None` if standard error is not a regular file.
pub(super) fn size() -> Option<u64> {
    let metadata = std::fs::metadata(STDERR_PATH).ok()?;
    metadata.is_file().then_some(metadata.size())
}

/// Opens the log file, or returns `None` if it does not exist or is not readable.
pub(super) fn open() -> Option<File> {
    size()?;
    File::open(STDERR_PATH).ok()
}

/// Scans backward from `filter.before` and returns the most recent matching lines.
///
/// In the log file, a line's `number` is its byte offset plus 1, so that 0 can mean "no cursor".
pub(super) fn page(file: &File, filter: &LogFilter) -> io::Result<LogPage> {
    let line_filter = LineFilter::new(filter);
    let limit = filter.limit.clamp(1, MAX_LOG_PAGE) as usize;
    let size = file.metadata()?.size();
    let mut end = match filter.before {
        0 => size,
        before => size.min(before - 1),
    };
    let stop = end.saturating_sub(MAX_SCANNED_BYTES);

    let mut lines: Vec<LogLine> = Vec::new();
    while end > stop && lines.len() < limit {
        let block = Block::read_before(file, end)?;
        let matching = block.lines().into_iter().rev().filter(|line| line_filter.matches(line));
        lines.extend(matching.take(limit - lines.len()));
        end = block.start;
    }

    // After a full page, the next one resumes before its oldest line, which may be in the middle of a block.
    if lines.len() == limit
        && let Some(first) = lines.last()
    {
        end = first.number - 1;
    }
    lines.reverse();
    Ok(LogPage {
        lines,
        older: (end > 0).then_some(end + 1),
        file_bytes: Some(size),
        ..LogPage::default()
    })
}

/// A chunk of the file, aligned to line boundaries.
struct Block {
    /// Byte offset of the first line.
    start: u64,
    text: String,
}

impl Block {
    /// Reads the block that ends at byte offset `end`.
    fn read_before(file: &File, end: u64) -> io::Result<Self> {
        let start = end.saturating_sub(BLOCK_BYTES);
        let mut bytes = vec![0; usize::try_from(end - start).unwrap_or_default()];
        file.read_exact_at(&mut bytes, start)?;
        // Skip the partial first line, which the preceding block will contain in full.
        let skip = match start {
            0 => 0,
            _ => bytes.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1),
        };
        // If that would skip everything, the line is longer than a block and has to be split.
        let skip = if skip == bytes.len() { 0 } else { skip };
        Ok(Self {
            start: start + skip as u64,
            text: String::from_utf8_lossy(&bytes[skip..]).into_owned(),
        })
    }

    fn lines(&self) -> Vec<LogLine> {
        let mut position = self.start;
        let mut lines = Vec::new();
        for line in self.text.split_inclusive('\n') {
            lines.extend(parse(line.trim_end(), position + 1));
            position += line.len() as u64;
        }
        lines
    }
}

/// Parses a line in either `log.format` format, or returns `None` if it is empty. Unrecognized lines, such as panic
/// messages, are passed through.
fn parse(line: &str, number: u64) -> Option<LogLine> {
    let (at, level, target, text) = if line.is_empty() {
        return None;
    } else if let Some(event) = parse_json(line) {
        event
    } else if let Some((at, level, target, text)) = parse_text(line) {
        (at, level, target.to_owned(), text.to_owned())
    } else {
        (Timestamp::UNIX_EPOCH, LogLevel::Info, String::new(), line.to_owned())
    };
    let mut sanitized = LineText::default();
    // An error only signals truncation.
    let _ = sanitized.write_str(&text);
    Some(LogLine {
        number,
        at,
        level,
        target,
        text: sanitized.0,
    })
}

/// Splits a line like `2026-12-20T15:09:12.123456Z  INFO ops: message name="value"` into time, level, target and text.
fn parse_text(line: &str) -> Option<(Timestamp, LogLevel, &str, &str)> {
    let (time, rest) = line.split_once(' ')?;
    let at = time.parse::<Timestamp>().ok()?;
    let (level, rest) = rest.trim_start().split_once(' ')?;
    let level = level.to_ascii_lowercase().parse::<LogLevel>().ok()?;
    let (target, text) = rest.split_once(": ")?;
    Some((at, level, target, text))
}

/// Parses a JSON event into time, level, target and text.
fn parse_json(line: &str) -> Option<(Timestamp, LogLevel, String, String)> {
    if !line.starts_with('{') {
        return None;
    }
    let mut fields: Map<String, Value> = serde_json::from_str(line).ok()?;
    let mut take = |name: &str| match fields.remove(name) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    };
    let at = take("timestamp")?.parse::<Timestamp>().ok()?;
    let level = take("level")?.to_ascii_lowercase().parse::<LogLevel>().ok()?;
    let target = take("target")?;
    let mut text = take("message").unwrap_or_default();
    for (name, value) in fields {
        let _ = write!(text, " {name}={value}");
    }
    Some((at, level, target, text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Write as _;

    use super::*;

    fn line(number: usize) -> String {
        format!("2026-12-20T15:09:12.{number:06}Z  WARN c2s::session: line {number} jid=\"a@b\"\n")
    }

    fn file_with(text: &str) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    /// Returns the messages on every page, newest page first.
    fn pages(file: &File, filter: &LogFilter) -> Vec<Vec<String>> {
        let mut filter = filter.clone();
        let mut pages = Vec::new();
        loop {
            let page = page(file, &filter).unwrap();
            pages.push(page.lines.into_iter().map(|line| line.text).collect());
            match page.older {
                Some(before) => filter.before = before,
                None => return pages,
            }
        }
    }

    #[test]
    fn parses_text_json_and_unrecognized_lines() {
        let time = "2026-12-20T15:09:12.123456Z";
        let human = &format!("{time}  INFO ops::logs: it works: yes name=\"x\"");
        let event = r#""level":"ERROR","message":"it fails","count":3,"target":"c2s""#;
        let json = &format!("{{\"timestamp\":\"{time}\",{event}}}");
        for (line, expected) in [
            (
                human.as_str(),
                Some((LogLevel::Info, "ops::logs", "it works: yes name=\"x\"")),
            ),
            (json.as_str(), Some((LogLevel::Error, "c2s", "it fails count=3"))),
            (
                "thread 'main' panicked",
                Some((LogLevel::Info, "", "thread 'main' panicked")),
            ),
            ("{not json", Some((LogLevel::Info, "", "{not json"))),
            ("a \u{1b}[2J", Some((LogLevel::Info, "", "a \\u{1b}[2J"))),
            ("", None),
        ] {
            let parsed = parse(line, 1);
            let found = parsed
                .as_ref()
                .map(|line| (line.level, line.target.as_str(), line.text.as_str()));
            assert_eq!(found, expected, "{line}");
        }
        assert_eq!(parse(human, 1).unwrap().at, parse(json, 1).unwrap().at);
        assert_eq!(parse(human, 1).unwrap().at.subsec_microsecond(), 123_456);
    }

    #[test]
    fn every_line_appears_on_exactly_one_page() {
        // Enough to span several blocks.
        let count = 6_000;
        let file = file_with(&(0..count).map(line).collect::<String>());
        let filter = LogFilter {
            limit: MAX_LOG_PAGE,
            ..LogFilter::default()
        };
        let pages = pages(&file, &filter);
        assert_eq!(pages.len(), count / MAX_LOG_PAGE as usize);
        let all: Vec<String> = pages.into_iter().rev().flatten().collect();
        let expected = (0..count).map(|number| format!("line {number} jid=\"a@b\""));
        assert!(all.into_iter().eq(expected));
    }

    #[test]
    fn pagination_finds_match_beyond_scan_limit() {
        // Enough to exceed the per-page scan limit.
        let many: String = (0..70_000).map(line).collect();
        let file = file_with(&format!("a needle\n{many}"));
        let filter = LogFilter {
            text: "NEEDLE".to_owned(),
            limit: 10,
            ..LogFilter::default()
        };
        let found: Vec<String> = pages(&file, &filter).into_iter().flatten().collect();
        assert_eq!(found, ["a needle"]);
    }

    #[test]
    fn line_longer_than_block_does_not_stop_search() {
        let long = "x".repeat(3 * usize::try_from(BLOCK_BYTES).unwrap());
        let file = file_with(&format!("first\n{long}\nlast"));
        let filter = LogFilter {
            limit: 100,
            ..LogFilter::default()
        };
        let found: Vec<String> = pages(&file, &filter).into_iter().flatten().collect();
        assert_eq!((found[0].as_str(), found[found.len() - 1].as_str()), ("first", "last"));
        assert_eq!(pages(&file_with(""), &filter), [Vec::<String>::new()]);
    }
}
