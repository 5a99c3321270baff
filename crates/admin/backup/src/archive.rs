//! The backup file format: a gzip-compressed POSIX ustar archive, which `tar -tzf` can list.
//!
//! Entries are kept small to bound memory use in both reader and writer. The final entry holds a hash of all preceding
//! ones, which detects truncation and corruption.
//!
//! The reader parses each [`Header`] itself instead of using [`tar::Archive`], because the hash covers the padding
//! bytes that `Archive` would skip. It never interprets links, sparse files, or GNU and PAX extensions, so a crafted
//! archive cannot use them to bypass the size limits.

use std::{
    fs::File,
    io::{self, Read, Write},
    time::Duration,
};

use data_encoding::HEXLOWER;
use flate2::{Compression, read::MultiGzDecoder, write::GzEncoder};
use futures_util::StreamExt;
use i18n::{Text, Translatable, text};
use jiff::Timestamp;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use tar::{EntryType, Header};
use tokio::{sync::mpsc, time::timeout};

use crate::{BackupInfo, BackupStream, INFO_ENTRY};

/// Tar block size. A header takes one block, and content is padded to a block boundary.
const BLOCK_BYTES: usize = 512;
/// Name of the final checksum entry.
const CHECKSUM_ENTRY: &str = "sha256";
const MAX_NAME_BYTES: usize = 100;
/// Maximum entry size. A table chunk is about 1 MiB, plus at most one large row.
const MAX_CONTENT_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum wait for the next chunk of a streamed archive.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);

/// Encodes entries and computes the archive checksum.
pub(super) struct ArchiveWriter {
    hash: Sha256,
    /// Modification time of all entries.
    modified: Timestamp,
}

/// Decodes entries and verifies the archive checksum.
pub(super) struct ArchiveReader<R = File> {
    source: MultiGzDecoder<R>,
    hash: Sha256,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    pub(super) content: Vec<u8>,
}

/// An error while reading an archive.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file cannot be read.
    Io(io::Error),
    /// The file is not a Hearth backup.
    NotBackup,
    /// The file is truncated.
    Incomplete,
    /// The contents are malformed or do not match the checksum.
    Corrupt,
}

impl ArchiveWriter {
    pub(super) fn new(modified: Timestamp) -> Self {
        Self {
            hash: Sha256::new(),
            modified,
        }
    }

    /// Encodes and compresses an entry. Fails unless `name` is a relative path of at most 100 bytes.
    pub(super) fn entry(&mut self, name: &str, content: &[u8]) -> io::Result<Vec<u8>> {
        if name.len() > MAX_NAME_BYTES {
            return Err(io::ErrorKind::InvalidFilename.into());
        }

        let mut header = Header::new_ustar();
        header.set_path(name)?;
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        header.set_mtime(u64::try_from(self.modified.as_second()).unwrap_or(0));
        header.set_cksum();

        let mut bytes = header.as_bytes().to_vec();
        bytes.extend_from_slice(content);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        self.hash.update(&bytes);
        Ok(compress(&bytes))
    }

    /// Returns the checksum entry and the end-of-archive marker.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let hash: [u8; 32] = self.hash.clone().finalize().into();
        let mut bytes = self
            .entry(CHECKSUM_ENTRY, HEXLOWER.encode(&hash).as_bytes())
            .expect("the name is a short relative path");
        // Two empty blocks end an archive.
        bytes.extend(compress(&[0; 2 * BLOCK_BYTES]));
        bytes
    }
}

/// Compresses `bytes` into one gzip member. Concatenated members form a valid gzip file (RFC 1952 §2.2).
fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("writing to a vector does not fail");
    encoder.finish().expect("writing to a vector does not fail")
}

impl ArchiveReader {
    /// Creates a reader positioned at the start of `file`.
    pub(super) fn new(file: &File) -> Result<Self, ArchiveError> {
        let mut file = file.try_clone().map_err(ArchiveError::Io)?;
        io::Seek::rewind(&mut file).map_err(ArchiveError::Io)?;
        Ok(Self::from_reader(file))
    }
}

impl<R: Read> ArchiveReader<R> {
    fn from_reader(source: R) -> Self {
        Self {
            source: MultiGzDecoder::new(source),
            hash: Sha256::new(),
        }
    }

    /// Returns the next entry, or `None` once the final checksum has been verified.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, ArchiveError> {
        let mut header = Header::new_old();
        self.source.read_exact(header.as_mut_bytes()).map_err(classify_error)?;
        let (name, length) = parse_header(&header).ok_or(ArchiveError::Corrupt)?;
        let mut content = vec![0; length.next_multiple_of(BLOCK_BYTES)];
        self.source.read_exact(&mut content).map_err(classify_error)?;

        if name == CHECKSUM_ENTRY {
            let hash: [u8; 32] = self.hash.clone().finalize().into();
            let is_intact = content.starts_with(HEXLOWER.encode(&hash).as_bytes());
            return if is_intact {
                Ok(None)
            } else {
                Err(ArchiveError::Corrupt)
            };
        }

        self.hash.update(header.as_bytes());
        self.hash.update(&content);
        content.truncate(length);
        Ok(Some(Entry { name, content }))
    }
}

/// Async reader for a streamed archive. A blocking thread decompresses one entry ahead.
pub(super) struct Entries(mpsc::Receiver<Result<Option<Entry>, ArchiveError>>);

/// Adapts a channel of chunks to a blocking `Read`.
struct ChunkReader {
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
    current: io::Cursor<Vec<u8>>,
}

impl Entries {
    /// Starts decoding, and returns the backup metadata and a reader for the remaining entries.
    pub(super) async fn open(mut chunks: BackupStream) -> Result<(BackupInfo, Self), ArchiveError> {
        let (chunk_tx, chunk_rx) = mpsc::channel(1);
        let (entry_tx, entries) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let chunk = match timeout(CHUNK_TIMEOUT, chunks.next()).await {
                    Ok(Some(chunk)) => chunk.map_err(|error| io::Error::other(error.to_string())),
                    Ok(None) => break,
                    Err(_) => Err(io::ErrorKind::TimedOut.into()),
                };
                let is_last = chunk.is_err();
                if chunk_tx.send(chunk).await.is_err() || is_last {
                    break;
                }
            }
        });

        tokio::task::spawn_blocking(move || {
            let mut reader = ArchiveReader::from_reader(ChunkReader {
                chunks: chunk_rx,
                current: io::Cursor::default(),
            });
            loop {
                let entry = reader.next_entry();
                let is_last = !matches!(entry, Ok(Some(_)));
                if entry_tx.blocking_send(entry).is_err() || is_last {
                    break;
                }
            }
        });

        let mut entries = Self(entries);
        let first = entries.next().await?.filter(|entry| entry.name == INFO_ENTRY);
        Ok((first.ok_or(ArchiveError::NotBackup)?.parse()?, entries))
    }

    /// Async equivalent of [`ArchiveReader::next_entry`].
    pub(super) async fn next(&mut self) -> Result<Option<Entry>, ArchiveError> {
        self.0.recv().await.unwrap_or(Err(ArchiveError::Incomplete))
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64 {
            let Some(chunk) = self.chunks.blocking_recv() else {
                return Ok(0);
            };
            self.current = io::Cursor::new(chunk?);
        }
        self.current.read(buffer)
    }
}

impl Entry {
    pub(super) fn parse<T: DeserializeOwned>(&self) -> Result<T, ArchiveError> {
        serde_json::from_slice(&self.content).map_err(|_| ArchiveError::Corrupt)
    }

    /// Returns the path segment that follows `prefix` in the entry's name, which is a table name or a file ID. For
    /// example, `tables/accounts/000001.jsonl` with the prefix `tables/` yields `accounts`.
    pub(super) fn segment_after(&self, prefix: &str) -> Option<&str> {
        Some(self.name.strip_prefix(prefix)?.split_once('/')?.0)
    }
}

impl Translatable for ArchiveError {
    fn text(&self) -> Text {
        match self {
            Self::Io(error) => Text::untranslated(error),
            Self::NotBackup => text!("this is not a Hearth backup"),
            Self::Incomplete => text!("the backup is incomplete: unexpected end of file"),
            Self::Corrupt => text!("the backup is corrupt"),
        }
    }
}

i18n::impl_display!(ArchiveError);

fn classify_error(error: io::Error) -> ArchiveError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => ArchiveError::Incomplete,
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => ArchiveError::Corrupt,
        _ => ArchiveError::Io(error),
    }
}

/// Returns an entry's name and length, or `None` if the header is malformed or exceeds a limit.
fn parse_header(header: &Header) -> Option<(String, usize)> {
    let name = header.as_ustar()?.path_bytes().into_owned();
    let length = header.entry_size().ok()?;
    if name.len() > MAX_NAME_BYTES || length > MAX_CONTENT_BYTES {
        return None;
    }
    Some((String::from_utf8(name).ok()?, usize::try_from(length).ok()?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn archive() -> Vec<u8> {
        let mut writer = ArchiveWriter::new(Timestamp::constant(1_767_225_600, 0));
        let long: Vec<u8> = (0..=u8::MAX).cycle().take(200_000).collect();
        let mut bytes = writer.entry("a.json", b"{}").unwrap();
        bytes.extend(writer.entry("empty", b"").unwrap());
        bytes.extend(writer.entry("files/x/000001", &long).unwrap());
        bytes.extend(writer.finish());
        bytes
    }

    /// Reads a whole archive and returns each entry's name and length.
    fn read(bytes: &[u8]) -> Result<Vec<(String, usize)>, ArchiveError> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        let mut reader = ArchiveReader::new(file.as_file())?;
        let mut entries = Vec::new();
        while let Some(entry) = reader.next_entry()? {
            entries.push((entry.name, entry.content.len()));
        }
        Ok(entries)
    }

    #[test]
    fn entries_round_trip() {
        let entries = read(&archive()).unwrap();
        let entries: Vec<_> = entries.iter().map(|(name, length)| (name.as_str(), *length)).collect();
        assert_eq!(entries, [("a.json", 2), ("empty", 0), ("files/x/000001", 200_000)]);
    }

    #[test]
    fn truncated_or_corrupted_archive_is_rejected() {
        let complete = archive();
        for length in [0, 1, 100, complete.len() / 2, complete.len() - 100] {
            let truncated = read(&complete[..length]);
            assert!(
                matches!(truncated, Err(ArchiveError::Incomplete)),
                "{length}: {truncated:?}"
            );
        }
        for position in (0..complete.len() - 100).step_by(complete.len() / 25) {
            let mut changed = complete.clone();
            changed[position] ^= 0x10;
            // Some gzip header bits are ignored, so flipping them is harmless.
            if let Ok(entries) = read(&changed) {
                assert_eq!(entries, read(&complete).unwrap(), "{position}");
            }
        }
        let mut writer = ArchiveWriter::new(Timestamp::UNIX_EPOCH);
        let mut other = writer.entry("a.json", b"[]").unwrap();
        other.extend(ArchiveWriter::new(Timestamp::UNIX_EPOCH).finish());
        assert!(matches!(read(&other), Err(ArchiveError::Corrupt)));
        assert!(read(b"text").is_err());
    }

    #[test]
    fn oversized_or_non_ustar_header_is_rejected_early() {
        for (mut header, name, size) in [
            (Header::new_ustar(), "a".to_owned(), MAX_CONTENT_BYTES + 1),
            (Header::new_ustar(), "a".to_owned(), u64::MAX),
            (Header::new_ustar(), format!("a/{}", "b".repeat(MAX_NAME_BYTES - 1)), 1),
            (Header::new_gnu(), "a".to_owned(), 1),
        ] {
            header.set_path(&name).unwrap();
            header.set_size(size);
            header.set_cksum();
            let result = read(&compress(header.as_bytes()));
            assert!(
                matches!(result, Err(ArchiveError::Corrupt)),
                "{name}, {size}: {result:?}"
            );
        }
    }
}
