//! Executes SQL synchronously on SQLite.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use cluster::Group;
use rusqlite::{
    Batch, Connection,
    backup::Backup,
    fallible_iterator::FallibleIterator as _,
    ffi,
    functions::FunctionFlags,
    params_from_iter,
    types::{ToSqlOutput, ValueRef},
};
use storage::virtual_database::{Datum, Output, Statement, VirtualError};

pub(super) struct Engine {
    writer: Connection,
    /// Sees only committed data.
    reader: Connection,
    variables: Arc<Variables>,
}

/// The values that SQL functions return.
#[derive(Default)]
struct Variables {
    unix_millis: AtomicU64,
    instance: AtomicU64,
}

/// A copy of the committed data.
pub(super) struct Snapshot(Connection);

impl Engine {
    pub(super) fn create(path: &Path) -> rusqlite::Result<Self> {
        let variables = Arc::default();
        Ok(Self {
            writer: open(path, &variables)?,
            reader: open(path, &variables)?,
            variables,
        })
    }

    /// Runs a query outside the open transaction. `time` is the Unix time that it sees.
    pub(super) fn read(&self, statement: &Statement, time: Duration) -> Result<Output, VirtualError> {
        self.variables.unix_millis.store(time.as_millis() as u64, Relaxed);
        execute(&self.reader, statement).map_err(translate_error)
    }

    /// Runs any statement in the open transaction, which it begins if necessary.
    pub(super) fn write(&self, statement: &Statement, time: Duration) -> Result<Output, VirtualError> {
        if self.writer.is_autocommit() {
            self.writer.execute_batch("BEGIN").map_err(translate_error)?;
        }
        self.variables.unix_millis.store(time.as_millis() as u64, Relaxed);
        execute(&self.writer, statement).map_err(translate_error)
    }

    pub(super) fn commit(&self) -> Result<(), VirtualError> {
        if self.writer.is_autocommit() {
            return Ok(());
        }
        self.writer.execute_batch("COMMIT").map_err(translate_error)
    }

    pub(super) fn roll_back(&self) {
        if !self.writer.is_autocommit() {
            self.writer.execute_batch("ROLLBACK").expect("a transaction is open");
        }
    }

    /// Returns whether `sql` only reads. Invalid SQL counts as such, since it will fail without effect.
    pub(super) fn is_query(&self, sql: &str) -> bool {
        !is_script(sql)
            && self
                .reader
                .prepare_cached(sql)
                .ok()
                .is_none_or(|prepared| prepared.readonly())
    }

    /// Discards the open transaction and changes `instance_id()`.
    pub(super) fn restart(&self) {
        self.roll_back();
        self.variables.instance.fetch_add(1, Relaxed);
    }

    /// Returns the group in the committed cluster row.
    pub(super) fn current_group(&self) -> rusqlite::Result<Group> {
        self.reader.query_row("SELECT epoch, group_id FROM cluster", [], |row| {
            Ok(Group {
                epoch: row.get::<_, i64>(0)?.cast_unsigned(),
                id: u128::from_be_bytes(row.get(1)?),
            })
        })
    }

    pub(super) fn snapshot(&self) -> rusqlite::Result<Snapshot> {
        let mut copy = Connection::open_in_memory()?;
        Backup::new(&self.reader, &mut copy)?.step(-1)?;
        Ok(Snapshot(copy))
    }

    pub(super) fn restore(&mut self, snapshot: &Snapshot) -> rusqlite::Result<()> {
        Backup::new(&snapshot.0, &mut self.writer)?.step(-1).map(drop)
    }
}

fn open(path: &Path, variables: &Arc<Variables>) -> rusqlite::Result<Connection> {
    // This VFS locks the file once, instead of once per statement.
    let connection = Connection::open_with_flags_and_vfs(path, rusqlite::OpenFlags::default(), "unix-excl")?;
    connection.execute_batch("PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL; PRAGMA foreign_keys = ON")?;
    connection.set_prepared_statement_cache_capacity(1_000);

    let shared = Arc::clone(variables);
    connection.create_scalar_function("unixepoch", 1, FunctionFlags::default(), move |_| {
        // The extra half millisecond keeps rounding errors from changing the truncated result.
        Ok((shared.unix_millis.load(Relaxed) as f64 + 0.5) / 1_000.0)
    })?;
    let shared = Arc::clone(variables);
    connection.create_scalar_function("instance_id", 0, FunctionFlags::default(), move |_| {
        Ok(shared.instance.load(Relaxed).to_string())
    })?;
    Ok(connection)
}

fn is_script(sql: &str) -> bool {
    sql.contains(';')
}

fn execute(connection: &Connection, statement: &Statement) -> rusqlite::Result<Output> {
    let mut output = Output::default();
    let mut run = |prepared: &mut rusqlite::Statement<'_>| {
        let columns = prepared.column_count();
        let parameters = params_from_iter(statement.parameters.iter().map(encode));
        let decode_row = |row: &rusqlite::Row<'_>| (0..columns).map(|column| row.get_ref(column).map(decode)).collect();
        for row in prepared.query_map(parameters, decode_row)? {
            output.rows.push(row?);
        }
        if !prepared.readonly() {
            output.affected += connection.changes();
        }
        rusqlite::Result::<()>::Ok(())
    };

    if is_script(&statement.sql) {
        Batch::new(connection, &statement.sql).for_each(|mut prepared| run(&mut prepared))?;
    } else {
        run(&mut *connection.prepare_cached(&statement.sql)?)?;
    }
    Ok(output)
}

fn encode(datum: &Datum) -> ToSqlOutput<'_> {
    ToSqlOutput::Borrowed(match datum {
        Datum::Null => ValueRef::Null,
        Datum::Int(number) => ValueRef::Integer(*number),
        Datum::Text(text) => ValueRef::Text(text.as_bytes()),
        Datum::Bytes(bytes) => ValueRef::Blob(bytes),
    })
}

fn decode(value: ValueRef<'_>) -> Datum {
    match value {
        ValueRef::Null => Datum::Null,
        ValueRef::Integer(number) => Datum::Int(number),
        ValueRef::Text(text) => Datum::Text(String::from_utf8_lossy(text).into_owned()),
        ValueRef::Blob(bytes) => Datum::Bytes(bytes.to_owned()),
        ValueRef::Real(_) => unreachable!("the schema has no floating-point columns"),
    }
}

fn translate_error(error: rusqlite::Error) -> VirtualError {
    VirtualError::Rejected {
        sqlstate: match error.sqlite_error().map(|error| error.extended_code) {
            Some(ffi::SQLITE_CONSTRAINT_PRIMARYKEY | ffi::SQLITE_CONSTRAINT_UNIQUE) => "23505",
            Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => "23503",
            _ => "42000",
        },
        message: error.to_string(),
    }
}
