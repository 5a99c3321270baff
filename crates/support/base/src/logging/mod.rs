//! Non-blocking logging to standard error.
//!
//! Lines pass through a bounded queue to a writer thread. When the queue is full, they are dropped and counted.
//!
//! - `ring`: in-memory buffer of recent lines for the admin console
//! - `file`: older lines, if there is a log file
//! - `line`: line sanitization and filtering
//! - `levels`: configured levels and temporary overrides
//! - `query`: request and response types
//! - `aliases`: former names of log targets

mod aliases;
mod file;
mod levels;
mod line;
mod query;
mod ring;

use std::{
    io::{self, Write},
    sync::{
        Arc,
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

pub use aliases::{TARGET_ALIASES, deprecation_notices};
use i18n::{Text, quoted, text};
use levels::Levels;
use parking_lot::Mutex;
pub use query::{
    LOG_TARGETS, LevelOverride, LogFilter, LogLevel, LogLevelChange, LogLine, LogPage, MAX_LEVEL_OVERRIDES,
    MAX_LOG_PAGE, is_log_target,
};
use ring::Ring;
use tokio::sync::Notify;
use tracing_subscriber::{
    Layer, Registry,
    filter::Targets,
    fmt::{self, MakeWriter},
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

/// Maximum number of lines queued for the writer thread.
const MAX_QUEUE: usize = 8192;

/// Timeout for flushing the queue on exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle for changing log levels, querying recent lines and flushing the output.
pub struct Logs {
    filter: reload::Handle<Targets, Registry>,
    levels: Mutex<Levels>,
    /// Wakes the expiry task when a temporary override changes.
    overrides_changed: Notify,
    ring: Ring,
    queue: SyncSender<WriterMessage>,
}

enum WriterMessage {
    Text(Vec<u8>),
    /// Acknowledged once all earlier lines have been written.
    Flush(SyncSender<()>),
}

impl Logs {
    /// Spawns the writer thread and installs the global subscriber.
    ///
    /// # Errors
    /// Fails if `level` is invalid or a subscriber is already installed.
    pub fn start(format: &str, level: &str) -> anyhow::Result<Self> {
        let (queue, lines) = sync_channel(MAX_QUEUE);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || run_writer(&lines))?;

        let levels = Levels::new(level);
        let (filter, handle) = reload::Layer::new(levels.targets()?);
        let ring = Ring::default();
        let lines = fmt::layer().with_writer(LogWriter(queue.clone())).with_ansi(false);
        let lines = match format {
            "json" => lines.json().flatten_event(true).boxed(),
            _ => lines.boxed(),
        };

        // Use one global filter. A per-layer filter would drop the next line whenever the `log` crate checks a disabled
        // level, which sqlx does for every PostgreSQL notice.
        tracing_subscriber::registry()
            .with(filter)
            .with(lines)
            .with(ring.clone())
            .try_init()?;
        Ok(Self {
            filter: handle,
            levels: Mutex::new(levels),
            overrides_changed: Notify::new(),
            ring,
            queue,
        })
    }

    /// Changes the configured level, keeping any temporary overrides.
    pub fn set_level(&self, level: &str) {
        let mut levels = self.levels.lock();
        level.clone_into(&mut levels.configured);
        self.apply(&levels);
    }

    /// Temporarily overrides the level of one log target, or removes its override.
    ///
    /// # Errors
    /// Returns a message for the administrator if the target is unknown or too many overrides are active.
    pub fn override_level(&self, params: &LogLevelChange) -> Result<(), Text> {
        // Requests can also come from peers, so the target must be validated here.
        if !is_log_target(&params.target) {
            return Err(text!("unknown log target {part}", part = quoted(&params.target)));
        }
        let mut levels = self.levels.lock();
        levels.set_override(params, Instant::now().into())?;
        self.apply(&levels);
        drop(levels);
        self.overrides_changed.notify_one();
        Ok(())
    }

    /// Removes temporary overrides as they expire. Never returns.
    pub async fn reset_expired_levels(self: Arc<Self>) {
        loop {
            let next = self.levels.lock().next_expiry();
            let expiry = async {
                match next {
                    Some(end) => tokio::time::sleep_until(end).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = expiry => {}
                () = self.overrides_changed.notified() => {}
            }
            let mut levels = self.levels.lock();
            levels.remove_expired(tokio::time::Instant::now());
            self.apply(&levels);
        }
    }

    /// Returns the matching log lines and the current levels. Blocks if `filter` selects the log file.
    ///
    /// # Errors
    /// Returns a message for the administrator if the log file cannot be read.
    pub fn page(&self, filter: &LogFilter) -> Result<LogPage, Text> {
        let page = if filter.is_file {
            let file = file::open().ok_or_else(|| text!("no readable log file"))?;
            file::page(&file, filter).map_err(|error| text!("failed to read the log file: {error}"))?
        } else {
            self.ring.page(filter)
        };
        let levels = self.levels.lock();
        Ok(LogPage {
            configured: levels.configured.clone(),
            overrides: levels.active_overrides(tokio::time::Instant::now()),
            file_bytes: file::size(),
            ..page
        })
    }

    fn apply(&self, levels: &Levels) {
        if let Ok(targets) = levels.targets() {
            let _ = self.filter.reload(targets);
        }
    }

    /// Blocks until all queued lines are written or `FLUSH_TIMEOUT` elapses.
    pub fn flush(&self) {
        let (done_tx, done_rx) = sync_channel(1);
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let mut message = WriterMessage::Flush(done_tx);
        while let Err(TrySendError::Full(returned)) = self.queue.try_send(message) {
            if Instant::now() > deadline {
                return;
            }
            message = returned;
            thread::sleep(Duration::from_millis(5));
        }
        let _ = done_rx.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }
}

fn run_writer(lines: &Receiver<WriterMessage>) {
    let mut stderr = io::stderr();
    while let Ok(message) = lines.recv() {
        match message {
            WriterMessage::Text(text) => {
                let _ = stderr.write_all(&text);
            }
            WriterMessage::Flush(done) => {
                let _ = done.send(());
            }
        }
    }
}

/// Creates a writer for each log line.
struct LogWriter(SyncSender<WriterMessage>);

/// Buffers one log line and queues it on drop.
struct LineWriter<'a> {
    queue: &'a SyncSender<WriterMessage>,
    text: Vec<u8>,
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter {
            queue: &self.0,
            text: Vec::new(),
        }
    }
}

impl Write for LineWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.text.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LineWriter<'_> {
    fn drop(&mut self) {
        let text = std::mem::take(&mut self.text);
        if !text.is_empty() && self.queue.try_send(WriterMessage::Text(text)).is_err() {
            crate::metrics::LOG_LINES_DROPPED.increment();
        }
    }
}
