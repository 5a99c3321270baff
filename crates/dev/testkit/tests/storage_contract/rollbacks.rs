//! Transactions that the database rolls back, simulated with triggers.

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use storage::{StorageError, StoredMessage};
use testkit::databases::Kind;

use crate::Fixture;

/// Enough messages to need more than one write transaction.
const MESSAGE_COUNT: usize = 2_100;
/// The sender whose messages the trigger rejects.
const REJECTED_PEER: &str = "tybalt@capulet.example";

#[tokio::test]
#[ignore = "needs a database server"]
async fn close_retries_after_deadlock_on_postgres() {
    let trigger = "CREATE SEQUENCE tries; \
                CREATE FUNCTION collide() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
                IF nextval('tries') <= 3 THEN RAISE 'deadlock' USING ERRCODE = '40P01'; END IF; \
                RETURN NEW; END $$; \
                CREATE TRIGGER collide BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION collide()";
    expect_written_on_close(Kind::Postgres, &[trigger]).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn close_retries_after_deadlock_on_mysql() {
    // A session variable survives the rollback, and the writer keeps its connection after a deadlock.
    let trigger = "CREATE TRIGGER collide BEFORE INSERT ON message_log FOR EACH ROW \
                IF (@tries := COALESCE(@tries, 0) + 1) <= 3 \
                THEN SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213; END IF";
    expect_written_on_close(Kind::Mysql, &[trigger]).await;
}

/// Checks that `close` retries after a deadlock. It may give up after one attempt only if the database is unavailable.
async fn expect_written_on_close(kind: Kind, triggers: &[&str]) {
    let fx = Fixture::new(kind).await;
    let juliet = fx.account("juliet").await;
    execute(&fx, triggers).await;
    let node = fx.open_again(|_| {}).await;
    let row = fx.message(juliet, "last words");
    let appended = node.log().append(row.clone()).unwrap();
    node.close().await.unwrap();
    appended.await.unwrap();
    assert_eq!(fx.undelivered(juliet).await, [row]);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn close_reports_unwritten_messages_on_postgres() {
    let trigger = format!(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         IF NEW.peer = '{REJECTED_PEER}' THEN RAISE 'away' USING ERRCODE = '53100'; END IF; \
         RETURN NEW; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION refuse()"
    );
    expect_error_on_close(Kind::Postgres, trigger).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn close_reports_unwritten_messages_on_mysql() {
    let trigger = format!(
        "CREATE TRIGGER refuse BEFORE INSERT ON message_log FOR EACH ROW \
         IF NEW.peer = '{REJECTED_PEER}' THEN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1021; END IF"
    );
    expect_error_on_close(Kind::Mysql, trigger).await;
}

async fn expect_error_on_close(kind: Kind, trigger: String) {
    let fx = Fixture::new(kind).await;
    let juliet = fx.account("juliet").await;
    execute(&fx, &[&trigger]).await;
    let node = fx.open_again(|_| {}).await;
    let lost = StoredMessage {
        peer: REJECTED_PEER.to_owned(),
        ..fx.message(juliet, "lost")
    };
    let lost = node.log().append(lost).unwrap();
    let others: Vec<_> = (0..MESSAGE_COUNT)
        .map(|number| node.log().append(fx.message(juliet, &number.to_string())).unwrap())
        .collect();
    let closed = node.close().await;
    assert!(matches!(closed, Err(StorageError::Unavailable(_))), "{closed:?}");
    lost.await.unwrap_err();
    // Only the second of the two transactions succeeded.
    let mut written = 0;
    for other in others {
        written += usize::from(other.await.is_ok());
    }
    assert!((1..MESSAGE_COUNT).contains(&written), "{written}");
    assert_eq!(fx.undelivered(juliet).await.len(), written);
}

async fn execute(fx: &Fixture, statements: &[&str]) {
    for statement in statements {
        let statement = sqlx::AssertSqlSafe((*statement).to_owned());
        match fx.kind {
            Kind::Postgres => {
                let mut connection = PgConnection::connect(fx.database.url()).await.unwrap();
                connection.execute(statement).await.map(drop)
            }
            Kind::Mysql => {
                let mut connection = MySqlConnection::connect(fx.database.url()).await.unwrap();
                connection.execute(statement).await.map(drop)
            }
            Kind::Sqlite => unreachable!("SQLite has no concurrent writers"),
        }
        .unwrap();
    }
}
