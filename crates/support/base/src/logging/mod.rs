//! Logging to standard error. It never blocks a task: lines go through a bounded queue to a separate thread. Lines that
//! do not fit are dropped and counted.
//!
//! | to find | look in |
//! |---|---|
//! | output to standard error | here |
//! | the latest lines, for the console | `ring`; older ones, if there is a log file: `file` |
//! | text of a line, and the filter | `line` |
//! | log levels | `levels` |
//! | request and response types | `query` |
//! | former names of log targets | `aliases` |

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

use i18n::{Text, quoted, text};
use levels::Levels;
use parking_lot::Mutex;
pub use query::{
    LOG_PAGE_MAX, LOG_TARGETS, LogFilter, LogLevel, LogLevelChange, LogLine, LogPage, SWITCHED_LEVELS_MAX,
    SwitchedLevel, is_log_target,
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

/// Maximum number of lines that wait to be written.
const QUEUE_MAX: usize = 8192;

/// Timeout for writing the last lines when the process ends.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle of the log: changes levels, returns the latest lines, and flushes the output.
pub struct Logs {
    filter: reload::Handle<Targets, Registry>,
    levels: Mutex<Levels>,
    /// Notified when a level was changed for a while.
    switched: Notify,
    ring: Ring,
    queue: SyncSender<Line>,
}

enum Line {
    Text(Vec<u8>),
    /// Answered when all earlier lines are written.
    Flush(SyncSender<()>),
}

impl Logs {
    /// Starts logging.
    ///
    /// # Errors
    /// The level is not valid, or logging has been started before.
    pub fn start(format: &str, level: &str) -> anyhow::Result<Self> {
        let (queue, lines) = sync_channel(QUEUE_MAX);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || write(&lines))?;
        let levels = Levels::new(level);
        let (filter, handle) = reload::Layer::new(levels.targets()?);
        let ring = Ring::default();
        let lines = fmt::layer().with_writer(LogWriter(queue.clone())).with_ansi(false);
        let lines = match format {
            "json" => lines.json().flatten_event(true).boxed(),
            _ => lines.boxed(),
        };
        // One filter for all layers. A filter attached to a layer would also drop the line after each check of the
        // `log` crate for a disabled level. sqlx makes such a check for every notice from PostgreSQL.
        tracing_subscriber::registry()
            .with(filter)
            .with(lines)
            .with(ring.clone())
            .try_init()?;
        Ok(Self {
            filter: handle,
            levels: Mutex::new(levels),
            switched: Notify::new(),
            ring,
            queue,
        })
    }

    /// Changes the configured level. Temporary changes stay.
    pub fn set_level(&self, level: &str) {
        let mut levels = self.levels.lock();
        level.clone_into(&mut levels.configured);
        self.apply(&levels);
    }

    /// Changes the log level of a part of the server for a while.
    ///
    /// # Errors
    /// A clause for the administrator, if the part or the level is not known.
    pub fn switch(&self, params: &LogLevelChange) -> Result<(), Text> {
        // Requests from other servers must be checked here, too.
        if !is_log_target(&params.target) {
            return Err(text!("it has no part {part}", part = quoted(&params.target)));
        }
        let mut levels = self.levels.lock();
        levels.switch(params, Instant::now().into())?;
        self.apply(&levels);
        drop(levels);
        self.switched.notify_one();
        Ok(())
    }

    /// Resets temporary levels when they expire. Never returns.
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
                () = self.switched.notified() => {}
            }
            let mut levels = self.levels.lock();
            levels.remove_expired(tokio::time::Instant::now());
            self.apply(&levels);
        }
    }

    /// Returns the requested log lines and the present levels. Blocking, if the filter asks for the log file.
    ///
    /// # Errors
    /// A clause for the administrator, if the log file cannot be read.
    pub fn page(&self, filter: &LogFilter) -> Result<LogPage, Text> {
        let page = if filter.is_file {
            let file = file::open().ok_or_else(|| text!("it has no log file that it can read"))?;
            file::page(&file, filter).map_err(|error| text!("its log file cannot be read: {error}"))?
        } else {
            self.ring.page(filter)
        };
        let levels = self.levels.lock();
        Ok(LogPage {
            configured: levels.configured.clone(),
            switched: levels.switched(tokio::time::Instant::now()),
            file_bytes: file::size(),
            ..page
        })
    }

    fn apply(&self, levels: &Levels) {
        if let Ok(targets) = levels.targets() {
            let _ = self.filter.reload(targets);
        }
    }

    /// Waits until all lines are written, or until a timeout.
    pub fn flush(&self) {
        let (done, is_done) = sync_channel(1);
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let mut line = Line::Flush(done);
        while let Err(TrySendError::Full(returned)) = self.queue.try_send(line) {
            if Instant::now() > deadline {
                return;
            }
            line = returned;
            thread::sleep(Duration::from_millis(5));
        }
        let _ = is_done.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }
}

fn write(lines: &Receiver<Line>) {
    let mut to = io::stderr();
    while let Ok(line) = lines.recv() {
        match line {
            Line::Text(text) => {
                let _ = to.write_all(&text);
            }
            Line::Flush(done) => {
                let _ = done.send(());
            }
        }
    }
}

/// Creates a writer for each log line.
struct LogWriter(SyncSender<Line>);

/// Collects one log line, and queues it when dropped.
struct LineWriter<'a> {
    queue: &'a SyncSender<Line>,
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
        if !text.is_empty() && self.queue.try_send(Line::Text(text)).is_err() {
            crate::metrics::LOG_LINES_DROPPED.increment();
        }
    }
}
