//! Serializes the test tables as SQL dumps and as embedded HSQLDB databases.

use std::{fmt::Write as _, fs, path::Path};

use super::office::{SECURITY, Table};

/// Size of a block in `openfire.lobs`.
const BLOCK_BYTES: usize = 32 * 1024;

fn rows(table: &Table, separator: &str, mut value: impl FnMut(usize, Option<&str>) -> String) -> Vec<String> {
    let row = |row: &Vec<Option<String>>| {
        let values = row.iter().enumerate().map(|(column, it)| value(column, it.as_deref()));
        values.collect::<Vec<_>>().join(separator)
    };
    table.rows.iter().map(row).collect()
}

fn columns(table: &Table, each: impl Fn(&str) -> String) -> String {
    table
        .columns
        .iter()
        .map(|column| each(column))
        .collect::<Vec<_>>()
        .join(",")
}

/// Renders the tables in `pg_dump` format.
pub(super) fn postgres_dump(tables: &[Table]) -> String {
    let mut dump = "--\n-- PostgreSQL database dump\n--\nSET standard_conforming_strings = on;\n".to_owned();
    for table in tables {
        let value =
            |_, value: Option<&str>| value.map_or("\\N".to_owned(), |it| it.replace('\\', "\\\\").replace('\n', "\\n"));
        let name = table.name.to_lowercase();
        let columns = columns(table, str::to_lowercase);
        writeln!(
            dump,
            "COPY openfire.{name} ({columns}) FROM stdin;\n{}\n\\.",
            rows(table, "\t", value).join("\n")
        )
        .unwrap();
    }
    dump
}

/// Renders statements that create and populate the tables in PostgreSQL.
pub(super) fn postgres_statements(tables: &[Table]) -> String {
    let statements = tables.iter().map(|table| {
        let value =
            |_, value: Option<&str>| value.map_or("NULL".to_owned(), |it| format!("'{}'", it.replace('\'', "''")));
        let columns = columns(table, |it| format!("{it} {}", column_type(it, "text")));
        format!(
            "CREATE TABLE {0} ({columns}); INSERT INTO {0} VALUES ({1});",
            table.name,
            rows(table, ",", value).join("),(")
        )
    });
    statements.collect()
}

/// Renders the tables in `mysqldump` format, which a server can also execute directly.
pub(super) fn mysql_dump(tables: &[Table], is_lower_case: bool) -> String {
    let statements = tables.iter().map(|table| {
        let value = |column: usize, value: Option<&str>| match value {
            None => "NULL".to_owned(),
            // Strings with a binary collation are dumped as hex.
            Some(text) if table.columns[column] == "propValue" => {
                text.bytes().fold("0x".to_owned(), |all, it| format!("{all}{it:02x}"))
            }
            Some(text) => format!(
                "'{}'",
                text.replace('\\', "\\\\").replace('\'', "\\'").replace('\n', "\\n")
            ),
        };
        let name = if is_lower_case {
            table.name.to_lowercase()
        } else {
            table.name.to_owned()
        };
        let columns = columns(table, |it| format!("`{it}` {}", column_type(it, "mediumtext")));
        let charset = if table.name == "ofGroup" {
            "latin1"
        } else {
            "utf8mb4 COLLATE=utf8mb4_bin"
        };
        let rows = rows(table, ",", value).join("),(");
        format!("CREATE TABLE `{name}` ({columns}) DEFAULT CHARSET={charset};\nINSERT INTO `{name}` VALUES ({rows});\n")
    });
    statements.collect()
}

fn column_type<'a>(column: &str, text: &'a str) -> &'a str {
    if ["version", "iterations", "sub", "roomID", "sentDate"].contains(&column) {
        "bigint"
    } else {
        text
    }
}

/// Writes an Openfire home directory with an embedded database. From schema 32 on, PubSub items go in `openfire.lobs`.
pub(super) fn write_embedded(home: &Path, tables: &[Table], schema: u32) {
    let mut script = String::new();
    let mut data = String::new();
    let mut lobs = Vec::new();
    let mut lob_rows = String::new();
    let prefix = if schema < 25 { "" } else { "PUBLIC." };
    for table in tables {
        let name = table.name.to_uppercase();
        let columns = columns(table, |it| format!("{} VARCHAR(99)", it.to_uppercase()));
        write!(
            script,
            "CREATE MEMORY TABLE {prefix}{name}({columns},CONSTRAINT {name}_PK PRIMARY KEY(A,B))\r\n"
        )
        .unwrap();
        let value = |column: usize, value: Option<&str>| match value {
            None => "NULL".to_owned(),
            Some(text) if table.columns[column] == "payload" && schema >= 32 => {
                let block = lobs.len() / BLOCK_BYTES;
                lobs.extend(text.encode_utf16().flat_map(u16::to_be_bytes));
                lobs.resize(lobs.len().next_multiple_of(BLOCK_BYTES), 0);
                let blocks = lobs.len() / BLOCK_BYTES - block;
                let length = text.encode_utf16().count();
                write!(lob_rows, "INSERT INTO LOBS VALUES({block},{blocks},0,{block})\nINSERT INTO LOB_IDS VALUES({block},{length},1,40)\n").unwrap();
                block.to_string()
            }
            Some(text) => {
                let unit = |unit: u16| {
                    u8::try_from(unit)
                        .ok()
                        .filter(|it| (32..127).contains(it))
                        .map_or(format!("\\u{unit:04x}"), |it| char::from(it).into())
                };
                format!(
                    "'{}'",
                    text.replace('\'', "''").encode_utf16().map(unit).collect::<String>()
                )
            }
        };
        for row in rows(table, ",", value) {
            write!(data, "INSERT INTO {name} VALUES({row})\r\n").unwrap();
        }
    }
    let database = home.join("embedded-db");
    fs::create_dir_all(&database).unwrap();
    fs::write(
        database.join("openfire.script"),
        format!("{script}{data}SET SCHEMA SYSTEM_LOBS\n{lob_rows}"),
    )
    .unwrap();
    fs::write(database.join("openfire.lobs"), lobs).unwrap();
    fs::write(database.join("openfire.properties"), "modified=no\n").unwrap();
    write_security(home);
}

/// Makes an embedded database look like a fresh Openfire that is still running: all data is in the transaction log,
/// including a row that was inserted and then deleted.
pub(super) fn move_to_log(home: &Path) {
    let [script, log] = ["script", "log"].map(|it| home.join("embedded-db/openfire").with_extension(it));
    let transient_row = "INSERT INTO OFUSERFLAG VALUES('alice','lockout',NULL,NULL)\nCOMMIT\n\
        /*C2*/DELETE FROM OFUSERFLAG WHERE USERNAME='alice' AND NAME='lockout'\nCOMMIT\n";
    fs::write(log, fs::read_to_string(&script).unwrap() + transient_row).unwrap();
    fs::write(script, "GRANT DBA TO SA\n").unwrap();
}

/// Writes `conf/security.xml`.
pub(super) fn write_security(home: &Path) {
    fs::create_dir_all(home.join("conf")).unwrap();
    fs::write(home.join("conf/security.xml"), SECURITY).unwrap();
}
