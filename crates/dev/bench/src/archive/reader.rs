//! A client that fetches archive pages sequentially and times them.

use super::queries::Query;
use crate::client::{Fleet, Goal, Security, SessionHandler, Sessions};
use crate::hearth::{ServerSetup, target};
use crate::histogram::Histogram;
use crate::process::{ServerProcesses, own_cpu};
use crate::report::Report;
use crate::scan;
use crate::scenario::{close_all, ensure_no_failure, log_in_all};
use crate::scram::client::KeyCache;
use crate::wire::{EventLoop, Writers};
use anyhow::ensure;
use std::time::{Duration, Instant};

/// Number of untimed requests per query.
const WARM_UP_PAGES: usize = 10;
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the server and runs each query `pages` times, passing the query's index and result to `on_result`.
pub(super) fn read_pages(
    setup: &ServerSetup,
    queries: &[Query],
    pages: usize,
    mut on_result: impl FnMut(usize, anyhow::Result<Report>),
) -> anyhow::Result<()> {
    let child = setup.start()?;
    let server = ServerProcesses {
        pids: vec![child.pid()],
        database: None,
    };
    let target = target(vec![setup.address(Security::Direct)], Security::Direct);
    let mut keys = KeyCache::default();
    for (index, query) in queries.iter().enumerate() {
        eprintln!("{}", query.name);
        let mut event_loop = EventLoop::new()?;
        let mut fleet = Fleet::new(&target, &mut keys, 1, 1, Reader::default())?;
        let goal = Goal::Available {
            stream_management: false,
        };
        log_in_all(&mut event_loop, &mut fleet, 1, goal)?;
        on_result(index, measure(&mut event_loop, &mut fleet, &server, query, pages));
        close_all(&mut event_loop, &mut fleet, 1)?;
    }
    Ok(())
}

fn measure(
    event_loop: &mut EventLoop,
    fleet: &mut Fleet<'_, Reader>,
    server: &ServerProcesses,
    query: &Query,
    pages: usize,
) -> anyhow::Result<Report> {
    for _ in 0..WARM_UP_PAGES {
        fetch_page(event_loop, fleet, query)?;
    }
    let mut latency = Histogram::default();
    let cpu_before = server.cpu()?;
    let own_cpu_before = own_cpu()?;
    let started = Instant::now();
    for _ in 0..pages {
        latency.record_time(fetch_page(event_loop, fleet, query)?);
    }
    let elapsed = started.elapsed();
    let cpu_after = server.cpu()?;
    Ok(Report {
        scenario: query.name.to_owned(),
        unit: Some("page"),
        count: latency.total(),
        elapsed,
        cpu: cpu_after.zip(cpu_before).map(|(after, before)| after - before),
        own_cpu: own_cpu()? - own_cpu_before,
        latency,
        ..Report::default()
    })
}

/// Fetches one page and returns the latency.
fn fetch_page(event_loop: &mut EventLoop, fleet: &mut Fleet<'_, Reader>, query: &Query) -> anyhow::Result<Duration> {
    let started = Instant::now();
    fleet.run_action(event_loop, |reader, sessions, out| {
        *reader = Reader::default();
        sessions.send(0, out, |outbox| outbox.extend_from_slice(query.stanza.as_bytes()));
    });
    while fleet.handler.response.is_none() {
        event_loop.run_once(fleet, Some(Duration::from_millis(100)))?;
        ensure_no_failure(&fleet.failures)?;
        ensure!(started.elapsed() < PAGE_TIMEOUT, "timed out waiting for a page");
    }
    let latency = started.elapsed();
    let response = fleet.handler.response.take().unwrap_or_default();
    let messages = fleet.handler.messages;
    ensure!(
        scan::attribute(&response, b"type") == Some(b"result") && (messages == 0) == query.expects_no_results,
        "unexpected page with {messages} messages: {}",
        String::from_utf8_lossy(&response)
    );
    Ok(latency)
}

/// Collects the results of the query in flight.
#[derive(Debug, Default)]
struct Reader {
    messages: usize,
    /// The IQ response, which follows the messages and completes the page.
    response: Option<Vec<u8>>,
}

impl SessionHandler for Reader {
    fn on_ready(&mut self, _account: usize, _sessions: &mut Sessions, _out: &mut Writers) {}

    fn on_closed(&mut self, _account: usize, _was_ready: bool) {}

    fn on_message(&mut self, _account: usize, _stanza: &[u8], _sessions: &mut Sessions, _out: &mut Writers) {
        self.messages += 1;
    }

    fn on_iq(&mut self, _account: usize, stanza: &[u8]) {
        if scan::attribute(stanza, b"id") == Some(b"page") {
            self.response = Some(stanza.to_vec());
        }
    }
}
