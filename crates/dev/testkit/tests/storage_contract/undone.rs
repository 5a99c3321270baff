//! Transactions that the database rolls back, simulated with triggers.

use sqlx::{Connection, Executor, MySqlConnection, PgConnection};
use storage::{StorageError, StoredMessage};
use testkit::databases::Kind;

use crate::Fixture;

/// Enough messages to need more than one write transaction.
const MANY: usize = 2_100;
/// The sender whose messages the trigger rejects.
const UNWANTED: &str = "tybalt@capulet.example";

#[tokio::test]
#[ignore = "needs a database server"]
async fn closing_retries_after_a_deadlock_on_postgres() {
    let undo = "CREATE SEQUENCE tries; \
                CREATE FUNCTION collide() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
                IF nextval('tries') <= 3 THEN RAISE 'deadlock' USING ERRCODE = '40P01'; END IF; \
                RETURN NEW; END $$; \
                CREATE TRIGGER collide BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION collide()";
    expect_written_on_close(Kind::Postgres, &[undo]).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn closing_retries_after_a_deadlock_on_mysql() {
    // A session variable survives the rollback, and the writer keeps its connection after a deadlock.
    let undo = "CREATE TRIGGER collide BEFORE INSERT ON message_log FOR EACH ROW \
                IF (@tries := COALESCE(@tries, 0) + 1) <= 3 \
                THEN SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213; END IF";
    expect_written_on_close(Kind::Mysql, &[undo]).await;
}

/// Checks that `close` retries after a deadlock. It may give up after one attempt only if the database is unavailable.
async fn expect_written_on_close(kind: Kind, undo: &[&str]) {
    let g = Fixture::new(kind).await;
    let juliet = g.account("juliet").await;
    execute(&g, undo).await;
    let server = g.open_again(|_| {}).await;
    let row = g.message(juliet, "last words");
    let appended = server.log().append(row.clone()).unwrap();
    server.close().await.unwrap();
    appended.await.unwrap();
    assert_eq!(g.undelivered(juliet).await, [row]);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn closing_reports_messages_not_written_on_postgres() {
    let refuse = format!(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         IF NEW.peer = '{UNWANTED}' THEN RAISE 'away' USING ERRCODE = '53100'; END IF; \
         RETURN NEW; END $$; \
         CREATE TRIGGER refuse BEFORE INSERT ON message_log FOR EACH ROW EXECUTE FUNCTION refuse()"
    );
    expect_error_on_close(Kind::Postgres, refuse).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn closing_reports_messages_not_written_on_mysql() {
    let refuse = format!(
        "CREATE TRIGGER refuse BEFORE INSERT ON message_log FOR EACH ROW \
         IF NEW.peer = '{UNWANTED}' THEN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1021; END IF"
    );
    expect_error_on_close(Kind::Mysql, refuse).await;
}

async fn expect_error_on_close(kind: Kind, refuse: String) {
    let g = Fixture::new(kind).await;
    let juliet = g.account("juliet").await;
    execute(&g, &[&refuse]).await;
    let server = g.open_again(|_| {}).await;
    let lost = StoredMessage {
        peer: UNWANTED.to_owned(),
        ..g.message(juliet, "lost")
    };
    let lost = server.log().append(lost).unwrap();
    let others: Vec<_> = (0..MANY)
        .map(|number| server.log().append(g.message(juliet, &number.to_string())).unwrap())
        .collect();
    let closed = server.close().await;
    assert!(matches!(closed, Err(StorageError::Unavailable(_))), "{closed:?}");
    lost.await.unwrap_err();
    // Only the second of the two transactions succeeded.
    let mut written = 0;
    for other in others {
        written += usize::from(other.await.is_ok());
    }
    assert!((1..MANY).contains(&written), "{written}");
    assert_eq!(g.undelivered(juliet).await.len(), written);
}

async fn execute(g: &Fixture, statements: &[&str]) {
    for statement in statements {
        let statement = sqlx::AssertSqlSafe((*statement).to_owned());
        match g.kind {
            Kind::Postgres => {
                let mut connection = PgConnection::connect(g.database.url()).await.unwrap();
                connection.execute(statement).await.map(drop)
            }
            Kind::Mysql => {
                let mut connection = MySqlConnection::connect(g.database.url()).await.unwrap();
                connection.execute(statement).await.map(drop)
            }
            Kind::Sqlite => unreachable!("SQLite has no concurrent writers"),
        }
        .unwrap();
    }
}
