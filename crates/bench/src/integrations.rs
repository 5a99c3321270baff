//! `bench integrations`: the cost of a message with a webhook for all messages, and with 100 rules.

use crate::client::Security;
use crate::hearth::{ServerSetup, program, target};
use crate::machine;
use crate::process::Server;
use crate::scenario::{RunContext, chat::Chat};
use crate::scram::client::KeyCache;
use anyhow::{Context as _, ensure};
use serde_json::json;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Timeout for the last events after a run.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Options of `bench integrations`.
#[derive(Debug, clap::Args)]
pub struct Integrations {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// The program of an earlier version, to compare with.
    #[arg(long)]
    earlier_bin: Option<PathBuf>,
    /// Messages per second. At a fixed rate, the webhook must keep up, so its whole work is in the measurement.
    #[arg(long, default_value_t = 5000)]
    rate: u32,
    /// Seconds of one measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Repetitions; the table shows the median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    Nothing,
    Webhook { has_texts: bool },
    Rules,
}

impl Integrations {
    /// Measures each setup in turn, with a new server each time, and prints the figures.
    pub fn execute(&self) -> anyhow::Result<()> {
        let program = program(self.server_bin.as_deref())?;
        let mut setups = vec![
            ("nothing configured", &program, Setup::Nothing),
            ("webhook", &program, Setup::Webhook { has_texts: false }),
            ("webhook with texts", &program, Setup::Webhook { has_texts: true }),
            ("100 rules", &program, Setup::Rules),
        ];
        setups.extend(
            self.earlier_bin
                .iter()
                .map(|it| ("earlier version", it, Setup::Nothing)),
        );
        let (mut costs, mut keys) = (vec![Vec::new(); setups.len()], KeyCache::default());
        for _ in 0..self.rounds {
            for ((_, program, setup), costs) in setups.iter().zip(&mut costs) {
                costs.push(self.measure(program, *setup, &mut keys)?);
            }
        }
        costs.iter_mut().for_each(|costs| costs.sort_by(f64::total_cmp));
        let median = |costs: &Vec<f64>| costs[costs.len() / 2];
        println!(
            "CPU µs for a message that is archived and acknowledged, at {} a second",
            self.rate
        );
        for ((name, ..), own) in setups.iter().zip(&costs) {
            let (cost, ratio) = (median(own), median(own) / median(&costs[0]));
            println!(
                "  {name:20} {cost:7.1} {ratio:5.2}×   ({:.1} to {:.1})",
                own[0],
                own[own.len() - 1]
            );
        }
        println!("{}", machine::description());
        Ok(())
    }

    /// CPU time of the server for a message, in microseconds.
    fn measure(&self, program: &Path, setup: Setup, keys: &mut KeyCache) -> anyhow::Result<f64> {
        let chat = Chat {
            rate: Some(self.rate),
            sm: true,
            store: true,
            seconds: self.seconds,
            warm_up: self.seconds.min(2.0),
            ..Chat::default()
        };
        let server = ServerSetup::build(program, "hearth", None)?;
        server.import(chat.sessions)?;
        let (child, events) = (server.start()?, Arc::default());
        let mut control = server.control()?;
        match setup {
            Setup::Nothing => {}
            Setup::Webhook { has_texts } => {
                let webhook = json!({"url": receive(&events)?, "types": ["message.*"], "texts": has_texts});
                control.put("webhooks/all", &webhook)?;
            }
            Setup::Rules => (0..100).try_for_each(|number| control.put(&format!("rules/{number}"), &rule(number)))?,
        }
        let report = chat.run(&mut RunContext {
            target: &target(vec![server.address(Security::Direct)], Security::Direct),
            server: &Server {
                pids: vec![child.pid()],
                database: None,
            },
            keys,
        })?;
        let deliveries = report.deliveries.context("the chat has no counts")?;
        ensure!(deliveries.lost == 0, "{} messages were lost", deliveries.lost);
        let started = Instant::now();
        while matches!(setup, Setup::Webhook { .. }) && events.load(Ordering::Relaxed) < deliveries.sent {
            ensure!(started.elapsed() < TIMEOUT, "the webhook has not got all events");
            std::thread::sleep(Duration::from_millis(50));
        }
        if started.elapsed() > Duration::from_secs(1) {
            eprintln!(
                "the webhook was {:.1?} behind, so its figure is too low: lower --rate",
                started.elapsed()
            );
        }
        report.cpu_each().context("no message has arrived")
    }
}

/// Rules of all kinds that no message of the chat matches. Half of them must read each text.
fn rule(number: usize) -> serde_json::Value {
    let words: Vec<_> = (0..10).map(|word| format!("word{number}x{word}")).collect();
    match number % 4 {
        0 => json!({"actions": ["message"], "from": [format!("other{number}@localhost")], "to": ["local"]}),
        1 => json!({"actions": ["message"], "from": ["localhost"], "to": [format!("domain{number}.example")]}),
        2 => json!({"actions": ["message"], "words": words, "effect": "mask"}),
        _ => json!({"actions": ["message"], "words": words, "links": true, "allowed_links": ["example.org"]}),
    }
}

/// Starts a receiver that counts events. Returns its address.
fn receive(events: &Arc<AtomicU64>) -> std::io::Result<String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (url, events) = (format!("http://{}/", listener.local_addr()?), events.clone());
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| _ = answer(&stream, &events));
    });
    Ok(url)
}

fn answer(mut stream: &TcpStream, events: &AtomicU64) -> Option<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = reader
            .by_ref()
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let length = head
            .filter_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
            .last()?;
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        events.fetch_add(
            memchr::memmem::find_iter(&body, b"\"message.sent\"").count() as u64,
            Ordering::Relaxed,
        );
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").ok()?;
    }
}
