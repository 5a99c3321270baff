//! A streaming tokenizer for the SQL in MySQL, PostgreSQL and HSQLDB dumps.

use std::io::{self, BufRead};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Strings use backslash escapes.
    Mysql,
    /// Standard SQL, with `E'…'` and `$tag$…$tag$`.
    Postgres,
    /// Statements end at a newline, and strings use `\uXXXX` escapes.
    Hsqldb,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Token {
    /// A keyword, unquoted identifier or number.
    Word(String),
    /// A quoted identifier.
    QuotedIdent(String),
    /// A string or hex literal, with escapes decoded.
    Literal(Vec<u8>),
    Punct(u8),
    /// The end of a statement.
    EndOfStatement,
    /// A string left unterminated at the end of its line, or a byte that is invalid in SQL.
    Invalid,
    Eof,
}

pub(super) struct Lexer<R> {
    source: R,
    dialect: Dialect,
    /// Line number of the next byte.
    pub(super) line: u64,
    /// Whether the trailer comment that ends `pg_dump` and `mysqldump` output has been seen.
    pub(super) has_seen_trailer: bool,
}

impl<R: BufRead> Lexer<R> {
    pub(super) fn new(source: R, dialect: Dialect) -> Self {
        Self {
            source,
            dialect,
            line: 1,
            has_seen_trailer: false,
        }
    }

    /// Returns the next token. EOF inside a string or comment is an error.
    pub(super) fn next(&mut self) -> io::Result<Token> {
        loop {
            let Some(byte) = self.next_byte()? else {
                return Ok(Token::Eof);
            };
            return Ok(match byte {
                b'\n' if self.dialect == Dialect::Hsqldb => Token::EndOfStatement,
                b' ' | b'\t' | b'\r' | b'\n' => continue,
                b';' => Token::EndOfStatement,
                _ if byte == b'-' && self.eat_byte(b'-')? || byte == b'#' && self.dialect == Dialect::Mysql => {
                    let comment = self.rest_of_line()?.unwrap_or_default();
                    // Matches both "Dump completed" (mysqldump) and "database dump complete" (pg_dump).
                    self.has_seen_trailer |= String::from_utf8_lossy(&comment).contains("ump complete");
                    continue;
                }
                b'/' if self.eat_byte(b'*')? => {
                    self.read_until(b"*/")?;
                    continue;
                }
                b'\'' => self.read_quoted(byte, self.dialect == Dialect::Mysql)?,
                b'"' | b'`' => match self.read_quoted(byte, byte == b'"' && self.dialect == Dialect::Mysql)? {
                    Token::Literal(name) => Token::QuotedIdent(String::from_utf8_lossy(&name).into_owned()),
                    other => other,
                },
                b'$' if self.dialect == Dialect::Postgres && !self.peek()?.is_some_and(|ch| ch.is_ascii_digit()) => {
                    let tag = [b"$", &self.read_until(b"$")?[..], b"$"].concat();
                    Token::Literal(self.read_until(&tag)?)
                }
                _ if is_word_byte(byte) => self.read_word(byte)?,
                0..b' ' => Token::Invalid,
                _ => Token::Punct(byte),
            });
        }
    }

    /// Reads the rest of the line, without its terminator. Returns `None` at EOF.
    pub(super) fn rest_of_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        if self.source.read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }
        self.line += 1;
        line.pop_if(|byte| *byte == b'\n');
        line.pop_if(|byte| *byte == b'\r');
        Ok(Some(line))
    }

    /// Reads a word that starts with `first`, or a prefixed literal such as `0xff`, `X'ff'` or `E'a\n'`.
    fn read_word(&mut self, first: u8) -> io::Result<Token> {
        let mut word = vec![first];
        while let Some(byte) = self.peek()?.filter(|byte| is_word_byte(*byte)) {
            word.push(byte);
            self.source.consume(1);
        }
        let hex = |digits: &[u8]| {
            data_encoding::HEXLOWER_PERMISSIVE
                .decode(digits)
                .map_or(Token::Invalid, Token::Literal)
        };
        Ok(match &word[..] {
            [b'0', b'x', digits @ ..] => hex(digits),
            b"E" | b"e" if self.eat_byte(b'\'')? => self.read_quoted(b'\'', true)?,
            b"X" | b"x" if self.eat_byte(b'\'')? => hex(&self.read_until(b"'")?),
            _ => Token::Word(String::from_utf8_lossy(&word).into_owned()),
        })
    }

    /// Reads a quoted string whose opening quote has already been consumed.
    fn read_quoted(&mut self, quote: u8, has_escapes: bool) -> io::Result<Token> {
        let mut text = Vec::new();
        loop {
            let buffer = self.source.fill_buf()?;
            let plain_len = buffer
                .iter()
                .take_while(|byte| ![quote, b'\\', b'\n'].contains(byte))
                .count();
            text.extend_from_slice(&buffer[..plain_len]);
            self.source.consume(plain_len);
            if self.dialect == Dialect::Hsqldb && self.peek()? == Some(b'\n') {
                return Ok(Token::Invalid);
            }
            match self.required_byte()? {
                byte if byte == quote && !self.eat_byte(quote)? => break,
                b'\\' if has_escapes => match self.required_byte()? {
                    // MySQL keeps the backslash before these.
                    byte @ (b'%' | b'_') if self.dialect == Dialect::Mysql => text.extend([b'\\', byte]),
                    byte => text.push(unescape(byte)),
                },
                byte => text.push(byte),
            }
        }
        Ok(Token::Literal(if self.dialect == Dialect::Hsqldb {
            decode_unicode_escapes(text)
        } else {
            text
        }))
    }

    /// Consumes input up to and including `end`, and returns the bytes before it.
    fn read_until(&mut self, end: &[u8]) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while !bytes.ends_with(end) {
            bytes.push(self.required_byte()?);
        }
        bytes.truncate(bytes.len() - end.len());
        Ok(bytes)
    }

    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.source.fill_buf()?.first().copied())
    }

    fn next_byte(&mut self) -> io::Result<Option<u8>> {
        let byte = self.peek()?;
        self.source.consume(usize::from(byte.is_some()));
        self.line += u64::from(byte == Some(b'\n'));
        Ok(byte)
    }

    fn required_byte(&mut self) -> io::Result<u8> {
        self.next_byte()?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Consumes the next byte if it equals `byte`, and returns whether it did.
    fn eat_byte(&mut self, byte: u8) -> io::Result<bool> {
        let is_next = self.peek()? == Some(byte);
        self.source.consume(usize::from(is_next));
        Ok(is_next)
    }
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// Decodes the byte that follows a backslash.
pub(super) fn unescape(byte: u8) -> u8 {
    match byte {
        b'0' => 0,
        b'b' => 8,
        b't' => b'\t',
        b'n' => b'\n',
        b'v' => 11,
        b'f' => 12,
        b'r' => b'\r',
        b'Z' => 26,
        other => other,
    }
}

/// Decodes the `\uXXXX` escapes that HSQLDB writes for non-ASCII UTF-16 code units. Any other backslash is literal.
fn decode_unicode_escapes(text: Vec<u8>) -> Vec<u8> {
    let Some(escaped) = str::from_utf8(&text).ok().filter(|text| text.contains("\\u")) else {
        return text;
    };
    let mut parts = escaped.split("\\u");
    let mut units: Vec<u16> = parts.next().unwrap_or_default().encode_utf16().collect();
    for part in parts {
        let unit = part
            .split_at_checked(4)
            .and_then(|(hex, rest)| Some((u16::from_str_radix(hex, 16).ok()?, rest)));
        match unit {
            Some((unit, rest)) => units.extend([unit].into_iter().chain(rest.encode_utf16())),
            None => units.extend("\\u".encode_utf16().chain(part.encode_utf16())),
        }
    }
    String::from_utf16_lossy(&units).into_bytes()
}
