//! Helper binary for the tests in `processes.rs`.
//!
//! - `open <url>` opens the storage and exits.
//! - `write <url>` writes messages until killed. It prints `answered <id>` once a message is durable. Every other
//!   message is then acknowledged, right after printing `acknowledged <id>`.

use std::io::Write;

use anyhow::{Context, Result, bail};
use storage::{Credentials, Options, Storage, StoredMessage};

/// Number of concurrent writes.
const IN_FLIGHT: usize = 50;

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let command = args.next().context("usage: storage_process open|write URL")?;
    let url = args.next().context("usage: storage_process open|write URL")?;
    let storage = Storage::open(&Options::new(url)).await?;
    match command.as_str() {
        "open" => Ok(storage.close().await?),
        "write" => write(&storage).await,
        other => bail!("unknown command {other}"),
    }
}

async fn write(storage: &Storage) -> Result<()> {
    let host = storage.hosts().seed(&["capulet.example"]).await?[0].id;
    let found = storage.accounts().find(host, "juliet").await?.map(|account| account.id);
    let account = match found {
        Some(account) => account,
        None => storage
            .accounts()
            .create(host, "juliet", &Credentials::default())
            .await?
            .context("account already exists")?,
    };
    let writers: Vec<_> = (0..IN_FLIGHT)
        .map(|_| tokio::spawn(write_forever(storage.clone(), account)))
        .collect();
    for writer in writers {
        writer.await??;
    }
    Ok(())
}

async fn write_forever(storage: Storage, account: storage::AccountId) -> Result<()> {
    for round in 0_u64.. {
        let id = storage.log().next_id();
        let stanza = format!("<message id='{id}'/>");
        let row = StoredMessage::received(account, id, "romeo@montague.example", stanza);
        storage.log().append(row)?.await?;
        print_line("answered", id)?;
        if round % 2 == 0 {
            print_line("acknowledged", id)?;
            storage.log().acknowledge(account, [id]);
        }
    }
    Ok(())
}

/// Prints a line in a single write, so that a killed process leaves no partial line.
fn print_line(event: &str, id: storage::LogId) -> Result<()> {
    std::io::stdout()
        .lock()
        .write_all(format!("{event} {id}\n").as_bytes())
        .context("failed to write to stdout")
}
