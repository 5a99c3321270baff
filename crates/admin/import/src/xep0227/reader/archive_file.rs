//! Spools the message archive for an account that has not been created yet. The archive may not fit in memory, so it
//! goes to an anonymous temporary file.

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
};

use protocol::{Element, ns};

/// Size at which an archive chunk is considered full.
const CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// A temporary file of length-prefixed messages.
pub struct ArchiveFile(BufWriter<File>);

/// Reads an [`ArchiveFile`] back in chunks.
pub struct ArchiveChunks(BufReader<File>);

impl ArchiveFile {
    pub(super) fn create() -> io::Result<Self> {
        tempfile::tempfile().map(|file| Self(BufWriter::new(file)))
    }

    pub(super) fn add(&mut self, message: &Element) -> io::Result<()> {
        let xml = message.to_xml();
        self.0.write_all(&(xml.len() as u64).to_le_bytes())?;
        self.0.write_all(xml.as_bytes())
    }

    /// Rewinds the file for reading.
    pub fn into_chunks(self) -> io::Result<ArchiveChunks> {
        let mut file = self.0.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Ok(ArchiveChunks(BufReader::new(file)))
    }
}

impl ArchiveChunks {
    /// Returns the next chunk of messages as an `archive` element, or `None` at EOF.
    pub fn next_chunk(&mut self) -> io::Result<Option<String>> {
        let mut messages = String::new();
        while messages.len() < CHUNK_BYTES && self.read_message(&mut messages)? {}
        let archive = || format!("<archive xmlns='{}'>{messages}</archive>", ns::PORTABLE_ARCHIVE);
        Ok((!messages.is_empty()).then(archive))
    }

    /// Appends the next message to `buffer`. Returns `false` at EOF.
    fn read_message(&mut self, buffer: &mut String) -> io::Result<bool> {
        let mut length = [0; 8];
        match self.0.read_exact(&mut length) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            Err(error) => return Err(error),
        }
        let length = u64::from_le_bytes(length);
        self.0.by_ref().take(length).read_to_string(buffer)?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn large_archive_is_read_in_chunks() {
        let mut file = ArchiveFile::create().unwrap();
        let text = "ü".repeat(CHUNK_BYTES / 4);
        for _ in 0..3 {
            file.add(&Element::new("result", ns::MAM).text(&text)).unwrap();
        }
        let mut chunks = file.into_chunks().unwrap();
        let mut counts = Vec::new();
        while let Some(chunk) = chunks.next_chunk().unwrap() {
            assert!(chunk.starts_with("<archive xmlns='urn:xmpp:pie:0#mam'><result "));
            counts.push(chunk.matches("</result>").count());
        }
        assert_eq!(counts, [2, 1]);
    }
}
