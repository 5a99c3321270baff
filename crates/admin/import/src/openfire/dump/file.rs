//! Opens a dump and detects its compression, encoding and SQL dialect.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read},
    path::Path,
};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;
use i18n::{StaticText, Text, text};

use super::lexer::Dialect;
use crate::openfire::Progress;

/// Number of leading bytes examined to detect the format.
const SNIFF_BYTES: u64 = 64 * 1024;

/// A file reader that reports the bytes read as progress.
struct ProgressReader<'a>(File, &'a Progress);

/// Turns an I/O error into a message for the operator.
pub(crate) fn read_error(path: &Path, error: &io::Error) -> Text {
    let file = path.display();
    let reason = error.to_string();
    match error.kind() {
        io::ErrorKind::PermissionDenied => text!("no permission to read {file}: run hearth import openfire as root"),
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => {
            text!("{file} is corrupt: {reason}. Copy it again, or create a new dump")
        }
        _ => text!("failed to read {file}: {reason}"),
    }
}

/// Opens a dump as a UTF-8 stream and returns `(reader, dialect, expects_trailer)`.
///
/// `expects_trailer` is true if the dump was written by a tool that always ends its output with a comment. The caller
/// can then detect truncation by the absence of that comment.
pub(super) fn open<'a>(path: &Path, progress: &'a Progress) -> Result<(impl BufRead + use<'a>, Dialect, bool), Text> {
    let to_error = |error| read_error(path, &error);
    let file = File::open(path).map_err(to_error)?;
    progress.begin(
        StaticText("reading Openfire's database"),
        file.metadata().map_err(to_error)?.len(),
    );
    let mut file = BufReader::new(ProgressReader(file, progress));
    let file: Box<dyn Read + 'a> = match file.fill_buf().map_err(to_error)? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        [b'P', b'G', b'D', b'M', b'P', ..] => {
            let file = path.display();
            return Err(text!(
                "{file} is a pg_dump archive: convert it with pg_restore --file openfire.sql {file}"
            ));
        }
        _ => Box::new(file),
    };

    // Windows tools add a byte order mark and may convert the file to UTF-16.
    let mut file = transcode_to_utf8(file, None);
    let mut start = Vec::new();
    // Any read error will recur when the parser reaches this point.
    let _ = file.by_ref().take(SNIFF_BYTES).read_to_end(&mut start);
    let text = before_first_value(&String::from_utf8_lossy(&start)).to_owned();
    let is_hsqldb = path.extension().is_some_and(|ext| ext == "script" || ext == "log");
    let contains_any = |markers: &[&str]| markers.iter().any(|marker| text.contains(marker));
    let dialect = match () {
        () if is_hsqldb || contains_any(&["CREATE MEMORY TABLE"]) => Dialect::Hsqldb,
        () if contains_any(&["PostgreSQL database", "standard_conforming_strings", "FROM stdin;"]) => Dialect::Postgres,
        () if contains_any(&["`", "/*!", "MySQL", "MariaDB", "ENGINE"]) => Dialect::Mysql,
        () => Dialect::Postgres,
    };

    let declared_encoding = ["SET NAMES ", "client_encoding = "]
        .iter()
        .find_map(|candidate| Some(text.split_once(candidate)?.1));
    let name = declared_encoding.and_then(|rest| rest.split([' ', ';', '\'']).find(|word| !word.is_empty()));
    let name = name.map(|name| name.to_lowercase().replace("win", "windows-"));
    // Dumps that declare `latin1` (which maps to Windows-1252) often contain UTF-8. They are not transcoded here; the
    // `tables` module decodes each value separately instead.
    let encoding = name.and_then(|name| Encoding::for_label(name.as_bytes()));
    let encoding = encoding.filter(|candidate| ![encoding_rs::UTF_8, encoding_rs::WINDOWS_1252].contains(candidate));
    Ok((
        BufReader::new(transcode_to_utf8(io::Cursor::new(start).chain(file), encoding)),
        dialect,
        contains_any(&["-- Dumped by pg_dump", "-- Server version\t"]),
    ))
}

/// Returns the part of a dump before its first row. Row data is user-controlled and must not influence format
/// detection.
fn before_first_value(start: &str) -> &str {
    let lower = start.to_ascii_lowercase();
    let end_of_first = |words: &[&str], from: usize| {
        let ends = words
            .iter()
            .filter_map(|word| Some(lower[from..].find(word)? + word.len()));
        ends.min().map_or(lower.len(), |end| from + end)
    };
    &start[..end_of_first(
        &["values", "from stdin;"],
        end_of_first(&["insert ", "replace ", "copy "], 0),
    )]
}

fn transcode_to_utf8(source: impl Read, encoding: Option<&'static Encoding>) -> impl Read {
    let mut builder = DecodeReaderBytesBuilder::new();
    builder
        .encoding(encoding)
        .utf8_passthru(true)
        .strip_bom(true)
        .build(source)
}

impl Read for ProgressReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| self.1.advance(*count as u64))
    }
}
