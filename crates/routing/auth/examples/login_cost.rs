//! Measures the server's CPU time for a SCRAM login: `cargo run --release -p auth --example login_cost`.
//!
//! The measurement covers the whole process, including database threads, but excludes client-side work.

use std::sync::Arc;
use std::time::Duration;

use auth::{Authenticator, ConnectionInfo, Exchange, LoginKind, Settings, Step, SystemRandom};
use protocol::sasl::scram::{ChannelContext, Client, ClientFirst, DerivedKeys, Hash, Keys};
use protocol::sasl::{Channel, ChannelBinding};
use storage::{HostId, Options, Storage, SystemClock};

const LOGINS: u32 = 20_000;
const EXPORTER: [u8; 32] = [7; 32];

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("failed to start the runtime").block_on(measure());
}

async fn measure() {
    println!(
        "{:>6.2} µs  SCRAM parsing and hashing only",
        micros(measure_scram_only())
    );
    let directory = std::env::temp_dir().join(format!("login_cost-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("failed to create the temporary directory");
    let url = format!("sqlite:{}", directory.join("hearth.db").display());
    let storage = Storage::open(&Options::new(url))
        .await
        .expect("failed to open the database");
    let settings = Settings {
        iterations: 1,
        failures_per_address: u32::MAX,
        ..Settings::default()
    };
    let settings = Settings {
        account_delay: Duration::ZERO,
        ..settings
    };
    let authenticator = Authenticator::new(
        storage.clone(),
        settings,
        None,
        Arc::new(SystemClock),
        Arc::new(SystemRandom),
    )
    .await;
    let authenticator = authenticator.expect("failed to create the authenticator");
    let host = storage
        .hosts()
        .add("example.org")
        .await
        .expect("failed to add the host");
    let credentials = authenticator
        .derive_credentials("pencil")
        .await
        .expect("failed to derive credentials");
    for user in 0..1_000 {
        let created = storage
            .accounts()
            .create(host, &format!("user{user}"), &credentials)
            .await;
        created
            .expect("failed to create an account")
            .expect("account already exists");
    }
    for round in 1..=3 {
        println!("round {round}");
        println!(
            "{:>6.2} µs  to read an account with its keys",
            micros(measure_reads(&storage, host).await)
        );
        for (prefix, label) in [("user", "existing account"), ("nobody", "nonexistent account")] {
            let [first, last] = measure_logins(&authenticator, prefix).await.map(micros);
            println!(
                "{:>6.2} µs  {label}: {first:.2} for the first message, {last:.2} for the last",
                first + last
            );
        }
    }
    storage.close().await.expect("failed to close the database");
    std::fs::remove_dir_all(&directory).expect("failed to remove the temporary directory");
}

fn client(user: &str) -> Client {
    Client::new(Hash::Sha256, user, "fyko+d2lbbFgONRv9qkxdawL")
        .with_channel_binding(ChannelBinding::TlsExporter, &EXPORTER)
}

/// Measures the CPU time of `LOGINS` account lookups.
async fn measure_reads(storage: &Storage, host: HostId) -> Duration {
    let names: Vec<_> = (0..LOGINS).map(|login| format!("user{}", login % 1_000)).collect();
    let start = cpu_time();
    for name in &names {
        let found = storage.accounts().login_data(host, name, false).await;
        assert!(found.is_ok_and(|found| found.is_some()));
    }
    cpu_time() - start
}

/// Measures the CPU time spent on client-first and client-final messages in `LOGINS` logins across 1,000 usernames.
async fn measure_logins(authenticator: &Authenticator, prefix: &str) -> [Duration; 2] {
    let connection = ConnectionInfo {
        host: "example.org".to_owned(),
        encrypted: true,
        allows_plaintext: false,
        is_legacy_web_sasl: false,
        notes: auth::AttemptNotes::default(),
        tls_version: Some(0x0304),
        tls_exporter: Some(EXPORTER),
        tls_server_end_point: Some(vec![9; 32]),
        client_certificate: None,
        kind: LoginKind::Xmpp,
        address: [192, 0, 2, 1].into(),
        port: 50_000,
        software: None,
    };
    let clients: Vec<_> = (0..LOGINS)
        .map(|login| client(&format!("{prefix}{}", login % 1_000)))
        .collect();
    let firsts: Vec<_> = clients.iter().map(Client::first_message).collect();
    let mut challenges = Vec::with_capacity(clients.len());
    let start = cpu_time();
    for first in &firsts {
        let step = authenticator
            .start(&connection, "SCRAM-SHA-256-PLUS", Some(first.as_bytes()))
            .await;
        let Step::Challenge(challenge, exchange) = step else {
            panic!("expected a challenge")
        };
        challenges.push((challenge, exchange));
    }
    let first_messages = cpu_time() - start;
    let responses: Vec<(String, Box<Exchange>)> = clients
        .iter()
        .zip(challenges)
        .map(|(client, (challenge, exchange))| {
            let challenge = String::from_utf8(challenge).expect("challenges are ASCII");
            (
                client
                    .respond(&challenge, "pencil")
                    .expect("the challenge is well-formed")
                    .0,
                exchange,
            )
        })
        .collect();
    let start = cpu_time();
    for (response, exchange) in responses {
        drop(exchange.respond(response.as_bytes()).await);
    }
    [first_messages, cpu_time() - start]
}

/// Measures the CPU time of SCRAM parsing and hashing, excluding the database, settings and lockout tracking.
fn measure_scram_only() -> Duration {
    let derived = DerivedKeys::from_password(Hash::Sha256, "pencil", &[1; 16], 1);
    let keys = Keys {
        salt: &[1; 16],
        iterations: 1,
        stored_key: &derived.stored_key,
        server_key: &derived.server_key,
    };
    let channel = Channel {
        tls_exporter: Some(&EXPORTER),
        tls_server_end_point: None,
    };
    let context = ChannelContext {
        plus: true,
        plus_offered: true,
        channel,
    };
    let client = client("user");
    let first = client.first_message();
    let challenge = || {
        let first = ClientFirst::parse(first.as_bytes(), context).expect("the client-first message is well-formed");
        first.challenge(Hash::Sha256, &keys, "3rfcNHYJY1ZVvWVs7j012345", "")
    };
    let (response, _) = client
        .respond(&challenge().0, "pencil")
        .expect("the challenge is well-formed");
    let start = cpu_time();
    for _ in 0..LOGINS {
        let (_, exchange) = challenge();
        exchange.finish(response.as_bytes()).expect("the password is correct");
    }
    cpu_time() - start
}

/// Converts a total to microseconds per login.
fn micros(total: Duration) -> f64 {
    total.as_secs_f64() * 1e6 / f64::from(LOGINS)
}

/// Returns the CPU time consumed by all threads in this process.
fn cpu_time() -> Duration {
    let tasks = std::fs::read_dir("/proc/self/task").expect("this benchmark requires Linux procfs");
    let nanos = tasks.flatten().filter_map(|task| {
        let schedstat = std::fs::read_to_string(task.path().join("schedstat")).ok()?;
        schedstat.split(' ').next()?.parse::<u64>().ok()
    });
    Duration::from_nanos(nanos.sum())
}
