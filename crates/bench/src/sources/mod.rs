//! `bench sources`: the cost of a login with a token of an issuer, and the latency of logins during a comparison with a
//! source of accounts.

mod service;

use crate::client::{Mechanism, Security, Target};
use crate::hearth::{Control, ServerSetup, program, target};
use crate::histogram::Histogram;
use crate::machine;
use crate::process::Server;
use crate::report::Report;
use crate::scenario::{RunContext, login::Login};
use crate::scram::client::KeyCache;
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use service::{AUDIENCE, Service};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Interval of the question whether a comparison has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Timeout for a comparison.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Kinds of logins during a comparison. Only the last one creates an account, which is a write.
const KINDS: [&str; 3] = ["local account", "person of the source", "the same, first login"];

/// Options of `bench sources`.
#[derive(Debug, clap::Args)]
pub struct Sources {
    /// The server's program. Default: `hearth` in the directory of this program.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of people in the source.
    #[arg(long, default_value_t = 20_000)]
    people: usize,
    /// Number of accounts of each kind that log in.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    accounts: u16,
    /// Logins per second of each kind during a comparison. First logins have a fifth of it.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(5..))]
    rate: u32,
    /// Seconds of one round of logins.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of rounds, and of comparisons without changes.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// A server, and the service with its sources.
struct Run<'a> {
    options: &'a Sources,
    service: &'a Service,
    server: Server,
    target: Target,
}

impl Sources {
    /// Measures both on one server, and prints the figures.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(
            self.people >= self.accounts.into(),
            "--people must not be less than --accounts"
        );
        let setup = ServerSetup::build(&program(self.server_bin.as_deref())?, "hearth", None)?;
        setup.import(self.accounts.into())?;
        let (service, child) = (Service::start(self.people)?, setup.start()?);
        let run = Run {
            options: self,
            service: &service,
            server: Server {
                pids: vec![child.pid()],
                database: None,
            },
            target: target(vec![setup.address(Security::Direct)], Security::Direct),
        };
        // Tokens come first: with a source that checks passwords, the host does not offer SCRAM.
        run.measure_tokens(&mut setup.control()?)?;
        run.measure_comparisons(&mut setup.control()?)?;
        println!("{}", machine::description());
        Ok(())
    }
}

impl Run<'_> {
    /// The mechanisms take turns, so that a change in the load of the machine meets all of them.
    fn measure_tokens(&self, control: &mut Control) -> anyhow::Result<()> {
        let url = &self.service.url;
        let settings = json!({"issuer": url, "keys_url": url, "audience": AUDIENCE, "hide_scram": "false"});
        control.set_source("jwt", &settings)?;
        let targets = [
            self.target.clone(),
            self.with_tokens("RS256")?,
            self.with_tokens("ES256")?,
        ];
        let mut costs = [const { Vec::new() }; 3];
        for _ in 0..self.options.rounds {
            for (target, costs) in targets.iter().zip(&mut costs) {
                costs.push(
                    self.log_in(target, self.options.seconds)?
                        .cpu_each()
                        .context("nobody has logged in")?,
                );
            }
        }
        let [scram, rs256, es256] = costs.map(|mut costs| {
            costs.sort_by(f64::total_cmp);
            costs[costs.len() / 2]
        });
        println!("server CPU of a login by SCRAM {scram:>7.0} µs (median of the rounds)");
        for (name, cost) in [("RS256", rs256), ("ES256", es256)] {
            println!(
                "the same with a token, {name}   {cost:>7.0} µs, ratio {:.2} (target: 1.00)",
                cost / scram
            );
        }
        Ok(())
    }

    fn with_tokens(&self, algorithm: &str) -> anyhow::Result<Target> {
        let tokens = (0..self.options.accounts).map(|number| self.service.token(algorithm, &format!("holder{number}")));
        Ok(self.target_of("holder", Mechanism::OAuthBearer(tokens.collect::<Result<_, _>>()?)))
    }

    fn target_of(&self, prefix: &str, mechanism: Mechanism) -> Target {
        let mut target = self.target.clone();
        (target.accounts.user, target.accounts.mechanism) = (format!("{prefix}{{n}}"), mechanism);
        target
    }

    /// Logs in as fast as possible. The warm-up creates the accounts of a source.
    fn log_in(&self, target: &Target, seconds: f64) -> anyhow::Result<Report> {
        let login = Login {
            accounts: self.options.accounts.into(),
            seconds,
            ..Login::default()
        };
        let (server, keys) = (&self.server, &mut KeyCache::default());
        login.run(&mut RunContext { target, server, keys })
    }

    fn measure_comparisons(&self, control: &mut Control) -> anyhow::Result<()> {
        // Without a list, so that the logins without a comparison meet the same source.
        control.set_source("http", &json!({"url": self.service.url}))?;
        next_report(control, &Value::Null)?;
        for prefix in ["user", "person"] {
            self.log_in(&self.target_of(prefix, Mechanism::Plain), 0.0)?;
        }
        println!("\n{:46} logins   p50 ms   p99 ms   max ms", "logins by PLAIN");
        let idle = Duration::from_secs_f64(self.options.seconds) * self.options.rounds;
        let (_, latencies) = self.log_in_during(&["user", "person", "newcomer"], || {
            std::thread::sleep(idle);
            Ok(())
        })?;
        print_latencies("without a comparison", &latencies);

        let (took, latencies) = self.compare(control, &["user", "person", "newer"], |control| {
            control.set_source("http", &json!({"lists_users": "true"}))
        })?;
        let title = format!("first comparison of {} people: {took:.2?}", self.options.people);
        print_latencies(&title, &latencies);

        let (mut total, mut sums) = (Duration::ZERO, vec![Histogram::default(); 2]);
        for _ in 0..self.options.rounds {
            let (took, latencies) =
                self.compare(control, &["user", "person"], |control| control.compare_source("http"))?;
            sums.iter_mut().zip(&latencies).for_each(|(sum, more)| sum.add(more));
            total += took;
        }
        let mean = total / self.options.rounds;
        print_latencies(&format!("comparison without changes: {mean:.2?}"), &sums);
        Ok(())
    }

    /// Lets `request` cause a comparison. Returns its duration, and the latencies of logins meanwhile.
    fn compare(
        &self,
        control: &mut Control,
        prefixes: &[&str],
        request: impl FnOnce(&mut Control) -> anyhow::Result<()>,
    ) -> anyhow::Result<(Duration, Vec<Histogram>)> {
        let probes = || self.service.probes.load(Ordering::Relaxed);
        let (last, before, asked) = (control.last_comparison("http")?, probes(), Instant::now());
        request(control)?;
        // The server starts it up to a second later. Logins in that time would improve the figures.
        while probes() == before {
            ensure!(asked.elapsed() < TIMEOUT, "the comparison does not start");
            std::thread::sleep(Duration::from_millis(1));
        }
        self.log_in_during(prefixes, || {
            let report = next_report(control, &last)?;
            let has_all = report["people_count"].as_u64() >= Some(self.options.people as u64);
            ensure!(
                has_all && report["problems"] == json!([]),
                "the comparison has failed: {report}"
            );
            Ok(())
        })
    }

    /// Logs in at a steady rate while `work` runs, with one prefix of names for each of the first [`KINDS`]. Returns
    /// the duration of the work, and the latencies of each kind.
    fn log_in_during(
        &self,
        prefixes: &[&str],
        work: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<(Duration, Vec<Histogram>)> {
        let (is_over, began) = (&AtomicBool::new(false), Instant::now());
        let log_in = &|prefix: &str| {
            let (accounts, rate) = match prefix.starts_with("new") {
                // Enough names that none comes twice.
                true => (100_000, self.options.rate / 5),
                false => (self.options.accounts.into(), self.options.rate),
            };
            // A login that is held up must not delay the start of the next ones.
            let login = Login {
                accounts,
                in_flight: accounts,
                rate: Some(rate),
                ..Login::default()
            };
            let (target, keys) = (&self.target_of(prefix, Mechanism::Plain), &mut KeyCache::default());
            login.run_until(
                &mut RunContext {
                    target,
                    server: &self.server,
                    keys,
                },
                is_over,
            )
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = prefixes
                .iter()
                .map(|prefix| scope.spawn(move || log_in(prefix)))
                .collect();
            let took = work().map(|()| began.elapsed());
            is_over.store(true, Ordering::Relaxed);
            let reports = threads
                .into_iter()
                .map(|thread| thread.join().expect("logins do not panic"));
            let latencies: anyhow::Result<_> = reports.map(|report| Ok(report?.latency)).collect();
            Ok((took?, latencies?))
        })
    }
}

/// Waits for the report that follows `last`.
fn next_report(control: &mut Control, last: &Value) -> anyhow::Result<Value> {
    let began = Instant::now();
    loop {
        let report = control.last_comparison("http")?;
        if report != *last {
            return Ok(report);
        }
        ensure!(began.elapsed() < TIMEOUT, "the comparison does not end");
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn print_latencies(title: &str, latencies: &[Histogram]) {
    println!("{title}");
    for (kind, latency) in KINDS.iter().zip(latencies) {
        let [p50, p99, max] = [500, 990, 1000].map(|share| latency.millis_at(share).unwrap_or(f64::NAN));
        println!("  {kind:44} {:>6} {p50:>8.1} {p99:>8.1} {max:>8.1}", latency.total());
    }
}
