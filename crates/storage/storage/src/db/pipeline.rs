//! Sends several statements to PostgreSQL in one round trip.
//!
//! **Invariant:** a pipeline behaves like its statements sent one at a time. They run in order, each with a new
//! snapshot, and the first error skips the rest. A read that follows a lock therefore sees the previous holder's commit.
//! On SQLite, on MySQL and behind a connection pooler, the same calls do send the statements one at a time.
//!
//! sqlx cannot pipeline prepared statements, so a pipeline is one multi-statement query with its parameters written as
//! literals. PostgreSQL has to plan it every time, and logs its text if it fails. Byte strings, which hold stanzas and
//! payloads, are therefore never pipelined, and callers must not pipeline secrets.

use futures_util::TryStreamExt;
use sqlx::{AssertSqlSafe, Either, Executor as _};

use super::{Connection, Row, Sql, Value};

/// A statement with its parameters.
pub(crate) type Statement<'a> = (Sql, &'a [Value<'a>]);

/// Size from which a pipeline accepts no more statements.
const MAX_BYTES: usize = 64 * 1024;

/// Statements that have not been sent yet.
#[derive(Default)]
pub(super) struct Pipeline {
    text: String,
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Appends a statement. Returns `false`, leaving the pipeline unchanged, if the statement must be sent separately.
    pub(super) fn try_push(&mut self, sql: Sql, args: &[Value<'_>]) -> bool {
        if self.text.len() >= MAX_BYTES {
            return false;
        }
        let Some(literals) = args.iter().copied().map(literal).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let template = sql.postgres_template();
        if template.matches('?').count() != literals.len() {
            return false;
        }

        let mut literals = literals.iter();
        for part in template.split('?') {
            self.text.push_str(part);
            self.text.push_str(literals.next().map_or(";\n", String::as_str));
        }
        true
    }

    /// Appends `BEGIN` or `COMMIT`, regardless of the size limit.
    pub(super) fn push_command(&mut self, command: &'static str) {
        self.text.push_str(command);
        self.text.push_str(";\n");
    }

    /// Runs the statements and returns the rows of each.
    pub(super) async fn run(self, connection: &mut Connection) -> Result<Vec<Vec<Row>>, sqlx::Error> {
        let Connection::Postgres { connection, .. } = connection else {
            unreachable!("only PostgreSQL connections are pipelined")
        };
        let mut results = Vec::new();
        let mut rows = Vec::new();
        let mut responses = connection.fetch_many(AssertSqlSafe(self.text));
        while let Some(response) = responses.try_next().await? {
            match response {
                Either::Left(_) => results.push(std::mem::take(&mut rows)),
                Either::Right(row) => rows.push(Row::Postgres(row)),
            }
        }
        Ok(results)
    }
}

/// Renders a value as a literal of the type that it has when bound. Returns `None` if it must be bound instead.
fn literal(value: Value<'_>) -> Option<String> {
    match value {
        Value::Int(Some(number)) => Some(format!("'{number}'::bigint")),
        Value::Int(None) => Some("NULL::bigint".to_owned()),
        Value::Text(Some(text)) if text.contains('\0') => None,
        // The quoting of libpq's `PQescapeLiteral`. The `E` makes it independent of `standard_conforming_strings`, and
        // the driver sets the client encoding to UTF-8, where no multibyte character contains either byte.
        Value::Text(Some(text)) => Some(format!("E'{}'::text", text.replace('\\', r"\\").replace('\'', "''"))),
        Value::Text(None) => Some("NULL::text".to_owned()),
        Value::Bytes(Some(_)) => None,
        Value::Bytes(None) => Some("NULL::bytea".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::args;

    #[test]
    fn parameters_become_quoted_literals() {
        let mut pipeline = Pipeline::default();
        let sql = Sql::for_update("SELECT a FROM b WHERE c = ? AND d = ?");
        assert!(pipeline.try_push(sql, args![r"?\'; --", -1_i64]));
        assert_eq!(
            pipeline.text,
            "SELECT a FROM b WHERE c = E'?\\\\''; --'::text AND d = '-1'::bigint FOR UPDATE;\n"
        );
    }

    #[test]
    fn payloads_and_malformed_parameters_are_not_pipelined() {
        let mut pipeline = Pipeline::default();
        let sql = Sql::from("SELECT ?");
        assert!(!pipeline.try_push(sql, args![b"<password/>".as_slice()]));
        assert!(!pipeline.try_push(sql, args!["a\0b"]));
        assert!(!pipeline.try_push(sql, args![1_i64, 2_i64]));
        assert!(pipeline.is_empty());
    }
}
