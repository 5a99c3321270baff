//! Reads the rows in a dump of PostgreSQL or MySQL, and in the files of HSQLDB. No statement is run. Parsers for SQL want whole
//! statements in memory, and know neither `COPY` nor HSQLDB. Only a few kinds of statements matter here.

mod lexer;
mod lobs;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;
use text::{StaticText, Text, text};

pub(crate) use lobs::Lobs;

use crate::{
    Progress,
    tables::{Collector, is_wanted},
};
use lexer::{Dialect, Lexer, Token, unescaped};

/// Bytes at the beginning of a file from which its kind is guessed.
const START_BYTES: u64 = 64 * 1024;
/// First words of statements that do not matter. Any other word means that the file is damaged.
const IGNORED: &str = "set select drop grant revoke comment lock unlock commit begin start end rollback update connect \
    disconnect truncate checkpoint flush analyze vacuum do call change reset refresh security savepoint optimize";
/// First words of what `CREATE TABLE` lists besides columns.
const NO_COLUMNS: &str = "constraint primary key unique index foreign check fulltext spatial exclude";

/// Values of a row.
type Values = Vec<Option<Vec<u8>>>;

enum Failure {
    Io(io::Error),
    /// The statement is not SQL as dumps have it.
    Syntax,
    Other(Text),
}

struct Parser<'a, R> {
    lexer: Lexer<R>,
    token: Token,
    /// The line of the token.
    line: u64,
    dialect: Dialect,
    /// The present database, and its present schema.
    scope: [String; 2],
    tables: &'a mut Collector,
}

/// Counts the bytes that are read.
struct Counted<'a>(File, &'a Progress);

/// Adds the rows in a file to `tables`. It may be compressed with gzip. Returns whether it is a file of HSQLDB.
pub(crate) fn read(path: &Path, tables: &mut Collector, progress: &Progress) -> Result<bool, Text> {
    let (source, dialect, has_closing) = open(path, progress)?;
    let mut parser = Parser {
        lexer: Lexer::new(source, dialect),
        token: Token::End,
        line: 1,
        dialect,
        scope: Default::default(),
        tables,
    };
    let (result, file, line) = (parser.statements(), path.display(), parser.line);
    match result {
        Ok(()) if has_closing && !parser.lexer.is_complete => Err(text!(
            "{file} is damaged: its last lines are missing. Copy it again, or make a new dump"
        )),
        Ok(()) => Ok(dialect == Dialect::Hsqldb),
        Err(Failure::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Err(text!(
            "{file} is damaged: it ends in the middle of line {line}. Copy it again, or make a new dump"
        )),
        Err(Failure::Syntax) => Err(text!(
            "{file} is damaged in line {line}, or is no dump of a database. Copy it again, or make a new dump"
        )),
        Err(Failure::Io(error)) => Err(unreadable(path, &error)),
        Err(Failure::Other(error)) => Err(error),
    }
}

pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Text {
    let (file, why) = (path.display(), error.to_string());
    match error.kind() {
        io::ErrorKind::PermissionDenied => text!("{file} may not be read: run hearth import openfire as root"),
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => {
            text!("{file} is damaged: {why}. Copy it again, or make a new dump")
        }
        _ => text!("{file} cannot be read: {why}"),
    }
}

/// Opens a file as UTF-8, and guesses its dialect. Also returns whether its program ends each dump with a comment.
fn open<'a>(path: &Path, progress: &'a Progress) -> Result<(impl BufRead + use<'a>, Dialect, bool), Text> {
    let failed = |error| unreadable(path, &error);
    let file = File::open(path).map_err(failed)?;
    progress.begin(
        StaticText("reading Openfire's database"),
        file.metadata().map_err(failed)?.len(),
    );
    let mut file = BufReader::new(Counted(file, progress));
    let file: Box<dyn Read + 'a> = match file.fill_buf().map_err(failed)? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        [b'P', b'G', b'D', b'M', b'P', ..] => {
            let file = path.display();
            return Err(text!(
                "{file} is an archive of pg_dump: convert it with pg_restore --file openfire.sql {file}"
            ));
        }
        _ => Box::new(file),
    };
    // Windows adds a byte order mark, and may change the file to UTF-16.
    let (mut file, mut start) = (decoded(file, None), Vec::new());
    // An error comes again when the parser gets there.
    let _ = file.by_ref().take(START_BYTES).read_to_end(&mut start);
    let text = before_first_value(&String::from_utf8_lossy(&start)).to_owned();
    let is_embedded = path.extension().is_some_and(|it| it == "script" || it == "log");
    let has = |signs: &[&str]| signs.iter().any(|sign| text.contains(sign));
    let dialect = match () {
        () if is_embedded || has(&["CREATE MEMORY TABLE"]) => Dialect::Hsqldb,
        () if has(&["PostgreSQL database", "standard_conforming_strings", "FROM stdin;"]) => Dialect::Postgres,
        () if has(&["`", "/*!", "MySQL", "MariaDB", "ENGINE"]) => Dialect::Mysql,
        () => Dialect::Postgres,
    };
    let declared = ["SET NAMES ", "client_encoding = "]
        .iter()
        .find_map(|it| Some(text.split_once(it)?.1));
    let name = declared.and_then(|rest| rest.split([' ', ';', '\'']).find(|word| !word.is_empty()));
    let name = name.map(|name| name.to_lowercase().replace("win", "windows-"));
    // The tables repair `latin1` value by value, because such dumps often have UTF-8 in spite of it.
    let encoding = name.and_then(|name| Encoding::for_label(name.as_bytes()));
    let encoding = encoding.filter(|it| ![encoding_rs::UTF_8, encoding_rs::WINDOWS_1252].contains(it));
    Ok((
        BufReader::new(decoded(io::Cursor::new(start).chain(file), encoding)),
        dialect,
        has(&["-- Dumped by pg_dump", "-- Server version\t"]),
    ))
}

/// The beginning of a dump, up to its first row. Users have written what follows, so it must not decide how the file is read.
fn before_first_value(start: &str) -> &str {
    let lower = start.to_ascii_lowercase();
    let first = |words: &[&str], from: usize| {
        let ends = words
            .iter()
            .filter_map(|word| Some(lower[from..].find(word)? + word.len()));
        ends.min().map_or(lower.len(), |end| from + end)
    };
    &start[..first(&["values", "from stdin;"], first(&["insert ", "replace ", "copy "], 0))]
}

fn decoded(source: impl Read, encoding: Option<&'static Encoding>) -> impl Read {
    let mut builder = DecodeReaderBytesBuilder::new();
    builder
        .encoding(encoding)
        .utf8_passthru(true)
        .strip_bom(true)
        .build(source)
}

impl<R: BufRead> Parser<'_, R> {
    fn statements(&mut self) -> Result<(), Failure> {
        loop {
            match self.advance()? {
                Token::Eof => return Ok(()),
                Token::End => {}
                Token::Sign(b'\\') => self.psql_command()?,
                Token::Word(word) => {
                    let word = word.to_lowercase();
                    self.statement(&word)?;
                }
                _ => return Err(Failure::Syntax),
            }
        }
    }

    /// Reads a statement after its first word.
    fn statement(&mut self, first: &str) -> Result<(), Failure> {
        if first == "delimiter" {
            // The statements of a trigger or a procedure follow.
            while self
                .lexer
                .rest_of_line()?
                .is_some_and(|line| !matches!(line.trim_ascii(), b"DELIMITER ;" | b"delimiter ;" | b";"))
            {}
            return Ok(());
        }
        self.advance()?;
        match first {
            "create" => self.create()?,
            "insert" | "replace" => self.insert()?,
            "copy" => self.copy()?,
            "delete" if self.dialect == Dialect::Hsqldb => self.delete()?,
            "alter" if self.dialect == Dialect::Hsqldb => self.alter()?,
            "use" => self.scope[0] = self.name()?,
            "set" if self.skip("search_path")? => {
                self.advance()?;
                self.scope[1] = self.name().unwrap_or_default();
            }
            "delete" | "alter" => {}
            other if IGNORED.split_whitespace().any(|known| known == other) => {}
            _ => return Err(Failure::Syntax),
        }
        while self.token != Token::End {
            match self.token {
                // HSQLDB ends each line. Other dumps may lack the last semicolon.
                Token::Eof if self.dialect == Dialect::Hsqldb => {
                    return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
                }
                Token::Eof => break,
                Token::Bad if self.dialect != Dialect::Hsqldb => return Err(Failure::Syntax),
                _ => drop(self.advance()?),
            }
        }
        Ok(())
    }

    fn psql_command(&mut self) -> Result<(), Failure> {
        let line = self.lexer.rest_of_line()?.unwrap_or_default();
        if let Some(("c" | "connect", database)) = String::from_utf8_lossy(&line).split_once(' ') {
            database.trim_matches([' ', ';', '"']).clone_into(&mut self.scope[0]);
        }
        Ok(())
    }

    fn create(&mut self) -> Result<(), Failure> {
        let is_cached = self.skip("cached")?;
        self.skip_all("memory unlogged")?;
        if !self.skip("table")? {
            return Ok(());
        }
        self.skip_all("if not exists")?;
        let Some((schema, name)) = self.table()? else {
            return Ok(());
        };
        if is_cached {
            return Err(Failure::Other(text!(
                "the table {name} is in the file openfire.data, which cannot be read: run SCRIPT 'all.script' in the SQL \
                 tool of HSQLDB, and import that file"
            )));
        }
        let mut columns = Vec::new();
        while matches!(self.token, Token::Sign(b'(' | b',')) {
            match self.advance()? {
                Token::Word(word) if NO_COLUMNS.split(' ').any(|it| it.eq_ignore_ascii_case(word)) => {}
                Token::Word(column) | Token::Name(column) => columns.push(column.to_lowercase()),
                _ => {}
            }
            self.value()?;
        }
        self.tables.table(&schema, &name).define(columns);
        Ok(())
    }

    fn alter(&mut self) -> Result<(), Failure> {
        if self.skip("table")?
            && let Some((schema, name)) = self.table()?
            && self.skip("add")?
            && !self.skip("constraint")?
        {
            self.skip("column")?;
            let column = self.name()?.to_lowercase();
            self.tables.table(&schema, &name).position(&column);
        }
        Ok(())
    }

    fn insert(&mut self) -> Result<(), Failure> {
        self.skip_all("low_priority delayed ignore into")?;
        let Some((schema, name)) = self.table()? else {
            return Ok(());
        };
        let positions = self.positions(&schema, &name)?;
        self.skip_all("overriding system value values")?;
        loop {
            let line = self.line;
            match self.row() {
                Ok(values) => self.add((&schema, &name), &positions, values, line)?,
                // The next line is the next statement in any case.
                Err(Failure::Syntax) if self.dialect == Dialect::Hsqldb => {
                    self.tables.unreadable.push((name.clone(), line));
                }
                Err(error) => return Err(error),
            }
            if self.token != Token::Sign(b',') || self.dialect == Dialect::Hsqldb {
                return Ok(());
            }
            self.advance()?;
        }
    }

    /// PostgreSQL: a line for each row, with tabs between the values.
    fn copy(&mut self) -> Result<(), Failure> {
        let table = self.table()?;
        let positions = table
            .as_ref()
            .map(|(schema, name)| self.positions(schema, name))
            .transpose()?;
        let mut has_rows = false;
        while !matches!(self.token, Token::End | Token::Eof) {
            has_rows |= self.is("stdin");
            self.advance()?;
        }
        self.lexer.rest_of_line()?;
        while has_rows {
            self.line = self.lexer.line;
            let row = self
                .lexer
                .rest_of_line()?
                .ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
            has_rows = row != b"\\.";
            if let Some(((schema, name), positions)) = table.as_ref().zip(positions.as_ref()).filter(|_| has_rows) {
                let values = row.split(|byte| *byte == b'\t').map(copied_value).collect();
                self.add((schema, name), positions, values, self.line)?;
            }
        }
        Ok(())
    }

    /// HSQLDB's log: `DELETE FROM T WHERE A=1 AND B IS NULL`.
    fn delete(&mut self) -> Result<(), Failure> {
        self.skip("from")?;
        let Some((schema, name)) = self.table()? else {
            return Ok(());
        };
        let (mut columns, mut values) = (Vec::new(), Vec::new());
        while self.skip("where")? || self.skip("and")? {
            columns.push(self.name()?.to_lowercase());
            self.advance()?;
            values.push(self.value()?);
        }
        self.tables.table(&schema, &name).delete(columns, &values);
        Ok(())
    }

    fn add(
        &mut self,
        (schema, name): (&str, &str),
        positions: &[usize],
        values: Values,
        line: u64,
    ) -> Result<(), Failure> {
        if values.len() != positions.len() {
            self.tables.unreadable.push((name.to_owned(), line));
            return Ok(());
        }
        let table = self.tables.table(schema, name);
        let mut row: Values = vec![None; table.columns().len()];
        for (position, value) in positions.iter().zip(values) {
            row[*position] = value;
        }
        table
            .add(line, row.iter().map(Option::as_deref))
            .map_err(Failure::Other)
    }

    /// Reads the name of a table. Returns its schema and its name if it is wanted.
    fn table(&mut self) -> Result<Option<(String, String)>, Failure> {
        let ([mut database, mut schema], mut name) = (self.scope.clone(), self.name()?);
        while self.token == Token::Sign(b'.') {
            self.advance()?;
            let outer = std::mem::replace(&mut name, self.name()?);
            *(if self.dialect == Dialect::Mysql {
                &mut database
            } else {
                &mut schema
            }) = outer;
        }
        let scope = [database, schema]
            .into_iter()
            .filter(|it| !it.is_empty() && it != "public");
        Ok(is_wanted(&name).then(|| match self.dialect {
            Dialect::Hsqldb => (String::new(), name.to_lowercase()),
            Dialect::Postgres => (scope.collect::<Vec<_>>().join("."), name.to_lowercase()),
            Dialect::Mysql => (scope.collect(), name),
        }))
    }

    /// Reads a list of columns, if there is one. Returns the positions of the values of the following rows.
    fn positions(&mut self, schema: &str, name: &str) -> Result<Vec<usize>, Failure> {
        let mut positions = Vec::new();
        while matches!(self.token, Token::Sign(b'(' | b',')) {
            self.advance()?;
            let column = self.name()?.to_lowercase();
            positions.push(self.tables.table(schema, name).position(&column));
        }
        if !positions.is_empty() {
            self.advance()?;
            return Ok(positions);
        }
        let table = self.tables.table(schema, name);
        if let Some(columns) = lobs::columns(name).filter(|_| table.columns().is_empty()) {
            table.define(columns);
        }
        match table.columns().len() {
            0 => Err(Failure::Other(text!(
                "the dump does not name the columns of the table {name}: make a dump with the structure of the tables"
            ))),
            count => Ok((0..count).collect()),
        }
    }

    fn row(&mut self) -> Result<Values, Failure> {
        let mut values = Vec::new();
        while self.token == Token::Sign(if values.is_empty() { b'(' } else { b',' }) {
            self.advance()?;
            values.push(self.value()?);
        }
        match self.token {
            Token::Sign(b')') => self.advance().map(|_| values),
            Token::Eof => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Err(Failure::Syntax),
        }
    }

    /// Reads up to the next comma or closing parenthesis. Of `_binary 'a'` and `'a'::text`, the value is the text.
    fn value(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let (mut text, mut word, mut depth) = (None, Vec::new(), 0);
        while !self.is("and") || depth > 0 {
            match &mut self.token {
                Token::Sign(b',' | b')') if depth == 0 => break,
                Token::End | Token::Eof => break,
                Token::Bad => return Err(Failure::Syntax),
                Token::Sign(b'(') => depth += 1,
                Token::Sign(b')') => depth -= 1,
                Token::Sign(sign) => word.push(*sign),
                Token::Word(part) => word.extend(part.to_lowercase().bytes()),
                Token::Name(name) => text = text.or(Some(std::mem::take(name).into_bytes())),
                Token::Text(bytes) => text = text.or(Some(std::mem::take(bytes))),
            }
            self.advance()?;
        }
        Ok(text.or((!word.starts_with(b"null")).then_some(word)))
    }

    fn name(&mut self) -> Result<String, Failure> {
        let name = match &mut self.token {
            Token::Word(name) | Token::Name(name) => std::mem::take(name),
            Token::Eof => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => return Err(Failure::Syntax),
        };
        self.advance().map(|_| name)
    }

    fn is(&self, keyword: &str) -> bool {
        matches!(&self.token, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    /// Skips the token if it is this keyword.
    fn skip(&mut self, keyword: &str) -> Result<bool, Failure> {
        Ok(self.is(keyword) && self.advance().map(|_| true)?)
    }

    fn skip_all(&mut self, keywords: &str) -> Result<(), Failure> {
        keywords.split(' ').try_for_each(|keyword| self.skip(keyword).map(drop))
    }

    fn advance(&mut self) -> Result<&Token, Failure> {
        self.token = self.lexer.next()?;
        if self.token != Token::End {
            self.line = self.lexer.line;
        }
        Ok(&self.token)
    }
}

/// A value in the text format of `COPY`.
fn copied_value(field: &[u8]) -> Option<Vec<u8>> {
    let (mut value, mut bytes) = (Vec::with_capacity(field.len()), field.iter().copied());
    while let Some(byte) = bytes.next() {
        value.push(if byte == b'\\' {
            bytes.next().map_or(byte, unescaped)
        } else {
            byte
        });
    }
    (field != b"\\N").then_some(value)
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| self.1.advance(*count as u64))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The values of `name` and `propValue`, or the error.
    fn check(name: &str, file: &[u8], expected: Result<&[(&str, Option<&str>)], &str>) {
        let directory = tempfile::tempdir().unwrap();
        let (path, mut tables) = (directory.path().join(name), Collector::default());
        std::fs::write(&path, file).unwrap();
        let rows = read(&path, &mut tables, &Progress::default()).and_then(|_| tables.finish()?.all("ofproperty"));
        match (rows, expected) {
            (Ok(rows), Ok(expected)) => {
                let found: Vec<_> = rows
                    .iter()
                    .map(|row| (row.text("name"), row.get("propvalue")))
                    .collect();
                assert_eq!(found, expected);
            }
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
            (rows, _) => panic!("{}: {:?}", String::from_utf8_lossy(file), rows.err()),
        }
    }

    #[test]
    fn mysql_has_escapes_hex_and_triggers() {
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
    fn postgres_has_copy_and_standard_texts() {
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
    fn the_log_of_hsqldb_is_replayed() {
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
    fn values_do_not_decide_how_a_dump_is_read() {
        let value = "PostgreSQL database SET NAMES utf-16 '); INSERT INTO ofProperty VALUES ($$a$$,$$b$$); -- ";
        let dump = format!(
            "INSERT INTO `ofProperty` (name, propValue) VALUES ('x','{}');",
            value.replace('\'', "\\'")
        );
        check("a.sql", dump.as_bytes(), Ok(&[("x", Some(value))]));
    }

    #[test]
    fn damaged_files_are_refused() {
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
            ("a.sql", b"SET a = 1;\n\0\0\0", "damaged in line 2"),
            ("a.sql", b"Dear reader;", "damaged in line 1"),
            ("a.sql", b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x0b", "is damaged"),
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
