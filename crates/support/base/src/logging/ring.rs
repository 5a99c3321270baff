//! In-memory ring buffer of recent log lines, for the admin console.

use std::{
    collections::VecDeque,
    fmt::{Debug, Write as _},
    sync::Arc,
};

use jiff::Timestamp;
use parking_lot::Mutex;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use super::line::{LineFilter, LineText};
use crate::logging::{LogFilter, LogLevel, LogLine, LogPage, MAX_LOG_PAGE};

/// Buffer capacity. With maximum-length lines, this takes 4 MB.
const MAX_LINES: usize = 2_000;

/// A tracing layer that retains the most recent lines. Clones share the buffer.
#[derive(Clone, Default)]
pub(super) struct Ring(Arc<Mutex<Lines>>);

#[derive(Default)]
struct Lines {
    lines: VecDeque<LogLine>,
    /// Sequence number of the most recent line.
    last: u64,
}

impl Ring {
    fn push(&self, at: Timestamp, level: LogLevel, target: &str, text: String) {
        let target = target.to_owned();
        let mut buffer = self.0.lock();
        buffer.last += 1;
        let line = LogLine {
            number: buffer.last,
            at,
            level,
            target,
            text,
        };
        if buffer.lines.len() == MAX_LINES {
            buffer.lines.pop_front();
        }
        buffer.lines.push_back(line);
    }

    /// Returns the latest lines that match the filter.
    pub(super) fn page(&self, filter: &LogFilter) -> LogPage {
        let line_filter = LineFilter::new(filter);
        let limit = filter.limit.clamp(1, MAX_LOG_PAGE) as usize;
        let buffer = self.0.lock();
        let newer = buffer.lines.iter().rev().take_while(|line| line.number > filter.after);
        let mut matching = newer
            .filter(|line| filter.before == 0 || line.number < filter.before)
            .filter(|line| line_filter.matches(line));
        let mut lines: Vec<LogLine> = matching.by_ref().take(limit).cloned().collect();
        lines.reverse();

        let first = buffer.lines.front().map_or(buffer.last + 1, |line| line.number);
        LogPage {
            older: matching.next().and(lines.first()).map(|line| line.number),
            lines,
            last: buffer.last,
            // A caller that has seen no lines yet cannot have missed any.
            missed: match filter.after {
                0 => 0,
                after => first.saturating_sub(after + 1),
            },
            buffer_capacity: MAX_LINES as u64,
            ..LogPage::default()
        }
    }
}

impl<S: Subscriber> Layer<S> for Ring {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut event_text = EventText::default();
        event.record(&mut event_text);
        let metadata = event.metadata();
        self.push(Timestamp::now(), level(metadata), metadata.target(), event_text.text());
    }
}

fn level(metadata: &Metadata<'_>) -> LogLevel {
    match *metadata.level() {
        Level::ERROR => LogLevel::Error,
        Level::WARN => LogLevel::Warn,
        Level::INFO => LogLevel::Info,
        Level::DEBUG => LogLevel::Debug,
        Level::TRACE => LogLevel::Trace,
    }
}

/// Formats an event as its message followed by its fields.
#[derive(Default)]
struct EventText {
    message: LineText,
    fields: LineText,
}

impl EventText {
    fn text(mut self) -> String {
        let fields = std::mem::take(&mut self.fields.0);
        let _ = self.message.write_str(&fields);
        self.message.0
    }
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn ring(count: usize) -> Ring {
        let ring = Ring::default();
        for number in 1..=count {
            let level = LogLevel::ALL[number % 5];
            ring.push(
                Timestamp::UNIX_EPOCH,
                level,
                if number % 2 == 0 { "c2s" } else { "router::deliver" },
                format!("Line {number}"),
            );
        }
        ring
    }

    fn filter_after(after: u64) -> LogFilter {
        LogFilter {
            after,
            limit: 3,
            ..LogFilter::default()
        }
    }

    #[track_caller]
    fn check(ring: &Ring, filter: &LogFilter, expected: &[u64]) {
        let numbers: Vec<u64> = ring.page(filter).lines.iter().map(|line| line.number).collect();
        assert_eq!(numbers, expected, "{filter:?}");
    }

    #[test]
    fn page_returns_latest_matches_after_cursor() {
        let ring = ring(10);
        check(&ring, &filter_after(0), &[8, 9, 10]);
        check(&ring, &filter_after(9), &[10]);
        check(&ring, &filter_after(10), &[]);
        check(
            &ring,
            &LogFilter {
                level: Some(LogLevel::Warn),
                ..filter_after(0)
            },
            &[5, 6, 10],
        );
        check(
            &ring,
            &LogFilter {
                target: "router".into(),
                ..filter_after(0)
            },
            &[5, 7, 9],
        );
        check(
            &ring,
            &LogFilter {
                text: "line 1".into(),
                ..filter_after(0)
            },
            &[1, 10],
        );
        assert_eq!(ring.page(&filter_after(10)).last, 10);
    }

    #[test]
    fn pagination_returns_older_lines() {
        let ring = ring(10);
        let level = Some(LogLevel::Info);
        let mut filter = LogFilter {
            level,
            limit: 2,
            ..LogFilter::default()
        };
        let mut seen = Vec::new();
        loop {
            let page = ring.page(&filter);
            seen.push(page.lines.iter().map(|line| line.number).collect::<Vec<_>>());
            match page.older {
                Some(before) => filter.before = before,
                None => break,
            }
        }
        assert_eq!(seen, [[7, 10].to_vec(), [5, 6].to_vec(), [1, 2].to_vec()]);
    }

    #[test]
    fn old_lines_are_dropped_and_reported_as_missed() {
        let ring = ring(MAX_LINES + 100);
        assert_eq!(ring.0.lock().lines.len(), MAX_LINES);
        assert_eq!(ring.page(&filter_after(0)).missed, 0);
        assert_eq!(ring.page(&filter_after(50)).missed, 50);
        assert_eq!(ring.page(&filter_after(100)).missed, 0);
        let unbounded = LogFilter {
            limit: u32::MAX,
            ..filter_after(0)
        };
        assert_eq!(ring.page(&unbounded).lines.len(), MAX_LOG_PAGE as usize);
    }
}
