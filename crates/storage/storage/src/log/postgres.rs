//! PostgreSQL statements for the message log writer. With array parameters, a single statement (one round trip)
//! handles any number of rows.

use jiff::Timestamp;
use sqlx::{PgConnection, Postgres};

use super::executor::Inserts;
use super::{LogOwner, StoredMessage};
use crate::db::Db;
use crate::{LogId, StorageError};

/// Inserts rows, unless `$12` and `$13` name a writer that may not write (see `fence`).
macro_rules! insert_sql {
    () => {
        "INSERT INTO message_log (id, owner_kind, owner_id, peer, peer_resource, direction, stanza, archived, delivered, \
         expires_at, provenance) SELECT * FROM UNNEST($1::bigint[], $2::bigint[], $3::bigint[], $4::text[], $5::text[], \
         $6::bigint[], $7::bytea[], $8::bigint[], $9::bigint[], $10::bigint[], $11::bytea[]) \
         WHERE $12::bigint IS NULL OR EXISTS \
         (SELECT 1 FROM log_writers WHERE node_id = $12 AND group_id = $13 AND fenced_at IS NULL FOR SHARE)"
    };
}

/// Builds a `WITH` clause that marks acked rows as delivered if they are archived. It also defines `gone`, the keys of
/// all acked rows, for the statement that follows. The arguments are the placeholders for the three key arrays.
///
/// PostgreSQL would normally turn the `IN` into a join. It usually estimates that no rows are undelivered, so it would
/// scan all undelivered rows and compare each with every key. `IS TRUE` prevents that join, leaving a primary key
/// lookup by ID.
macro_rules! mark_delivered_sql {
    ($ids:literal, $kinds:literal, $owners:literal) => {
        concat!(
            "WITH gone AS (SELECT * FROM UNNEST(",
            $ids,
            "::bigint[], ",
            $kinds,
            "::bigint[], ",
            $owners,
            "::bigint[])), marked AS (UPDATE message_log SET delivered = 1 WHERE id = ANY(",
            $ids,
            ") AND ((id, owner_kind, owner_id, archived, delivered) IN (SELECT *, 1::bigint, 0::bigint FROM gone)) \
             IS TRUE)"
        )
    };
}

/// Deletes acked rows that are not archived, using the same lookup as [`mark_delivered_sql`].
macro_rules! delete_acked_sql {
    ($ids:literal) => {
        concat!(
            "DELETE FROM message_log WHERE id = ANY(",
            $ids,
            ") AND ((id, owner_kind, owner_id, archived) IN (SELECT *, 0::bigint FROM gone)) IS TRUE"
        )
    };
}

const INSERT: &str = insert_sql!();
const ACKNOWLEDGE: &str = concat!(mark_delivered_sql!("$1", "$2", "$3"), " ", delete_acked_sql!("$1"));
/// Combines acks and inserts. The two sets are disjoint, because `Batch::take_skippable` handles rows that are acked
/// before being written.
const INSERT_AND_ACKNOWLEDGE: &str = concat!(
    mark_delivered_sql!("$14", "$15", "$16"),
    ", deleted AS (",
    delete_acked_sql!("$14"),
    ") ",
    insert_sql!()
);

type Query = sqlx::query::Query<'static, Postgres, sqlx::postgres::PgArguments>;

/// Inserts rows and applies the acks in one statement. `has_pooler` disables statement caching, which does not work
/// behind a connection pooler.
pub(super) async fn write_batch(
    db: &Db,
    connection: &mut PgConnection,
    has_pooler: bool,
    inserts: &Inserts<'_>,
    acks: &[(LogOwner, LogId)],
) -> Result<(), StorageError> {
    let query = match (&*inserts.rows, acks) {
        ([], []) => return Ok(()),
        (_, []) => bind_rows(sqlx::query(INSERT), inserts),
        ([], keys) => bind_keys(sqlx::query(ACKNOWLEDGE), keys),
        (_, keys) => bind_keys(bind_rows(sqlx::query(INSERT_AND_ACKNOWLEDGE), inserts), keys),
    };
    db.with_timeout(query.persistent(!has_pooler).execute(connection))
        .await
        .and_then(|result| inserts.check_inserted(result.rows_affected()))
}

fn bind_rows(query: Query, inserts: &Inserts<'_>) -> Query {
    let rows = &*inserts.rows;
    let int_array = |field: fn(&StoredMessage) -> i64| rows.iter().map(field).collect::<Vec<_>>();
    query
        .bind(int_array(|row| row.id.raw()))
        .bind(int_array(|row| row.owner.columns().0))
        .bind(int_array(|row| row.owner.columns().1))
        .bind(rows.iter().map(|row| row.peer.as_str()).collect::<Vec<_>>())
        .bind(rows.iter().map(|row| row.peer_resource.as_str()).collect::<Vec<_>>())
        .bind(int_array(|row| row.direction.column()))
        .bind(rows.iter().map(|row| row.stanza.as_ref()).collect::<Vec<_>>())
        .bind(int_array(|row| row.is_archived.into()))
        .bind(int_array(|row| row.is_delivered.into()))
        .bind(
            rows.iter()
                .map(|row| row.expires_at.map(Timestamp::as_microsecond))
                .collect::<Vec<_>>(),
        )
        .bind(
            (0..rows.len())
                .map(|index| inserts.provenance_column(index))
                .collect::<Vec<_>>(),
        )
        .bind(inserts.writer.map(|writer| writer.node.cast_signed()))
        .bind(inserts.writer.map(|writer| writer.group.to_vec()))
}

fn bind_keys(query: Query, keys: &[(LogOwner, LogId)]) -> Query {
    let (kinds, owners): (Vec<i64>, Vec<i64>) = keys.iter().map(|(owner, _)| owner.columns()).unzip();
    query
        .bind(keys.iter().map(|(_, id)| id.raw()).collect::<Vec<_>>())
        .bind(kinds)
        .bind(owners)
}
