//! Spools Openfire's tables to anonymous temporary files.
//!
//! Columns are accessed by name, because their order varies between databases. Table and column names are lowercased.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
    fs::File,
    hash::{DefaultHasher, Hash, Hasher as _},
    io::{self, BufWriter, Write as _},
    os::unix::fs::FileExt as _,
    path::PathBuf,
    sync::Arc,
};

use i18n::{Text, text};
use jiff::Timestamp;

/// The tables that the import needs.
const REQUIRED_TABLES: &str = "jiveversion ofversion ofid ofproperty ofuser ofuserscram ofuserflag ofuserprop ofpresence ofroster \
    ofrostergroups ofvcard ofoffline ofprivate ofprivacylist ofgroup ofgroupprop ofgroupuser ofextcomponentconf \
    ofremoteserverconf ofmucservice ofmucserviceprop ofmucroom ofmucroomretiree ofmucaffiliation ofmucmember \
    ofmucconversationlog ofpubsubnode ofpubsubitem ofpubsubaffiliation ofpubsubsubscription ofpubsubnodegroups \
    ofpubsubnodejids ofpubsubdefaultconf ofmessagearchive ofbookmark ofbookmarkperm ofbookmarkprop lobs lob_ids";
/// Sentinel length that encodes NULL.
const NULL_LENGTH: u32 = u32::MAX;
/// Read size for full table scans.
const CHUNK_BYTES: usize = 256 * 1024;

/// The tables of one database.
#[derive(Default)]
pub(crate) struct Tables {
    by_name: HashMap<String, Table>,
    /// Names of the tables that exist but have no rows.
    empty_tables: Vec<String>,
    /// Table name and line number of each row that failed to parse.
    pub(crate) unreadable_rows: Vec<(String, u64)>,
    /// Whether the input file may be truncated.
    pub(crate) may_be_truncated: bool,
    /// Large objects, if the source is an embedded database.
    pub(crate) lobs: Option<crate::openfire::dump::Lobs>,
}

/// Collects tables from a dump or a database server, either of which may contain several databases or schemas.
#[derive(Default)]
pub(crate) struct TableCollector {
    /// Keyed by schema and table name, with the original case preserved.
    tables: BTreeMap<(String, String), Table>,
    /// Table name and line number of each row that failed to parse.
    pub(crate) unreadable_rows: Vec<(String, u64)>,
    /// The table currently being streamed from a database server.
    current: (String, String),
}

/// A spooled table. Each row is encoded as its total length (`u32`), its source line (`u64`) and its length-prefixed
/// values.
#[derive(Default)]
pub(crate) struct Table {
    columns: Arc<Vec<String>>,
    file: Option<BufWriter<File>>,
    bytes: u64,
    rows: u64,
    /// The `DELETE` statements replayed from HSQLDB's transaction log. The file is append-only, so deleted rows are
    /// filtered out on read.
    ///
    /// The first element names the columns that the statements match on. The second maps a hash of the matched values
    /// to the file's length at the time of the deletion, so that a row inserted later with the same key survives.
    deletions: (Vec<String>, HashMap<u64, u64>),
}

/// An encoded row, whose columns are decoded on access.
pub(crate) struct Row {
    columns: Arc<Vec<String>>,
    bytes: Vec<u8>,
    offset: u64,
}

/// A hash index over a table. It also tracks which rows have been looked up ("claimed"), so that the rest can be
/// reported as orphans.
pub(crate) struct Index<'a> {
    table: Option<&'a Table>,
    /// Sorted `(key hash, row offset, row length, is_claimed)` tuples.
    entries: Vec<(u64, u64, u32, bool)>,
}

/// Returns whether the import needs the table `name`.
pub(crate) fn is_required_table(name: &str) -> bool {
    REQUIRED_TABLES
        .split_whitespace()
        .any(|wanted| wanted.eq_ignore_ascii_case(name))
}

impl TableCollector {
    pub(crate) fn table(&mut self, schema: &str, name: &str) -> &mut Table {
        self.tables.entry((schema.to_owned(), name.to_owned())).or_default()
    }

    /// Selects the schema that contains Openfire's tables and flushes them for reading.
    pub(crate) fn finish(self) -> Result<Tables, Text> {
        let has_version =
            |((_, name), table): &(&(String, String), &Table)| name.eq_ignore_ascii_case("ofversion") && table.rows > 0;
        let mut schemas: Vec<String> = self
            .tables
            .iter()
            .filter(has_version)
            .map(|((schema, _), _)| schema.clone())
            .collect();
        schemas.dedup();
        if schemas.len() > 1 {
            let schemas = schemas.join(", ");
            return Err(text!(
                "found several Openfire databases ({schemas}): create a dump of just one of them"
            ));
        }

        let empty_tables = self.tables.iter().filter(|(_, table)| table.rows == 0);
        let empty_tables = empty_tables.map(|((_, name), _)| name.to_lowercase()).collect();
        let mut by_name: HashMap<String, Table> = HashMap::new();
        // MySQL can have both `ofUser` and `ofuser`. Openfire uses the former, which sorts first.
        for ((schema, name), mut table) in self.tables {
            if table.rows > 0 && schemas.first().is_none_or(|chosen| *chosen == schema) {
                table
                    .file
                    .as_mut()
                    .map_or(Ok(()), BufWriter::flush)
                    .map_err(spool_error)?;
                by_name.entry(name.to_lowercase()).or_insert(table);
            }
        }
        Ok(Tables {
            by_name,
            empty_tables,
            unreadable_rows: self.unreadable_rows,
            may_be_truncated: false,
            lobs: None,
        })
    }
}

impl storage::TableReader for TableCollector {
    fn wants(&self, table: &str) -> bool {
        is_required_table(table)
    }

    fn table(&mut self, schema: &str, name: &str, columns: &[&str]) -> Result<(), Text> {
        self.current = (schema.to_owned(), name.to_owned());
        self.table(schema, name)
            .define(columns.iter().map(|column| column.to_lowercase()).collect());
        Ok(())
    }

    fn row(&mut self, values: &[Option<&[u8]>]) -> Result<(), Text> {
        let table = self
            .tables
            .get_mut(&self.current)
            .expect("tables are declared before their rows");
        table.add(0, values.iter().copied())
    }
}

impl Table {
    /// Resets the table to an empty one with the given columns.
    pub(crate) fn define(&mut self, columns: Vec<String>) {
        *self = Self {
            columns: Arc::new(columns),
            ..Self::default()
        };
    }

    pub(crate) fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Returns a column's index. An unknown column is appended, and reads as NULL in earlier rows.
    pub(crate) fn find_or_add_column(&mut self, column: &str) -> usize {
        self.columns.iter().position(|name| name == column).unwrap_or_else(|| {
            Arc::make_mut(&mut self.columns).push(column.to_owned());
            self.columns.len() - 1
        })
    }

    /// Appends a row, which may omit trailing columns. `line` is 0 if the row did not come from a file.
    pub(crate) fn add<'a>(&mut self, line: u64, values: impl Iterator<Item = Option<&'a [u8]>>) -> Result<(), Text> {
        let mut row = [&[0; 4][..], &line.to_le_bytes()].concat();
        for value in values {
            let text = value.map(decode_text);
            let length = text
                .as_ref()
                .map_or(NULL_LENGTH, |text| u32::try_from(text.len()).unwrap_or(NULL_LENGTH));
            row.extend(length.to_le_bytes());
            row.extend(text.unwrap_or_default().as_bytes());
        }
        let length = u32::try_from(row.len()).map_err(|_| text!("the row on line {line} is too large"))?;
        row[..4].copy_from_slice(&length.to_le_bytes());

        let file = match self.file.take() {
            Some(file) => file,
            None => BufWriter::new(tempfile::tempfile_in(spool_dir()).map_err(spool_error)?),
        };
        self.file.insert(file).write_all(&row).map_err(spool_error)?;
        (self.bytes, self.rows) = (self.bytes + u64::from(length), self.rows + 1);
        Ok(())
    }

    /// Deletes the rows added so far whose `columns` equal `values`.
    pub(crate) fn delete(&mut self, columns: Vec<String>, values: &[Option<Vec<u8>>]) {
        let values: Vec<_> = values
            .iter()
            .map(|value| decode_text(value.as_deref().unwrap_or_default()))
            .collect();
        self.deletions.0 = columns;
        self.deletions
            .1
            .insert(hash(values.iter().map(AsRef::as_ref)), self.bytes);
    }

    fn is_deleted(&self, row: &Row) -> bool {
        let (columns, deleted) = &self.deletions;
        let deleted_before = || deleted.get(&hash(columns.iter().map(|column| row.text(column))));
        !deleted.is_empty() && deleted_before().is_some_and(|deleted_before| row.offset < *deleted_before)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, Text> {
        let mut bytes = vec![0; length];
        let file = self.file.as_ref().expect("a table with rows has a file");
        file.get_ref().read_exact_at(&mut bytes, offset).map_err(spool_error)?;
        Ok(bytes)
    }

    fn row(&self, offset: u64, bytes: Vec<u8>) -> Row {
        Row {
            columns: Arc::clone(&self.columns),
            bytes,
            offset,
        }
    }
}

impl Tables {
    /// Returns whether the last table in Openfire's schema exists but is empty. Openfire populates it on every start,
    /// so this suggests a truncated file.
    pub(crate) fn is_last_table_empty(&self) -> bool {
        const LAST_TABLE: &str = "ofpubsubdefaultconf";
        self.empty_tables.iter().any(|name| name == LAST_TABLE) && self.row_count(LAST_TABLE) == 0
    }

    /// Returns a table's row count, including rows that the HSQLDB log deleted.
    pub(crate) fn row_count(&self, table: &str) -> u64 {
        self.by_name.get(table).map_or(0, |table| table.rows)
    }

    /// Calls `visit` on each row of `table`. A missing table is treated as empty.
    pub(crate) fn for_each_row(&self, table: &str, mut visit: impl FnMut(Row) -> Result<(), Text>) -> Result<(), Text> {
        let Some(table) = self.by_name.get(table) else {
            return Ok(());
        };
        let mut offset = 0;
        let mut chunk_len = CHUNK_BYTES;
        while offset < table.bytes {
            let chunk = table.read(
                offset,
                usize::try_from(table.bytes - offset).map_or(chunk_len, |left| left.min(chunk_len)),
            )?;
            let mut rest = &chunk[..];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
                chunk_len = length.max(CHUNK_BYTES);
                let Some((bytes, after)) = rest.split_at_checked(length) else {
                    break;
                };
                let row = table.row(offset, bytes.to_vec());
                (offset, rest) = (offset + length as u64, after);
                if !table.is_deleted(&row) {
                    visit(row)?;
                }
            }
        }
        Ok(())
    }

    /// Loads an entire table into memory. Use only for small tables.
    pub(crate) fn load_rows(&self, table: &str) -> Result<Vec<Row>, Text> {
        let mut rows = Vec::new();
        self.for_each_row(table, |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Indexes a table by the key that `key` computes for each row.
    pub(crate) fn index(&self, table: &str, mut key: impl FnMut(&Row) -> String) -> Result<Index<'_>, Text> {
        let mut entries = Vec::new();
        self.for_each_row(table, |row| {
            let length = u32::try_from(row.bytes.len()).unwrap_or(NULL_LENGTH);
            entries.push((hash([key(&row).as_str()]), row.offset, length, false));
            Ok(())
        })?;
        entries.sort_unstable();
        Ok(Index {
            table: self.by_name.get(table),
            entries,
        })
    }
}

impl Index<'_> {
    /// Returns the rows for `key` in table order, and marks them as claimed.
    pub(crate) fn claim(&mut self, key: &str) -> Result<Vec<Row>, Text> {
        let Some(table) = self.table else { return Ok(Vec::new()) };
        let key = hash([key]);
        let first = self.entries.partition_point(|(other, ..)| *other < key);
        let matching = self.entries[first..].iter_mut().take_while(|(other, ..)| *other == key);
        let read = |(_, offset, length, is_claimed): &mut (u64, u64, u32, bool)| {
            *is_claimed = true;
            Ok(table.row(*offset, table.read(*offset, *length as usize)?))
        };
        matching.map(read).collect()
    }

    /// Yields the rows that were never returned by `claim`.
    pub(crate) fn unclaimed(&self) -> impl Iterator<Item = Result<Row, Text>> {
        let remaining = self
            .entries
            .iter()
            .filter(|(.., is_claimed)| !is_claimed)
            .zip(self.table.into_iter().cycle());
        remaining.map(|((_, offset, length, _), table)| Ok(table.row(*offset, table.read(*offset, *length as usize)?)))
    }
}

impl Row {
    /// Returns a column's value, or `None` if it is NULL or the column does not exist.
    pub(crate) fn get(&self, column: &str) -> Option<&str> {
        // Skip the header: a 4-byte row length and an 8-byte line number.
        let mut rest = &self.bytes[12..];
        let mut value = None;
        for _ in 0..=self.columns.iter().position(|name| name == column)? {
            let (length, after) = rest.split_first_chunk()?;
            (value, rest) = match u32::from_le_bytes(*length) {
                NULL_LENGTH => (None, after),
                length => after
                    .split_at_checked(length as usize)
                    .map(|(value, after)| (Some(value), after))?,
            };
        }
        str::from_utf8(value?).ok()
    }

    /// Like [`Self::get`], but maps NULL to an empty string.
    pub(crate) fn text(&self, column: &str) -> &str {
        self.get(column).unwrap_or_default()
    }

    /// Like [`Self::get`], but also returns `None` for an empty string.
    pub(crate) fn non_empty(&self, column: &str) -> Option<&str> {
        self.get(column).filter(|value| !value.is_empty())
    }

    pub(crate) fn int(&self, column: &str) -> Option<i64> {
        self.get(column)?.trim().parse().ok()
    }

    pub(crate) fn flag(&self, column: &str) -> bool {
        matches!(self.text(column).trim(), "1" | "t" | "true" | "\u{1}")
    }

    /// Parses a Unix time in milliseconds. Implausible values yield `None`, because applications store small numbers to
    /// mean "unknown".
    pub(crate) fn time(&self, column: &str) -> Option<Timestamp> {
        const YEARS_1971_TO_2200: std::ops::Range<i64> = 31_536_000_000..7_258_118_400_000;
        self.int(column)
            .filter(|millis| YEARS_1971_TO_2200.contains(millis))
            .map(|millis| storage::time(millis * 1000))
    }

    /// Describes where the row is, for the import report: `name`, followed by the row's line in the dump if it has one.
    pub(crate) fn location(&self, name: &str) -> String {
        match self.bytes[4..]
            .first_chunk()
            .map_or(0, |line| u64::from_le_bytes(*line))
        {
            0 => name.to_owned(),
            line => format!("{name} (line {line})"),
        }
    }
}

/// Decodes a value as UTF-8, falling back to MySQL's `latin1` (Windows-1252).
fn decode_text(value: &[u8]) -> Cow<'_, str> {
    str::from_utf8(value).map_or_else(
        |_| encoding_rs::WINDOWS_1252.decode_without_bom_handling(value).0,
        Cow::Borrowed,
    )
}

fn hash<'a>(values: impl IntoIterator<Item = &'a str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    values.into_iter().for_each(|value| value.hash(&mut hasher));
    hasher.finish()
}

/// Returns the spool directory. `/var/tmp` is preferred because `/tmp` is often memory-backed.
fn spool_dir() -> PathBuf {
    let use_var_tmp = std::env::var_os("TMPDIR").is_none() && tempfile::tempfile_in("/var/tmp").is_ok();
    if use_var_tmp {
        "/var/tmp".into()
    } else {
        std::env::temp_dir()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn spool_error(error: io::Error) -> Text {
    text!(
        "failed to store a temporary copy of Openfire's data in {directory}: {error}. Free up space there, or set \
         TMPDIR to another directory",
        directory = spool_dir().display()
    )
}
