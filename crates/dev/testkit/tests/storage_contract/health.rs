//! Database health diagnostics.

use storage::DatabaseKind;

use crate::Fixture;

on_every_database!(
    every_database_reports_its_state,
    slow_statements_are_listed_without_their_values,
    unavailable_database_is_reported_with_reason,
);

async fn every_database_reports_its_state(fx: Fixture) {
    fx.storage.hosts().add("one.example").await.unwrap();
    let health = fx.storage.diagnostics().run().await;
    let version = health.version.unwrap();
    assert!(version.contains(|ch: char| ch.is_ascii_digit()), "{version}");
    assert!(health.bytes.unwrap() > 0);
    let tables = health.tables.unwrap();
    let names: Vec<&str> = tables.iter().map(|table| table.name.as_str()).collect();
    assert!(
        names.contains(&"accounts") && names.contains(&"message_log"),
        "{names:?}"
    );
    let migrations = health.migrations.unwrap();
    assert!(
        migrations
            .iter()
            .any(|step| step.version == 1 && step.at > storage::time(0)),
        "{migrations:?}"
    );
    assert!(
        migrations.iter().all(|step| !step.name.starts_with("unknown")),
        "{migrations:?}"
    );
    assert_eq!((health.queue.rows, health.queue.write_error), (0, None));
    assert!(health.queue.rows_max > 0 && health.queue.bytes_max > 0);
    let main_pool = &health.pools[0];
    assert!(main_pool.open >= 1 && main_pool.open <= main_pool.max, "{main_pool:?}");
    assert!(main_pool.idle <= main_pool.open, "{main_pool:?}");
    let is_shared = fx.storage.kind() != DatabaseKind::Sqlite;
    assert_eq!(health.pools.len(), if is_shared { 2 } else { 1 });
    assert_eq!(health.shared.is_some(), is_shared);
    if let Some(shared) = health.shared {
        assert!(shared.connections.unwrap() >= 1);
        assert!(shared.connections_max.unwrap() > 1 && shared.node_max_connections > 1);
        assert_eq!(shared.is_read_only, Ok(false));
        assert!(
            shared.clock_ahead_millis.unwrap().abs() < 5_000,
            "the database runs on this machine"
        );
    }
}

async fn slow_statements_are_listed_without_their_values(fx: Fixture) {
    let diagnostics = fx.storage.diagnostics();
    diagnostics.set_slow_millis(60_000);
    fx.storage.hosts().find("quick.example").await.unwrap();
    assert_eq!(diagnostics.run().await.slow_statements, []);
    diagnostics.set_slow_millis(0);
    for _ in 0..3 {
        fx.storage.hosts().find("sesame.example").await.unwrap();
    }
    fx.storage.hosts().reseed("sesame.example").await.unwrap();
    let health = diagnostics.run().await;
    assert_eq!(health.slow_millis, 0);
    let found = health
        .slow_statements
        .iter()
        .find(|it| it.statement == "SELECT id FROM hosts WHERE domain = ?");
    let found = found.unwrap();
    assert!(
        found.count >= 3 && found.worst_micros > 0 && found.last_at > storage::time(0),
        "{found:?}"
    );
    let includes_transactions = health
        .slow_statements
        .iter()
        .any(|it| it.statement.starts_with("DELETE FROM hosts"));
    assert!(includes_transactions, "{:?}", health.slow_statements);
    assert!(
        health
            .slow_statements
            .is_sorted_by(|a, b| a.worst_micros >= b.worst_micros)
    );
    assert!(
        !format!("{:?}", health.slow_statements).contains("sesame"),
        "{:?}",
        health.slow_statements
    );
}

async fn unavailable_database_is_reported_with_reason(fx: Fixture) {
    fx.storage.close().await.unwrap();
    let health = fx.storage.diagnostics().run().await;
    for reason in [
        health.version.unwrap_err(),
        health.tables.unwrap_err(),
        health.migrations.unwrap_err(),
    ] {
        assert!(!reason.is_empty());
    }
}
