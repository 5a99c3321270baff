//! Format of a backup: a tar archive (POSIX ustar), compressed with gzip. `tar -tzf` lists it.
//!
//! Its entries are small, so that neither side ever has much of it in memory. The last one has a hash of all others. It
//! shows whether the archive is complete and undamaged.

use std::{
    fs::File,
    io::{self, Read, Write},
};

use data_encoding::HEXLOWER;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use sha2::{Digest, Sha256};

/// Size of a header. Contents are padded to a multiple of it.
const BLOCK: usize = 512;
/// Name of the last entry.
const END: &str = "sha256";
/// Largest content of an entry. A part of a table has about 1 MiB, and at most one long row more.
const CONTENT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Writes an archive.
pub(super) struct ArchiveWriter {
    hash: Sha256,
    /// Time of all entries, in seconds since 1970.
    modified: u64,
}

/// Reads an archive.
pub(super) struct ArchiveReader {
    source: MultiGzDecoder<File>,
    hash: Sha256,
}

/// An entry of an archive.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) content: Vec<u8>,
}

/// Reason why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file cannot be read.
    #[error("{0}")]
    Io(io::Error),
    /// The file is something else.
    #[error("this is not a backup of Hearth")]
    Other,
    /// The file ends too early.
    #[error("the backup is not complete: it ends too early")]
    Incomplete,
    /// The contents have changed.
    #[error("the backup is damaged")]
    Damaged,
}

impl ArchiveWriter {
    pub(super) fn new(modified: u64) -> Self {
        Self {
            hash: Sha256::new(),
            modified,
        }
    }

    /// Returns the bytes of an entry. Its name has at most 100 bytes.
    pub(super) fn entry(&mut self, name: &str, content: &[u8]) -> Vec<u8> {
        let mut bytes = header(name, content.len(), self.modified).to_vec();
        bytes.extend_from_slice(content);
        bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
        self.hash.update(&bytes);
        compressed(&bytes)
    }

    /// Returns the last bytes.
    pub(super) fn end(mut self) -> Vec<u8> {
        let hash: [u8; 32] = self.hash.clone().finalize().into();
        let mut bytes = self.entry(END, HEXLOWER.encode(&hash).as_bytes());
        // Two empty blocks end an archive.
        bytes.extend(compressed(&[0; 2 * BLOCK]));
        bytes
    }
}

fn header(name: &str, bytes: usize, modified: u64) -> [u8; BLOCK] {
    let mut header = [0; BLOCK];
    let mut set = |start: usize, field: &str| header[start..start + field.len()].copy_from_slice(field.as_bytes());
    set(0, name);
    // Mode, user and group.
    set(100, "0000600\0");
    set(108, "0000000\0");
    set(116, "0000000\0");
    set(124, &format!("{bytes:011o}\0"));
    set(136, &format!("{modified:011o}\0"));
    // The sum counts its own field as spaces.
    set(148, "        ");
    // Kind of the entry: a file.
    set(156, "0");
    set(257, "ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

/// Compresses a part. Parts after each other are one valid gzip file (RFC 1952 §2.2).
fn compressed(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("writing to a vector does not fail");
    encoder.finish().expect("writing to a vector does not fail")
}

impl ArchiveReader {
    /// Reads the file from its beginning.
    pub(super) fn new(file: &File) -> Result<Self, ArchiveError> {
        let mut file = file.try_clone().map_err(ArchiveError::Io)?;
        io::Seek::rewind(&mut file).map_err(ArchiveError::Io)?;
        Ok(Self {
            source: MultiGzDecoder::new(file),
            hash: Sha256::new(),
        })
    }

    /// Returns the next entry; `None` at the end of an archive that is complete and undamaged.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, ArchiveError> {
        let mut header = [0; BLOCK];
        self.source.read_exact(&mut header).map_err(describe)?;
        let (name, length) = parse_header(&header).ok_or(ArchiveError::Damaged)?;
        let mut content = vec![0; length.next_multiple_of(BLOCK)];
        self.source.read_exact(&mut content).map_err(describe)?;
        if name == END {
            let hash: [u8; 32] = self.hash.clone().finalize().into();
            let is_undamaged = content.starts_with(HEXLOWER.encode(&hash).as_bytes());
            return if is_undamaged {
                Ok(None)
            } else {
                Err(ArchiveError::Damaged)
            };
        }
        self.hash.update(header);
        self.hash.update(&content);
        content.truncate(length);
        Ok(Some(Entry { name, content }))
    }
}

fn describe(error: io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => ArchiveError::Incomplete,
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => ArchiveError::Damaged,
        _ => ArchiveError::Io(error),
    }
}

/// Reads the name of an entry, and the length of its content.
fn parse_header(header: &[u8; BLOCK]) -> Option<(String, usize)> {
    let field = |start: usize, end: usize| {
        let field = &header[start..end];
        let length = field.iter().position(|byte| *byte == 0).unwrap_or(field.len());
        std::str::from_utf8(&field[..length]).ok()
    };
    if field(257, 263)? != "ustar" {
        return None;
    }
    let length = u64::from_str_radix(field(124, 136)?, 8).ok()?;
    let length = usize::try_from(length).ok().filter(|_| length <= CONTENT_BYTES_MAX)?;
    Some((field(0, 100)?.to_owned(), length))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn archive() -> Vec<u8> {
        let mut writer = ArchiveWriter::new(1_767_225_600);
        let long: Vec<u8> = (0..=u8::MAX).cycle().take(200_000).collect();
        let mut bytes = writer.entry("a.json", b"{}");
        bytes.extend(writer.entry("empty", b""));
        bytes.extend(writer.entry("files/x/000001", &long));
        bytes.extend(writer.end());
        bytes
    }

    /// Reads an archive to its end. Returns the names and lengths of its entries.
    fn read(bytes: &[u8]) -> Result<Vec<(String, usize)>, ArchiveError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        let (mut reader, mut entries) = (ArchiveReader::new(file.as_file())?, Vec::new());
        while let Some(entry) = reader.next_entry()? {
            entries.push((entry.name, entry.content.len()));
        }
        Ok(entries)
    }

    #[test]
    fn an_archive_has_its_entries_and_an_end() {
        let entries = read(&archive()).unwrap();
        let entries: Vec<_> = entries.iter().map(|(name, length)| (name.as_str(), *length)).collect();
        assert_eq!(entries, [("a.json", 2), ("empty", 0), ("files/x/000001", 200_000)]);
    }

    #[test]
    fn an_archive_that_was_cut_or_changed_is_refused() {
        let complete = archive();
        for length in [0, 1, 100, complete.len() / 2, complete.len() - 100] {
            let cut = read(&complete[..length]);
            assert!(matches!(cut, Err(ArchiveError::Incomplete)), "{length}: {cut:?}");
        }
        for position in (0..complete.len() - 100).step_by(complete.len() / 25) {
            let mut changed = complete.clone();
            changed[position] ^= 0x10;
            // A few bits of gzip's headers have no meaning.
            if let Ok(entries) = read(&changed) {
                assert_eq!(entries, read(&complete).unwrap(), "{position}");
            }
        }
        let mut writer = ArchiveWriter::new(0);
        let mut other = writer.entry("a.json", b"[]");
        other.extend(ArchiveWriter::new(0).end());
        assert!(matches!(read(&other), Err(ArchiveError::Damaged)));
        assert!(read(b"text").is_err());
    }
}
