//! Captures tokio-xmpp's log, which contains all stanzas sent and received and the reasons for login failures.

use std::sync::{Mutex, MutexGuard, PoisonError};

use log::{LevelFilter, Log, Metadata, Record};
use tokio::sync::Notify;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static NEW_LINE: Notify = Notify::const_new();

struct Wire;

impl Log for Wire {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("tokio_xmpp")
    }

    fn log(&self, record: &Record<'_>) {
        let line = record.args().to_string();
        // The parser's log lines only repeat the stanza.
        if self.enabled(record.metadata()) && !line.starts_with("ReadXsoState") {
            lines().push(line);
            NEW_LINE.notify_waiters();
        }
    }

    fn flush(&self) {}
}

fn lines() -> MutexGuard<'static, Vec<String>> {
    LINES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Installs the capturing logger.
pub(crate) fn record() {
    if log::set_logger(&Wire).is_ok() {
        log::set_max_level(LevelFilter::Trace);
    }
}

/// Returns the current log position, from which later searches can start.
pub(crate) fn mark() -> usize {
    lines().len()
}

/// Returns the first line after `mark` that contains `text`.
pub(crate) fn find(mark: usize, text: &str) -> Option<String> {
    lines().iter().skip(mark).find(|line| line.contains(text)).cloned()
}

/// Waits for the first line after `mark` that contains `text`.
pub(crate) async fn wait_for(mark: usize, text: &str) -> String {
    loop {
        let new_line = NEW_LINE.notified();
        match find(mark, text) {
            Some(line) => return line,
            None => new_line.await,
        }
    }
}

/// Returns all captured lines.
pub(crate) fn transcript() -> String {
    lines().join("\n")
}
