//! Extracts rows from PostgreSQL and MySQL dumps and from HSQLDB files, without executing any SQL.
//!
//! The parser is hand-written because general-purpose SQL parsers hold whole statements in memory and support neither
//! `COPY` nor HSQLDB. Only a few statement types need to be recognized.

mod file;
mod lexer;
mod lobs;
mod parser;

use std::{io, path::Path};

use i18n::{Text, text};

use crate::openfire::{Progress, tables::TableCollector};
use lexer::Dialect;
use parser::{ParseError, Parser};

pub(crate) use file::read_error;
pub(crate) use lobs::Lobs;

/// Reads the rows from a plain or gzipped file into `tables`. Returns whether the file is in HSQLDB format.
pub(crate) fn read(path: &Path, tables: &mut TableCollector, progress: &Progress) -> Result<bool, Text> {
    let (source, dialect, expects_trailer) = file::open(path, progress)?;
    let mut parser = Parser::new(source, dialect, tables);
    let result = parser.parse_statements();
    let file = path.display();
    let line = parser.line;
    match result {
        Ok(()) if expects_trailer && !parser.has_seen_trailer() => Err(text!(
            "{file} is truncated: its last lines are missing. Copy it again, or create a new dump"
        )),
        Ok(()) => Ok(dialect == Dialect::Hsqldb),
        Err(ParseError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Err(text!(
            "{file} is truncated: it ends in the middle of line {line}. Copy it again, or create a new dump"
        )),
        Err(ParseError::Syntax) => Err(text!(
            "{file} is corrupt at line {line}, or is not a database dump. Copy it again, or create a new dump"
        )),
        Err(ParseError::Io(error)) => Err(read_error(path, &error)),
        Err(ParseError::Other(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Parses `file` and asserts on the resulting `(name, propValue)` rows, or on a substring of the error.
    fn check(name: &str, file: &[u8], expected: Result<&[(&str, Option<&str>)], &str>) {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(name);
        let mut tables = TableCollector::default();
        std::fs::write(&path, file).unwrap();
        let rows =
            read(&path, &mut tables, &Progress::default()).and_then(|_| tables.finish()?.load_rows("ofproperty"));
        match (rows, expected) {
            (Ok(rows), Ok(expected)) => {
                let actual: Vec<_> = rows
                    .iter()
                    .map(|row| (row.text("name"), row.get("propvalue")))
                    .collect();
                assert_eq!(actual, expected);
            }
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
            (rows, _) => panic!("{}: {:?}", String::from_utf8_lossy(file), rows.err()),
        }
    }

    #[test]
    fn parses_mysql_escapes_hex_and_triggers() {
        let dump = b"\xef\xbb\xbf# Dump\n/*!40101 SET NAMES utf8 */;\nUSE `of`;\nCREATE TABLE IF NOT EXISTS `ofproperty` (\n\
            `propValue` decimal(3,1) COMMENT 'a, b', `name` text, PRIMARY KEY (`name`)) ENGINE=InnoDB;\n\
            DELIMITER ;;\nCREATE TRIGGER t BEGIN INSERT INTO ofproperty VALUES (1,2); END ;;\nDELIMITER ;\n\
            INSERT INTO `other` VALUES ('x;');\n\
            insert  into `ofproperty` values ('it\\'s\\n''so\\\\','a'),(0x6e6f,'b'),(_binary '\xfc','c'),(NULL,'d'),(-1,'e');";
        let rows = [
            ("a", Some("it's\n'so\\")),
            ("b", Some("no")),
            ("c", Some("\u{fc}")),
            ("d", None),
            ("e", Some("-1")),
        ];
        check("a.sql", dump, Ok(&rows));
        let chinese = b"/*!40101 SET NAMES gbk */;INSERT INTO ofProperty (name, propValue) VALUES ('a','\xd5\x5c');";
        check("a.sql", chinese, Ok(&[("a", Some("\u{8aa0}"))]));
    }

    #[test]
    fn parses_postgres_copy_and_standard_strings() {
        let dump = b"\\restrict x\nSET standard_conforming_strings = on;\nCREATE FUNCTION f() AS $a$ it's; $a$;\n\
            COPY public.other (a) FROM stdin;\nit's\n\\.\n\
            COPY public.ofproperty (name, propvalue) FROM stdin;\r\na\tx\\\\20\\ty\r\nb\t\\N\r\nc\r\n\\.\r\n\
            INSERT INTO ofProperty VALUES ('d', 'x\\20'::text), ('e', E'\\n');";
        check(
            "a.sql",
            dump,
            Ok(&[
                ("a", Some("x\\20\ty")),
                ("b", None),
                ("d", Some("x\\20")),
                ("e", Some("\n")),
            ]),
        );
    }

    #[test]
    fn replays_hsqldb_log() {
        let log = br"/*C4*/CREATE TABLE ofProperty (name VARCHAR(100) NOT NULL, CONSTRAINT p PRIMARY KEY (name))
INSERT INTO OFPROPERTY VALUES('old')
ALTER TABLE ofProperty ADD COLUMN propValue VARCHAR(4000)
INSERT INTO OFPROPERTY VALUES('a','first')
INSERT INTO OFPROPERTY VALUES('bad','no end)
DELETE FROM OFPROPERTY WHERE NAME='a'
INSERT INTO OFPROPERTY VALUES('a','O''Neil \u00c4 back\slash \u005cu0041 \ud83d\ude00')
COMMIT
";
        check(
            "a.log",
            log,
            Ok(&[
                ("old", None),
                ("a", Some("O'Neil \u{c4} back\\slash \\u0041 \u{1f600}")),
            ]),
        );
    }

    #[test]
    fn row_values_do_not_affect_format_detection() {
        let value = "PostgreSQL database SET NAMES utf-16 '); INSERT INTO ofProperty VALUES ($$a$$,$$b$$); -- ";
        let dump = format!(
            "INSERT INTO `ofProperty` (name, propValue) VALUES ('x','{}');",
            value.replace('\'', "\\'")
        );
        check("a.sql", dump.as_bytes(), Ok(&[("x", Some(value))]));
    }

    #[test]
    fn corrupt_files_are_rejected() {
        for (name, file, error) in [
            (
                "a.sql",
                &b"\nINSERT INTO `ofUser` (a) VALUES ('x'),('y"[..],
                "ends in the middle of line 2",
            ),
            ("a.sql", b"INSERT INTO `ofUser` (a) VALUES ('x'),", "ends in the middle"),
            ("a.sql", b"COPY ofuser (a) FROM stdin;\nx\n", "ends in the middle"),
            (
                "a.script",
                b"CREATE MEMORY TABLE OFUSER(A INTEGER)\nINSERT INTO OFUSER VALUES(1",
                "ends in the middle",
            ),
            ("a.sql", b"SET a = 1;\n\0\0\0", "corrupt at line 2"),
            ("a.sql", b"Dear reader;", "corrupt at line 1"),
            ("a.sql", b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x0b", "Copy it again"),
            ("a.sql", b"PGDMP", "pg_restore"),
            (
                "a.sql",
                b"-- Dumped by pg_dump\nSET a = 1;\n",
                "its last lines are missing",
            ),
            ("a.sql", b"INSERT INTO ofUser VALUES (1);", "does not name the columns"),
        ] {
            check(name, file, Err(error));
        }
    }
}
