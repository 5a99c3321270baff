//! Column metadata and the JSON encoding of snapshot values.
//!
//! Integers and text map to JSON numbers and strings. A blob is encoded as a string if it is valid UTF-8 (XML, for
//! example) and as `{"base64": …}` otherwise.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

use crate::db::{Row, Value, args};
use crate::tables::{Content, TABLES, Table};
use crate::{Secrets, StorageError, migrate};

/// A table's columns in a particular schema version.
pub(super) struct TableColumns {
    pub(super) table: &'static Table,
    /// Comma-separated column names.
    pub(super) names: String,
    pub(super) kinds: Vec<ColumnKind>,
    /// The auto-increment primary key, if any.
    pub(super) auto_increment: Option<IdColumn>,
    /// A foreign key to another row in the same table, if any.
    pub(super) self_reference: Option<IdColumn>,
}

/// A column that holds row IDs.
pub(super) struct IdColumn {
    pub(super) name: String,
    position: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnKind {
    Number,
    Text,
    Bytes,
}

/// A value decoded from a snapshot. `None` represents NULL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ColumnValue {
    Number(Option<i64>),
    Text(Option<String>),
    Bytes(Option<Vec<u8>>),
}

/// Returns each table's columns at a schema version, by inspecting an empty SQLite database migrated to that version.
pub(super) async fn for_version(version: i64) -> Result<Vec<TableColumns>, StorageError> {
    const COLUMNS: &str = "SELECT name, type FROM pragma_table_info(?) ORDER BY cid";
    const AUTO_INCREMENT: &str = "SELECT c.name FROM sqlite_master t JOIN pragma_table_info(t.name) c \
                          WHERE t.name = ? AND t.sql LIKE '%AUTOINCREMENT%' AND c.pk = 1";
    const REFERENCE: &str = "SELECT \"from\" FROM pragma_foreign_key_list(?) WHERE \"table\" = ?";
    let db = migrate::reference_database(version).await?;
    let mut tables = Vec::new();
    for table in TABLES.iter().filter(|table| table.content != Content::Index) {
        let rows = db.rows(COLUMNS, args![table.name]).await?;
        // An older version may not have the table.
        if rows.is_empty() {
            continue;
        }
        let mut names = Vec::new();
        let mut kinds = Vec::new();
        for row in &rows {
            names.push(row.text(0)?);
            kinds.push(ColumnKind::from_sqlite_type(&row.text(1)?)?);
        }
        let auto_increment = db.row(AUTO_INCREMENT, args![table.name]).await?;
        let reference = db.row(REFERENCE, args![table.name, table.name]).await?;
        tables.push(TableColumns {
            table,
            names: names.join(", "),
            kinds,
            auto_increment: IdColumn::find(auto_increment.as_ref(), &names)?,
            self_reference: IdColumn::find(reference.as_ref(), &names)?,
        });
    }
    db.close().await;
    Ok(tables)
}

impl Secrets {
    /// Looks up the secret `name` in a chunk of a backup, where `lines` holds the JSON-encoded rows of `table`.
    #[must_use]
    pub fn find_in_backup(table: &str, lines: &[u8], name: &str) -> Option<Vec<u8>> {
        if table != "secrets" {
            return None;
        }
        let (_, value) = lines
            .split(|byte| *byte == b'\n')
            .filter_map(|line| serde_json::from_slice::<(String, Json)>(line).ok())
            .find(|(found, _)| found == name)?;
        match ColumnKind::Bytes.read(value)? {
            ColumnValue::Bytes(bytes) => bytes,
            ColumnValue::Number(_) | ColumnValue::Text(_) => None,
        }
    }
}

impl IdColumn {
    /// Looks up the column named by `row` in `names`.
    fn find(row: Option<&Row>, names: &[String]) -> Result<Option<Self>, StorageError> {
        let Some(row) = row else { return Ok(None) };
        let name = row.text(0)?;
        let position = names.iter().position(|column| *column == name);
        Ok(position.map(|position| Self { name, position }))
    }
}

impl TableColumns {
    /// Returns the index of `column` within a row.
    pub(super) fn position(&self, column: &str) -> Option<usize> {
        self.names.split(", ").position(|name| name == column)
    }

    /// Appends `row` to `lines` as one line of JSON.
    pub(super) fn write(&self, row: &Row, lines: &mut Vec<u8>) -> Result<(), StorageError> {
        let values = self
            .kinds
            .iter()
            .enumerate()
            .map(|(column, kind)| kind.write(row, column));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        serde_json::to_writer(&mut *lines, &values).map_err(|error| StorageError::corrupt(error.to_string()))?;
        lines.push(b'\n');
        Ok(())
    }

    /// Decodes one line. Returns `None` if it does not match the table's columns.
    pub(super) fn read(&self, line: &[u8]) -> Option<Vec<ColumnValue>> {
        let values: Vec<Json> = serde_json::from_slice(line).ok()?;
        if values.len() != self.kinds.len() {
            return None;
        }
        let values = self.kinds.iter().zip(values);
        values.map(|(kind, value)| kind.read(value)).collect()
    }

    /// Sets the row's self-referencing foreign key to NULL, and returns the row's ID and the ID that it referenced.
    pub(super) fn take_reference(&self, row: &mut [ColumnValue]) -> Option<(i64, i64)> {
        let id = match row[self.auto_increment.as_ref()?.position] {
            ColumnValue::Number(id) => id?,
            _ => return None,
        };
        match &mut row[self.self_reference.as_ref()?.position] {
            ColumnValue::Number(target) => target.take().map(|target| (id, target)),
            _ => None,
        }
    }
}

impl ColumnKind {
    /// Parses an SQLite column type. Ignores case, because SQLite reports built-in types in uppercase and others as
    /// declared.
    fn from_sqlite_type(declared: &str) -> Result<Self, StorageError> {
        match declared.to_ascii_lowercase().as_str() {
            "integer" | "bigint" => Ok(Self::Number),
            "text" => Ok(Self::Text),
            "blob" => Ok(Self::Bytes),
            _ => Err(StorageError::corrupt(format!("unknown column type {declared:?}"))),
        }
    }

    fn write(self, row: &Row, column: usize) -> Result<Json, StorageError> {
        Ok(match self {
            Self::Number => row.maybe_int(column)?.into(),
            Self::Text => row.maybe_text(column)?.into(),
            Self::Bytes => row.maybe_bytes(column)?.map_or(Json::Null, write_bytes),
        })
    }

    fn read(self, value: Json) -> Option<ColumnValue> {
        Some(match (self, value) {
            (Self::Number, Json::Null) => ColumnValue::Number(None),
            (Self::Number, Json::Number(number)) => ColumnValue::Number(Some(number.as_i64()?)),
            (Self::Text, Json::Null) => ColumnValue::Text(None),
            (Self::Text, Json::String(text)) => ColumnValue::Text(Some(text)),
            (Self::Bytes, Json::Null) => ColumnValue::Bytes(None),
            (Self::Bytes, Json::String(text)) => ColumnValue::Bytes(Some(text.into_bytes())),
            (Self::Bytes, Json::Object(object)) => {
                let text = object.get("base64")?.as_str()?;
                ColumnValue::Bytes(Some(STANDARD.decode(text).ok()?))
            }
            _ => return None,
        })
    }
}

fn write_bytes(bytes: Vec<u8>) -> Json {
    match String::from_utf8(bytes) {
        Ok(text) => Json::String(text),
        Err(error) => json!({ "base64": STANDARD.encode(error.as_bytes()) }),
    }
}

impl ColumnValue {
    /// Borrows the value as a bind parameter.
    pub(super) fn as_parameter(&self) -> Value<'_> {
        match self {
            Self::Number(number) => Value::Int(*number),
            Self::Text(text) => Value::Text(text.as_deref()),
            Self::Bytes(bytes) => Value::Bytes(bytes.as_deref()),
        }
    }

    /// Returns the value's size in bytes when bound to a statement.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Number(_) => 8,
            Self::Text(text) => text.as_ref().map_or(0, String::len),
            Self::Bytes(bytes) => bytes.as_ref().map_or(0, Vec::len),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn all_column_types_are_supported() {
        let tables = for_version(migrate::newest_version()).await.unwrap();
        assert_eq!(
            tables.len(),
            TABLES.len() - 2,
            "expected every table except the word and name indexes"
        );
        let accounts = tables.iter().find(|table| table.table.name == "accounts").unwrap();
        assert!(accounts.names.starts_with("id, host_id, localpart, "));
        let blocked = tables.iter().find(|table| table.table.name == "blocked").unwrap();
        assert_eq!(blocked.kinds, [ColumnKind::Number, ColumnKind::Text]);
    }

    #[tokio::test]
    async fn auto_increment_and_self_reference_columns_are_detected() {
        let tables = for_version(migrate::newest_version()).await.unwrap();
        for (name, auto_increment, reference) in [
            ("accounts", Some("id"), None),
            ("blocked", None, None),
            ("pubsub_items", Some("ordinal"), None),
            ("pubsub_nodes", Some("id"), Some("parent_id")),
        ] {
            let table = tables.iter().find(|table| table.table.name == name).unwrap();
            let column_name = |column: &Option<IdColumn>| column.as_ref().map(|column| column.name.clone());
            assert_eq!(column_name(&table.auto_increment).as_deref(), auto_increment, "{name}");
            assert_eq!(column_name(&table.self_reference).as_deref(), reference, "{name}");
        }
    }

    #[test]
    fn blobs_round_trip() {
        for (bytes, json) in [
            (&b"<a>\0\n\"</a>"[..], r#""<a>\u0000\n\"</a>""#),
            (b"", r#""""#),
            (&[0xff, 0], r#"{"base64":"/wA="}"#),
        ] {
            let written = write_bytes(bytes.to_vec());
            assert_eq!(written.to_string(), json);
            let read = ColumnKind::Bytes.read(written);
            assert_eq!(read, Some(ColumnValue::Bytes(Some(bytes.to_vec()))));
        }
    }

    #[test]
    fn mismatched_value_type_is_rejected() {
        for (kind, value) in [
            (ColumnKind::Number, json!("1")),
            (ColumnKind::Number, json!(1.5)),
            (ColumnKind::Number, json!(u64::MAX)),
            (ColumnKind::Text, json!(1)),
            (ColumnKind::Text, json!({ "base64": "" })),
            (ColumnKind::Bytes, json!({ "base64": "?" })),
            (ColumnKind::Bytes, json!([1])),
        ] {
            assert_eq!(kind.read(value.clone()), None, "{kind:?} {value}");
        }
    }
}
