//! Content store backed by the database, which holds each file as fixed-size chunks.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use storage::{FILE_CHUNK_BYTES, Files};

use super::{READ_BYTES, StoreError};
use crate::Content;

/// Memory budget that is split evenly among active downloads to determine their read size. Each read is clamped between
/// [`READ_BYTES`] and one chunk.
const DOWNLOAD_BUDGET_BYTES: usize = 2 * 1024 * 1024;

/// Writes a file to the database one chunk at a time.
pub(crate) struct ChunkWriter {
    files: Files,
    id: String,
    /// Index of the chunk being filled.
    index: u64,
    /// Buffered data for that chunk.
    buffer: Vec<u8>,
}

impl ChunkWriter {
    pub(super) fn new(files: Files, id: &str) -> Self {
        Self {
            files,
            id: id.to_owned(),
            index: 0,
            buffer: Vec::new(),
        }
    }

    pub(super) async fn put(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(FILE_CHUNK_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(head);
            bytes = rest;
            if self.buffer.len() == FILE_CHUNK_BYTES {
                self.write_chunk().await?;
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<(), StoreError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.write_chunk().await
    }

    async fn write_chunk(&mut self) -> Result<(), StoreError> {
        self.files.put_chunk(&self.id, self.index, &self.buffer).await?;
        self.index += 1;
        self.buffer.clear();
        Ok(())
    }
}

/// Streams files from the database.
///
/// Each download buffers its last read until the client consumes it, so reads shrink as the number of downloads grows.
#[derive(Clone)]
pub(super) struct ChunkReader {
    files: Files,
    /// Cloned into each download, so that the reference count tracks how many are active.
    downloads: Arc<()>,
}

impl ChunkReader {
    pub(super) fn new(files: Files) -> Self {
        Self {
            files,
            downloads: Arc::default(),
        }
    }

    /// Streams a byte range of a file.
    pub(super) fn read(&self, id: &str, range: Range<u64>) -> Content {
        let parts = stream::try_unfold((self.clone(), id.to_owned(), range), |(reader, id, range)| async move {
            if range.is_empty() {
                return Ok::<_, StoreError>(None);
            }
            let part = reader.read_prefix(&id, &range).await?;
            let rest = range.start + part.len() as u64..range.end;
            Ok(Some((part, (reader, id, rest))))
        });
        parts.boxed()
    }

    /// Reads a prefix of `range` in a single query.
    async fn read_prefix(&self, id: &str, range: &Range<u64>) -> Result<Bytes, StoreError> {
        let max_len = (DOWNLOAD_BUDGET_BYTES / Arc::strong_count(&self.downloads)).max(READ_BYTES);
        let index = range.start / FILE_CHUNK_BYTES as u64;
        let mut part = range_in_chunk(index * FILE_CHUNK_BYTES as u64, range);
        part.end = part.end.min(part.start + max_len);
        let bytes = self.files.read_chunk(id, index, part.clone()).await?;
        let bytes = bytes.filter(|bytes| bytes.len() == part.len());
        bytes.map(Bytes::from).ok_or(StoreError::Incomplete)
    }
}

/// Intersects `range` with the chunk at file offset `position`, returning offsets relative to that chunk.
fn range_in_chunk(position: u64, range: &Range<u64>) -> Range<usize> {
    let within = |end: u64| {
        let offset = end.saturating_sub(position).min(FILE_CHUNK_BYTES as u64);
        usize::try_from(offset).unwrap_or(FILE_CHUNK_BYTES)
    };
    within(range.start)..within(range.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_can_start_and_end_mid_chunk() {
        let chunk = FILE_CHUNK_BYTES as u64;
        for (position, range, expected) in [
            (0, 0..5, 0..5),
            (0, 3..chunk, 3..FILE_CHUNK_BYTES),
            (0, 3..chunk + 1, 3..FILE_CHUNK_BYTES),
            (chunk, 3..chunk + 1, 0..1),
            (chunk, chunk + 2..chunk + 4, 2..4),
        ] {
            assert_eq!(range_in_chunk(position, &range), expected, "{position} {range:?}");
        }
    }
}
