//! Copies of Openfire's tables, in temporary files that have no names. Columns are found by name, because their order differs
//! between databases. All names are in lower case here.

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

/// The tables that are read.
const WANTED: &str = "jiveversion ofversion ofid ofproperty ofuser ofuserscram ofuserflag ofuserprop ofpresence ofroster \
    ofrostergroups ofvcard ofoffline ofprivate ofprivacylist ofgroup ofgroupprop ofgroupuser ofextcomponentconf \
    ofremoteserverconf ofmucservice ofmucserviceprop ofmucroom ofmucroomretiree ofmucaffiliation ofmucmember \
    ofmucconversationlog ofpubsubnode ofpubsubitem ofpubsubaffiliation ofpubsubsubscription ofpubsubnodegroups \
    ofpubsubnodejids ofpubsubdefaultconf ofmessagearchive ofbookmark ofbookmarkperm ofbookmarkprop lobs lob_ids";
/// The length that stands for NULL.
const NULL: u32 = u32::MAX;
/// Bytes that are read at once while a whole table is read.
const CHUNK_BYTES: usize = 256 * 1024;

/// The tables of one database.
#[derive(Default)]
pub(crate) struct Tables {
    by_name: HashMap<String, Table>,
    /// Names of the tables without rows.
    empty: Vec<String>,
    /// Rows that could not be read, each with its table and its line.
    pub(crate) unreadable: Vec<(String, u64)>,
    /// Whether the end of the file may be missing.
    pub(crate) may_be_cut: bool,
    /// The large values of an embedded database.
    pub(crate) lobs: Option<crate::openfire::dump::Lobs>,
}

/// Collects the tables of a dump or a server. Those may have several databases or schemas.
#[derive(Default)]
pub(crate) struct Collector {
    /// By schema, and by name as it is written.
    tables: BTreeMap<(String, String), Table>,
    pub(crate) unreadable: Vec<(String, u64)>,
    /// The table that a server is sending.
    current: (String, String),
}

/// A row is its length, its line, and the length and the bytes of each value.
#[derive(Default)]
pub(crate) struct Table {
    columns: Arc<Vec<String>>,
    file: Option<BufWriter<File>>,
    bytes: u64,
    rows: u64,
    /// The columns by which HSQLDB's log deletes rows. For each hash of their values, the offset before which rows are deleted.
    deleted: (Vec<String>, HashMap<u64, u64>),
}

/// A row of a table.
pub(crate) struct Row {
    columns: Arc<Vec<String>>,
    bytes: Vec<u8>,
    offset: u64,
}

/// The rows of a table by the values of some columns.
pub(crate) struct Index<'a> {
    table: Option<&'a Table>,
    /// Hash of the values, offset and length of the row, and whether it was taken. Sorted.
    entries: Vec<(u64, u64, u32, bool)>,
}

/// Whether the table with this name is read.
pub(crate) fn is_wanted(name: &str) -> bool {
    WANTED
        .split_whitespace()
        .any(|wanted| wanted.eq_ignore_ascii_case(name))
}

impl Collector {
    pub(crate) fn table(&mut self, schema: &str, name: &str) -> &mut Table {
        self.tables.entry((schema.to_owned(), name.to_owned())).or_default()
    }

    /// Chooses the schema that has Openfire's tables.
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
                "there are several databases of Openfire here ({schemas}): make a dump of one of them"
            ));
        }
        let empty = self.tables.iter().filter(|(_, table)| table.rows == 0);
        let empty = empty.map(|((_, name), _)| name.to_lowercase()).collect();
        let mut by_name: HashMap<String, Table> = HashMap::new();
        // MySQL may have `ofUser` beside `ofuser`. Openfire uses the former then, which sorts first.
        for ((schema, name), mut table) in self.tables {
            if table.rows > 0 && schemas.first().is_none_or(|chosen| *chosen == schema) {
                table.file.as_mut().map_or(Ok(()), BufWriter::flush).map_err(no_space)?;
                by_name.entry(name.to_lowercase()).or_insert(table);
            }
        }
        Ok(Tables {
            by_name,
            empty,
            unreadable: self.unreadable,
            may_be_cut: false,
            lobs: None,
        })
    }
}

impl storage::TableReader for Collector {
    fn wants(&self, table: &str) -> bool {
        is_wanted(table)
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
            .expect("a table comes before its rows");
        table.add(0, values.iter().copied())
    }
}

impl Table {
    /// Gives the table these columns, and no rows.
    pub(crate) fn define(&mut self, columns: Vec<String>) {
        *self = Self {
            columns: Arc::new(columns),
            ..Self::default()
        };
    }

    pub(crate) fn columns(&self) -> &[String] {
        &self.columns
    }

    /// The position of a column. An unknown one is added, and is NULL in earlier rows.
    pub(crate) fn position(&mut self, column: &str) -> usize {
        self.columns
            .iter()
            .position(|known| known == column)
            .unwrap_or_else(|| {
                Arc::make_mut(&mut self.columns).push(column.to_owned());
                self.columns.len() - 1
            })
    }

    /// Adds a row with the values of the first columns. `line` is 0 if it is not from a file.
    pub(crate) fn add<'a>(&mut self, line: u64, values: impl Iterator<Item = Option<&'a [u8]>>) -> Result<(), Text> {
        let mut row = [&[0; 4][..], &line.to_le_bytes()].concat();
        for value in values {
            let text = value.map(as_text);
            let length = text
                .as_ref()
                .map_or(NULL, |text| u32::try_from(text.len()).unwrap_or(NULL));
            row.extend(length.to_le_bytes());
            row.extend(text.unwrap_or_default().as_bytes());
        }
        let length = u32::try_from(row.len()).map_err(|_| text!("the row in line {line} is too large"))?;
        row[..4].copy_from_slice(&length.to_le_bytes());
        let file = match self.file.take() {
            Some(file) => file,
            None => BufWriter::new(tempfile::tempfile_in(directory()).map_err(no_space)?),
        };
        self.file.insert(file).write_all(&row).map_err(no_space)?;
        (self.bytes, self.rows) = (self.bytes + u64::from(length), self.rows + 1);
        Ok(())
    }

    /// Deletes the rows so far that have these values in these columns.
    pub(crate) fn delete(&mut self, columns: Vec<String>, values: &[Option<Vec<u8>>]) {
        let values: Vec<_> = values
            .iter()
            .map(|value| as_text(value.as_deref().unwrap_or_default()))
            .collect();
        self.deleted.0 = columns;
        self.deleted
            .1
            .insert(hash(values.iter().map(AsRef::as_ref)), self.bytes);
    }

    fn is_deleted(&self, row: &Row) -> bool {
        let (columns, deleted) = &self.deleted;
        let until = || deleted.get(&hash(columns.iter().map(|column| row.text(column))));
        !deleted.is_empty() && until().is_some_and(|until| row.offset < *until)
    }

    fn read(&self, offset: u64, length: usize) -> Result<Vec<u8>, Text> {
        let mut bytes = vec![0; length];
        let file = self.file.as_ref().expect("a table with rows has a file");
        file.get_ref().read_exact_at(&mut bytes, offset).map_err(no_space)?;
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
    /// Whether the last of Openfire's own tables exists, but has no rows. Openfire fills it at each start.
    pub(crate) fn is_last_empty(&self) -> bool {
        const LAST: &str = "ofpubsubdefaultconf";
        self.empty.iter().any(|it| it == LAST) && self.len(LAST) == 0
    }

    /// Number of rows of a table, including those that a log has deleted.
    pub(crate) fn len(&self, table: &str) -> u64 {
        self.by_name.get(table).map_or(0, |table| table.rows)
    }

    /// Passes each row of a table to `visit`. A missing table has none.
    pub(crate) fn each(&self, table: &str, mut visit: impl FnMut(Row) -> Result<(), Text>) -> Result<(), Text> {
        let Some(table) = self.by_name.get(table) else {
            return Ok(());
        };
        let (mut offset, mut wanted) = (0, CHUNK_BYTES);
        while offset < table.bytes {
            let chunk = table.read(
                offset,
                usize::try_from(table.bytes - offset).map_or(wanted, |left| left.min(wanted)),
            )?;
            let mut rest = &chunk[..];
            while let Some(length) = rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
                wanted = length.max(CHUNK_BYTES);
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

    /// All rows of a small table.
    pub(crate) fn all(&self, table: &str) -> Result<Vec<Row>, Text> {
        let mut rows = Vec::new();
        self.each(table, |row| {
            rows.push(row);
            Ok(())
        })?;
        Ok(rows)
    }

    /// Indexes a table by a key that is made from each row.
    pub(crate) fn index(&self, table: &str, mut key: impl FnMut(&Row) -> String) -> Result<Index<'_>, Text> {
        let mut entries = Vec::new();
        self.each(table, |row| {
            let length = u32::try_from(row.bytes.len()).unwrap_or(NULL);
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
    /// The rows with this key, in the order of the table.
    pub(crate) fn take(&mut self, key: &str) -> Result<Vec<Row>, Text> {
        let Some(table) = self.table else { return Ok(Vec::new()) };
        let key = hash([key]);
        let first = self.entries.partition_point(|(other, ..)| *other < key);
        let found = self.entries[first..].iter_mut().take_while(|(other, ..)| *other == key);
        let read = |(_, offset, length, is_taken): &mut (u64, u64, u32, bool)| {
            *is_taken = true;
            Ok(table.row(*offset, table.read(*offset, *length as usize)?))
        };
        found.map(read).collect()
    }

    /// The rows that nobody has taken.
    pub(crate) fn rest(&self) -> impl Iterator<Item = Result<Row, Text>> {
        let left = self
            .entries
            .iter()
            .filter(|(.., is_taken)| !is_taken)
            .zip(self.table.into_iter().cycle());
        left.map(|((_, offset, length, _), table)| Ok(table.row(*offset, table.read(*offset, *length as usize)?)))
    }
}

impl Row {
    /// The value of a column; `None` if it is NULL, or if there is no such column.
    pub(crate) fn get(&self, column: &str) -> Option<&str> {
        let (mut rest, mut value) = (&self.bytes[12..], None);
        for _ in 0..=self.columns.iter().position(|known| known == column)? {
            let (length, after) = rest.split_first_chunk()?;
            (value, rest) = match u32::from_le_bytes(*length) {
                NULL => (None, after),
                length => after
                    .split_at_checked(length as usize)
                    .map(|(value, after)| (Some(value), after))?,
            };
        }
        str::from_utf8(value?).ok()
    }

    /// Like [`Self::get`], but NULL is empty.
    pub(crate) fn text(&self, column: &str) -> &str {
        self.get(column).unwrap_or_default()
    }

    /// Like [`Self::get`], but `None` for an empty value, too.
    pub(crate) fn filled(&self, column: &str) -> Option<&str> {
        self.get(column).filter(|value| !value.is_empty())
    }

    pub(crate) fn int(&self, column: &str) -> Option<i64> {
        self.get(column)?.trim().parse().ok()
    }

    pub(crate) fn flag(&self, column: &str) -> bool {
        matches!(self.text(column).trim(), "1" | "t" | "true" | "\u{1}")
    }

    /// A time. Applications write small numbers for unknown times.
    pub(crate) fn time(&self, column: &str) -> Option<Timestamp> {
        const YEARS_1971_TO_2200: std::ops::Range<i64> = 31_536_000_000..7_258_118_400_000;
        self.int(column)
            .filter(|millis| YEARS_1971_TO_2200.contains(millis))
            .map(|millis| storage::time(millis * 1000))
    }

    /// A place for a note: `name`, and the line of the row in its file.
    pub(crate) fn place(&self, name: &str) -> String {
        match self.bytes[4..]
            .first_chunk()
            .map_or(0, |line| u64::from_le_bytes(*line))
        {
            0 => name.to_owned(),
            line => format!("{name} (line {line})"),
        }
    }
}

/// A value that is not UTF-8 comes from a table in MySQL's `latin1`.
fn as_text(value: &[u8]) -> Cow<'_, str> {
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

/// The directory for the copies. `/tmp` is often in the memory.
fn directory() -> PathBuf {
    let is_default = std::env::var_os("TMPDIR").is_none() && tempfile::tempfile_in("/var/tmp").is_ok();
    if is_default {
        "/var/tmp".into()
    } else {
        std::env::temp_dir()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn no_space(error: io::Error) -> Text {
    text!(
        "a temporary copy of Openfire's data cannot be stored in {directory}: {error}. Free up space there, or set \
         TMPDIR to another directory",
        directory = directory().display()
    )
}
