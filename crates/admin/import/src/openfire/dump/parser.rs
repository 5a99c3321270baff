//! Parses the SQL statements that define and populate tables.

use std::io::{self, BufRead};

use i18n::{Text, text};

use super::{
    lexer::{Dialect, Lexer, Token, unescape},
    lobs,
};
use crate::openfire::tables::{TableCollector, is_required_table};

/// Leading keywords of statements that can be ignored. An unrecognized keyword means that the file is corrupt.
const IGNORED_KEYWORDS: &str = "set select drop grant revoke comment lock unlock commit begin start end rollback update connect \
    disconnect truncate checkpoint flush analyze vacuum do call change reset refresh security savepoint optimize";
/// Keywords that introduce a constraint or index, rather than a column, in `CREATE TABLE`.
const CONSTRAINT_KEYWORDS: &str = "constraint primary key unique index foreign check fulltext spatial exclude";

/// A row's values, with `None` for NULL.
type Values = Vec<Option<Vec<u8>>>;

pub(super) enum ParseError {
    Io(io::Error),
    /// The statement is outside the subset of SQL that dumps use.
    Syntax,
    Other(Text),
}

pub(super) struct Parser<'a, R> {
    lexer: Lexer<R>,
    token: Token,
    /// Line number of the current token.
    pub(super) line: u64,
    dialect: Dialect,
    /// Current database, for unqualified table names.
    database: String,
    /// Current schema, for unqualified table names.
    schema: String,
    tables: &'a mut TableCollector,
}

impl<'a, R: BufRead> Parser<'a, R> {
    pub(super) fn new(source: R, dialect: Dialect, tables: &'a mut TableCollector) -> Self {
        Self {
            lexer: Lexer::new(source, dialect),
            token: Token::EndOfStatement,
            line: 1,
            dialect,
            database: String::new(),
            schema: String::new(),
            tables,
        }
    }

    /// Returns whether the trailer comment that ends `pg_dump` and `mysqldump` output has been seen.
    pub(super) fn has_seen_trailer(&self) -> bool {
        self.lexer.has_seen_trailer
    }

    /// Parses statements until EOF.
    pub(super) fn parse_statements(&mut self) -> Result<(), ParseError> {
        loop {
            match self.advance()? {
                Token::Eof => return Ok(()),
                Token::EndOfStatement => {}
                Token::Punct(b'\\') => self.parse_psql_command()?,
                Token::Word(word) => {
                    let word = word.to_lowercase();
                    self.parse_statement(&word)?;
                }
                _ => return Err(ParseError::Syntax),
            }
        }
    }

    /// Parses the rest of a statement, given its leading keyword.
    fn parse_statement(&mut self, keyword: &str) -> Result<(), ParseError> {
        if keyword == "delimiter" {
            // Skip the trigger or procedure body that follows.
            while self
                .lexer
                .rest_of_line()?
                .is_some_and(|line| !matches!(line.trim_ascii(), b"DELIMITER ;" | b"delimiter ;" | b";"))
            {}
            return Ok(());
        }

        self.advance()?;
        match keyword {
            "create" => self.parse_create()?,
            "insert" | "replace" => self.parse_insert()?,
            "copy" => self.parse_copy()?,
            "delete" if self.dialect == Dialect::Hsqldb => self.parse_delete()?,
            "alter" if self.dialect == Dialect::Hsqldb => self.parse_alter()?,
            "use" => self.database = self.parse_identifier()?,
            "set" if self.eat_keyword("search_path")? => {
                self.advance()?;
                self.schema = self.parse_identifier().unwrap_or_default();
            }
            "delete" | "alter" => {}
            other if IGNORED_KEYWORDS.split_whitespace().any(|ignored| ignored == other) => {}
            _ => return Err(ParseError::Syntax),
        }

        while self.token != Token::EndOfStatement {
            match self.token {
                // HSQLDB ends every statement with a newline, so EOF here means truncation. Other dumps may omit the
                // final semicolon.
                Token::Eof if self.dialect == Dialect::Hsqldb => {
                    return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
                }
                Token::Eof => break,
                Token::Invalid if self.dialect != Dialect::Hsqldb => return Err(ParseError::Syntax),
                _ => drop(self.advance()?),
            }
        }
        Ok(())
    }

    /// Parses a psql backslash command. Only `\connect` matters, because it switches to another database.
    fn parse_psql_command(&mut self) -> Result<(), ParseError> {
        let line = self.lexer.rest_of_line()?.unwrap_or_default();
        if let Some(("c" | "connect", database)) = String::from_utf8_lossy(&line).split_once(' ') {
            database.trim_matches([' ', ';', '"']).clone_into(&mut self.database);
        }
        Ok(())
    }

    fn parse_create(&mut self) -> Result<(), ParseError> {
        let is_cached = self.eat_keyword("cached")?;
        self.eat_keywords("memory unlogged")?;
        if !self.eat_keyword("table")? {
            return Ok(());
        }
        self.eat_keywords("if not exists")?;
        let Some((schema, name)) = self.parse_table_name()? else {
            return Ok(());
        };
        if is_cached {
            return Err(ParseError::Other(text!(
                "the table {name} is stored in openfire.data, which Hearth cannot read: run SCRIPT 'all.script' in \
                 HSQLDB's SQL tool, and import the resulting file"
            )));
        }

        let mut columns = Vec::new();
        while matches!(self.token, Token::Punct(b'(' | b',')) {
            match self.advance()? {
                Token::Word(word)
                    if CONSTRAINT_KEYWORDS
                        .split(' ')
                        .any(|keyword| keyword.eq_ignore_ascii_case(word)) => {}
                Token::Word(column) | Token::QuotedIdent(column) => columns.push(column.to_lowercase()),
                _ => {}
            }
            self.parse_value()?;
        }
        self.tables.table(&schema, &name).define(columns);
        Ok(())
    }

    fn parse_alter(&mut self) -> Result<(), ParseError> {
        if self.eat_keyword("table")?
            && let Some((schema, name)) = self.parse_table_name()?
            && self.eat_keyword("add")?
            && !self.eat_keyword("constraint")?
        {
            self.eat_keyword("column")?;
            let column = self.parse_identifier()?.to_lowercase();
            self.tables.table(&schema, &name).find_or_add_column(&column);
        }
        Ok(())
    }

    fn parse_insert(&mut self) -> Result<(), ParseError> {
        self.eat_keywords("low_priority delayed ignore into")?;
        let Some((schema, name)) = self.parse_table_name()? else {
            return Ok(());
        };
        let positions = self.parse_column_list(&schema, &name)?;
        self.eat_keywords("overriding system value values")?;
        loop {
            let line = self.line;
            match self.parse_row() {
                Ok(values) => self.add_row((&schema, &name), &positions, values, line)?,
                // HSQLDB has one statement per line, so parsing can resume on the next line.
                Err(ParseError::Syntax) if self.dialect == Dialect::Hsqldb => {
                    self.tables.unreadable_rows.push((name.clone(), line));
                }
                Err(error) => return Err(error),
            }
            if self.token != Token::Punct(b',') || self.dialect == Dialect::Hsqldb {
                return Ok(());
            }
            self.advance()?;
        }
    }

    /// Parses a PostgreSQL `COPY` block, which has one line of tab-separated values per row.
    fn parse_copy(&mut self) -> Result<(), ParseError> {
        let table = self.parse_table_name()?;
        let positions = table
            .as_ref()
            .map(|(schema, name)| self.parse_column_list(schema, name))
            .transpose()?;
        let mut has_rows = false;
        while !matches!(self.token, Token::EndOfStatement | Token::Eof) {
            has_rows |= self.is_keyword("stdin");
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
            if has_rows && let Some(((schema, name), positions)) = table.as_ref().zip(positions.as_ref()) {
                let values = row.split(|byte| *byte == b'\t').map(decode_copy_field).collect();
                self.add_row((schema, name), positions, values, self.line)?;
            }
        }
        Ok(())
    }

    /// Parses a deletion from the HSQLDB log, such as `DELETE FROM T WHERE A=1 AND B IS NULL`.
    fn parse_delete(&mut self) -> Result<(), ParseError> {
        self.eat_keyword("from")?;
        let Some((schema, name)) = self.parse_table_name()? else {
            return Ok(());
        };
        let mut columns = Vec::new();
        let mut values = Vec::new();
        while self.eat_keyword("where")? || self.eat_keyword("and")? {
            columns.push(self.parse_identifier()?.to_lowercase());
            self.advance()?;
            values.push(self.parse_value()?);
        }
        self.tables.table(&schema, &name).delete(columns, &values);
        Ok(())
    }

    /// Adds a row to a table. `positions` holds the column index for each value. A row with the wrong number of values
    /// is recorded as unreadable instead.
    fn add_row(
        &mut self,
        (schema, name): (&str, &str),
        positions: &[usize],
        values: Values,
        line: u64,
    ) -> Result<(), ParseError> {
        if values.len() != positions.len() {
            self.tables.unreadable_rows.push((name.to_owned(), line));
            return Ok(());
        }
        let table = self.tables.table(schema, name);
        let mut row: Values = vec![None; table.columns().len()];
        for (position, value) in positions.iter().zip(values) {
            row[*position] = value;
        }
        table
            .add(line, row.iter().map(Option::as_deref))
            .map_err(ParseError::Other)
    }

    /// Parses a table name into `(schema, name)`. Returns `None` if the import does not need the table.
    fn parse_table_name(&mut self) -> Result<Option<(String, String)>, ParseError> {
        let mut database = self.database.clone();
        let mut schema = self.schema.clone();
        let mut name = self.parse_identifier()?;
        while self.token == Token::Punct(b'.') {
            self.advance()?;
            let qualifier = std::mem::replace(&mut name, self.parse_identifier()?);
            *(if self.dialect == Dialect::Mysql {
                &mut database
            } else {
                &mut schema
            }) = qualifier;
        }
        let scope = [database, schema]
            .into_iter()
            .filter(|part| !part.is_empty() && part != "public");
        Ok(is_required_table(&name).then(|| match self.dialect {
            Dialect::Hsqldb => (String::new(), name.to_lowercase()),
            Dialect::Postgres => (scope.collect::<Vec<_>>().join("."), name.to_lowercase()),
            Dialect::Mysql => (scope.collect(), name),
        }))
    }

    /// Parses an optional column list. Returns the column index for each value in the rows that follow.
    fn parse_column_list(&mut self, schema: &str, name: &str) -> Result<Vec<usize>, ParseError> {
        let mut positions = Vec::new();
        while matches!(self.token, Token::Punct(b'(' | b',')) {
            self.advance()?;
            let column = self.parse_identifier()?.to_lowercase();
            positions.push(self.tables.table(schema, name).find_or_add_column(&column));
        }
        if !positions.is_empty() {
            self.advance()?;
            return Ok(positions);
        }

        let table = self.tables.table(schema, name);
        if table.columns().is_empty()
            && let Some(columns) = lobs::system_table_columns(name)
        {
            table.define(columns);
        }
        match table.columns().len() {
            0 => Err(ParseError::Other(text!(
                "the dump does not name the columns of table {name}: create a dump that includes the schema"
            ))),
            count => Ok((0..count).collect()),
        }
    }

    fn parse_row(&mut self) -> Result<Values, ParseError> {
        let mut values = Vec::new();
        while self.token == Token::Punct(if values.is_empty() { b'(' } else { b',' }) {
            self.advance()?;
            values.push(self.parse_value()?);
        }
        match self.token {
            Token::Punct(b')') => self.advance().map(|_| values),
            Token::Eof => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Err(ParseError::Syntax),
        }
    }

    /// Parses a value up to the next comma or closing parenthesis. Introducers and casts, as in `_binary 'a'` and
    /// `'a'::text`, are ignored.
    fn parse_value(&mut self) -> Result<Option<Vec<u8>>, ParseError> {
        let mut quoted = None;
        let mut unquoted = Vec::new();
        let mut depth = 0;
        while !self.is_keyword("and") || depth > 0 {
            match &mut self.token {
                Token::Punct(b',' | b')') if depth == 0 => break,
                Token::EndOfStatement | Token::Eof => break,
                Token::Invalid => return Err(ParseError::Syntax),
                Token::Punct(b'(') => depth += 1,
                Token::Punct(b')') => depth -= 1,
                Token::Punct(punct) => unquoted.push(*punct),
                Token::Word(part) => unquoted.extend(part.to_lowercase().bytes()),
                Token::QuotedIdent(name) => quoted = quoted.or(Some(std::mem::take(name).into_bytes())),
                Token::Literal(bytes) => quoted = quoted.or(Some(std::mem::take(bytes))),
            }
            self.advance()?;
        }
        Ok(quoted.or((!unquoted.starts_with(b"null")).then_some(unquoted)))
    }

    fn parse_identifier(&mut self) -> Result<String, ParseError> {
        let name = match &mut self.token {
            Token::Word(name) | Token::QuotedIdent(name) => std::mem::take(name),
            Token::Eof => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => return Err(ParseError::Syntax),
        };
        self.advance().map(|_| name)
    }

    fn is_keyword(&self, keyword: &str) -> bool {
        matches!(&self.token, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    /// Consumes the current token if it is `keyword`, and returns whether it did.
    fn eat_keyword(&mut self, keyword: &str) -> Result<bool, ParseError> {
        Ok(self.is_keyword(keyword) && self.advance().map(|_| true)?)
    }

    /// Consumes each of the space-separated `keywords` that is present, in order.
    fn eat_keywords(&mut self, keywords: &str) -> Result<(), ParseError> {
        keywords
            .split(' ')
            .try_for_each(|keyword| self.eat_keyword(keyword).map(drop))
    }

    fn advance(&mut self) -> Result<&Token, ParseError> {
        self.token = self.lexer.next()?;
        if self.token != Token::EndOfStatement {
            self.line = self.lexer.line;
        }
        Ok(&self.token)
    }
}

/// Decodes a field in `COPY` text format.
fn decode_copy_field(field: &[u8]) -> Option<Vec<u8>> {
    let mut value = Vec::with_capacity(field.len());
    let mut bytes = field.iter().copied();
    while let Some(byte) = bytes.next() {
        value.push(if byte == b'\\' {
            bytes.next().map_or(byte, unescape)
        } else {
            byte
        });
    }
    (field != b"\\N").then_some(value)
}

impl From<io::Error> for ParseError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}
