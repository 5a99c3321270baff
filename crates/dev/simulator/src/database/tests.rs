//! A wrong model would blame the server for the database's mistakes, or never show it a fault.

use futures_util::FutureExt as _;
use storage::virtual_database::Datum;
use tempfile::TempDir;

use super::*;

const INCREMENT: &str = "UPDATE counter SET value = value + 1";

struct Client(Box<dyn VirtualConnection>);

impl Client {
    async fn run(&mut self, sql: &str) -> Result<Output, VirtualError> {
        let statement = Statement {
            sql: sql.to_owned(),
            parameters: Vec::new(),
        };
        self.0.execute(statement).await
    }

    async fn counter(&mut self) -> Result<Datum> {
        Ok(self.run("SELECT value FROM counter").await?.rows[0][0].clone())
    }
}

async fn set_up() -> Result<(Database, Client, TempDir)> {
    let directory = tempfile::tempdir()?;
    let database = Database::create(&directory.path().join("db"), &Environment::new(1), Handle::current())?;
    let mut client = Client(database.connect(0).await?);
    client
        .run("CREATE TABLE counter (value); INSERT INTO counter VALUES (0)")
        .await?;
    Ok((database, client, directory))
}

#[tokio::test(start_paused = true)]
async fn idle_transaction_blocks_nobody_and_commits_unless_it_read_stale_data() -> Result<()> {
    for reads_counter in [false, true] {
        let (database, mut idle, _directory) = set_up().await?;
        let mut other = Client(database.connect(0).await?);
        idle.run("BEGIN").await?;
        idle.run(INCREMENT).await?;
        if reads_counter {
            assert_eq!(idle.counter().await?, Datum::Int(1));
        }

        assert_eq!(other.counter().await?, Datum::Int(0));
        other.run(INCREMENT).await?;
        assert_eq!(idle.run("COMMIT").await.is_err(), reads_counter);
        assert_eq!(other.counter().await?, Datum::Int(if reads_counter { 1 } else { 2 }));
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn abandoned_statement_still_takes_effect() -> Result<()> {
    let (database, mut client, _directory) = set_up().await?;
    assert!(client.run(INCREMENT).now_or_never().is_none());
    drop(client);
    assert_eq!(Client(database.connect(0).await?).counter().await?, Datum::Int(1));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn failover_loses_only_commits_made_during_replication_lag() -> Result<()> {
    for (lags, expected) in [(false, 2), (true, 1)] {
        let (database, mut client, _directory) = set_up().await?;
        client.run(INCREMENT).await?;
        if lags {
            database.on_injected(Fault::ReplicationLag)?;
        }
        client.run(INCREMENT).await?;

        database.on_injected(Fault::DatabaseFailover)?;
        assert_eq!(client.run(INCREMENT).await, Err(VirtualError::Disconnected));
        database.on_healed(Fault::DatabaseFailover)?;
        assert_eq!(database.connect(0).await?.timeline(), None);
        assert_eq!(
            Client(database.connect(1).await?).counter().await?,
            Datum::Int(expected)
        );
    }
    Ok(())
}
