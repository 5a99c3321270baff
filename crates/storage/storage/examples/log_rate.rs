//! Measures the message log's write throughput and this process's CPU time per message.
//!
//! `cargo run --release -p storage --example log_rate -- [<database URL>] [<rows>] [<in flight>]`
//!
//! Defaults: a SQLite file in a temporary directory, 200,000 rows, 1,000 in flight. The CPU time includes SQLite's
//! work, but not that of a database server.

use std::sync::Arc;
use std::time::{Duration, Instant};

use storage::{AccountId, Credentials, LogId, Options, Storage, StorageError, StoredMessage};
use tokio::sync::{Semaphore, mpsc};

const ACCOUNTS: i64 = 400;
const STANZA_BYTES: usize = 450;

/// Point at which the simulated recipient acks a message.
#[derive(Clone, Copy)]
enum Acknowledged {
    /// Never: the row stays in the log.
    Never,
    /// After the row is committed.
    AfterCommit,
    /// Right after the append, as an online recipient would.
    Immediately,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut args = std::env::args().skip(1);
    let directory = tempfile::tempdir()?;
    let file = format!("sqlite:{}", directory.path().join("rate.db").display());
    let url = args.next().unwrap_or(file);
    let rows = args.next().map_or(Ok(200_000), |text| text.parse())?;
    let in_flight = args.next().map_or(Ok(1_000), |text| text.parse())?;

    let storage = Storage::open(&Options::new(url)).await?;
    let accounts = ensure_accounts(&storage).await?;
    println!("{rows} rows of {STANZA_BYTES} bytes to {ACCOUNTS} accounts, {in_flight} in flight");
    for (name, when) in [
        ("append, acknowledge immediately", Acknowledged::Immediately),
        ("append, acknowledge when written", Acknowledged::AfterCommit),
        ("append", Acknowledged::Never),
    ] {
        let started = Instant::now();
        let cpu = cpu_time()?;
        run(&storage, &accounts, rows, in_flight, when).await?;
        let wall = started.elapsed();
        let cpu = cpu_time()? - cpu;
        let rate = f64::from(rows) / wall.as_secs_f64();
        let cost = cpu.as_secs_f64() * 1e6 / f64::from(rows);
        println!("{name:34} {rate:>9.0} rows/s {cost:>7.1} CPU µs/row");
    }
    storage.close().await?;
    Ok(())
}

async fn ensure_accounts(storage: &Storage) -> Result<Vec<AccountId>, StorageError> {
    let host = storage.hosts().seed(&["capulet.example"]).await?[0].id;
    let mut accounts = Vec::new();
    for index in 0..ACCOUNTS {
        let name = format!("user{index}");
        let created = storage.accounts().create(host, &name, &Credentials::default()).await?;
        let found = storage.accounts().find(host, &name).await?.map(|account| account.id);
        accounts.extend(created.or(found));
    }
    Ok(accounts)
}

async fn run(
    storage: &Storage,
    accounts: &[AccountId],
    rows: u32,
    in_flight: usize,
    when: Acknowledged,
) -> Result<(), StorageError> {
    let permits = Arc::new(Semaphore::new(in_flight));
    let (sender, mut receiver) = mpsc::unbounded_channel::<(AccountId, LogId)>();
    let log = storage.log().clone();
    let ack_task = tokio::spawn(async move {
        let mut written = Vec::new();
        while receiver.recv_many(&mut written, 1_000).await > 0 {
            for (account, id) in written.drain(..) {
                log.acknowledge(account, [id]);
            }
        }
    });

    for (_, account) in (0..rows).zip(accounts.iter().cycle()) {
        let permit = Arc::clone(&permits)
            .acquire_owned()
            .await
            .map_err(|_| StorageError::Closed)?;
        let id = storage.log().next_id();
        let row = StoredMessage::received(*account, id, "romeo@montague.example/orchard", vec![b'x'; STANZA_BYTES]);
        let key = (*account, id);
        let sender = sender.clone();
        let acknowledge_when_written = matches!(when, Acknowledged::AfterCommit);
        storage.log().append_with_callback(row, Vec::new(), move |result| {
            if acknowledge_when_written && result.is_ok() {
                let _ = sender.send(key);
            }
            drop(permit);
        })?;
        if matches!(when, Acknowledged::Immediately) {
            storage.log().acknowledge(key.0, [key.1]);
        }
    }

    storage.log().flush().await?;
    drop(sender);
    let _ = ack_task.await;
    storage.log().flush().await
}

/// Returns the user and system CPU time that this process has consumed.
fn cpu_time() -> std::io::Result<Duration> {
    // Linux reports these times in hundredths of a second.
    const TICK: Duration = Duration::from_millis(10);
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |index: usize| fields.get(index).and_then(|text| text.parse::<u32>().ok()).unwrap_or(0);
    Ok(TICK * (ticks(11) + ticks(12)))
}
