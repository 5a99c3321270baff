//! Multi-process access to one database, and durability when a process is killed.

use std::collections::HashSet;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use sqlx::{Connection as _, Executor as _, SqliteConnection};
use storage::{LogId, Options, Storage};

use crate::Fixture;

on_every_database!(
    inspecting_database_changes_nothing,
    concurrently_started_processes_migrate_once,
    killed_writer_loses_no_confirmed_message,
);

/// Kills the child process on drop, so that a failed test does not leak it.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn_helper(action: &str, url: &str) -> Guard {
    let mut command = Command::new(env!("CARGO_BIN_EXE_storage_process"));
    Guard(
        command
            .args([action, url])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap(),
    )
}

async fn inspecting_database_changes_nothing(fx: Fixture) {
    let empty = testkit::databases::fresh(fx.kind).await.unwrap();
    let options = Options::new(empty.url());
    for _ in 0..2 {
        let versions = Storage::inspect(&options).await.unwrap();
        assert!(
            versions.current_version == 0 && versions.latest_version > 0,
            "{versions:?}"
        );
    }
    Storage::open(&options).await.unwrap().close().await.unwrap();
    let versions = Storage::inspect(&options).await.unwrap();
    assert_eq!(versions.current_version, versions.latest_version);
}

async fn concurrently_started_processes_migrate_once(fx: Fixture) {
    // The fixture's database is already migrated, so use an empty one.
    let empty = testkit::databases::fresh(fx.kind).await.unwrap();
    let processes: Vec<_> = (0..5).map(|_| spawn_helper("open", empty.url())).collect();
    for mut process in processes {
        assert!(process.0.wait().unwrap().success());
    }
    assert!(spawn_helper("open", empty.url()).0.wait().unwrap().success());
}

#[tokio::test]
async fn opening_new_sqlite_file_waits_for_write_lock() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite:{}", directory.path().join("hearth.db").display());
    let mut other = SqliteConnection::connect(&format!("{url}?mode=rwc")).await.unwrap();
    other.execute("BEGIN IMMEDIATE").await.unwrap();

    let options = Options::new(url);
    let release = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        other.close().await.unwrap();
    };
    let (opened, ()) = tokio::join!(Storage::open(&options), release);
    opened.unwrap().close().await.unwrap();
}

async fn killed_writer_loses_no_confirmed_message(fx: Fixture) {
    let mut durable = HashSet::new();
    let mut acknowledged = HashSet::new();
    for round in 1..=5_usize {
        let mut writer = spawn_helper("write", fx.database.url());
        let mut lines = BufReader::new(writer.0.stdout.take().unwrap()).lines();
        let mut confirmed = 0;
        while confirmed < round * 150 {
            confirmed += usize::from(record_line(
                &lines.next().unwrap().unwrap(),
                &mut durable,
                &mut acknowledged,
            ));
        }
        writer.0.kill().unwrap();
        for line in lines {
            record_line(&line.unwrap(), &mut durable, &mut acknowledged);
        }
        writer.0.wait().unwrap();

        let juliet = fx.storage.accounts().find(fx.host, "juliet").await.unwrap().unwrap().id;
        let kept: HashSet<LogId> = fx.undelivered(juliet).await.iter().map(|row| row.id).collect();
        let missing: Vec<_> = durable
            .difference(&acknowledged)
            .filter(|id| !kept.contains(id))
            .collect();
        assert!(missing.is_empty(), "round {round}: {missing:?}");
    }
    assert!(durable.len() > 2_000, "{}", durable.len());
}

/// Records one line of the writer's output. Returns `true` if it reports a newly durable message.
fn record_line(line: &str, durable: &mut HashSet<LogId>, acknowledged: &mut HashSet<LogId>) -> bool {
    let (event, id) = line.split_once(' ').unwrap();
    let id = id.parse().unwrap();
    match event {
        "answered" => durable.insert(id),
        _ => {
            acknowledged.insert(id);
            false
        }
    }
}
