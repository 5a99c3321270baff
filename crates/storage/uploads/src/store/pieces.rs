//! Content store backed by the database, which holds each file as fixed-size chunks.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use storage::{Files, PIECE_BYTES};

use super::{READ_BYTES, StoreError};
use crate::Content;

/// Memory budget that is split evenly among active downloads to determine their read size. Each read is clamped between
/// [`READ_BYTES`] and one chunk.
const DOWNLOADS_BYTES: usize = 2 * 1024 * 1024;

/// Writes a file to the database one chunk at a time.
pub(crate) struct PieceWriter {
    files: Files,
    id: String,
    /// Index of the chunk being filled.
    number: u64,
    /// Buffered data for that chunk.
    piece: Vec<u8>,
}

impl PieceWriter {
    pub(super) fn new(files: Files, id: &str) -> Self {
        Self {
            files,
            id: id.to_owned(),
            number: 0,
            piece: Vec::new(),
        }
    }

    pub(super) async fn put(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - self.piece.len()));
            self.piece.extend_from_slice(now);
            bytes = later;
            if self.piece.len() == PIECE_BYTES {
                self.write_piece().await?;
            }
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<(), StoreError> {
        if self.piece.is_empty() {
            return Ok(());
        }
        self.write_piece().await
    }

    async fn write_piece(&mut self) -> Result<(), StoreError> {
        self.files.put_piece(&self.id, self.number, &self.piece).await?;
        self.number += 1;
        self.piece.clear();
        Ok(())
    }
}

/// Streams files from the database.
///
/// Each download buffers its last read until the client consumes it, so reads shrink as the number of downloads grows.
#[derive(Clone)]
pub(super) struct PieceReader {
    files: Files,
    /// Cloned into each download, so that the reference count tracks how many are active.
    downloads: Arc<()>,
}

impl PieceReader {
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
            let part = reader.read_beginning(&id, &range).await?;
            let rest = range.start + part.len() as u64..range.end;
            Ok(Some((part, (reader, id, rest))))
        });
        parts.boxed()
    }

    /// Reads a prefix of `range` in a single query.
    async fn read_beginning(&self, id: &str, range: &Range<u64>) -> Result<Bytes, StoreError> {
        let share = (DOWNLOADS_BYTES / Arc::strong_count(&self.downloads)).max(READ_BYTES);
        let number = range.start / PIECE_BYTES as u64;
        let mut part = part_of_piece(number * PIECE_BYTES as u64, range);
        part.end = part.end.min(part.start + share);
        let bytes = self.files.piece(id, number, part.clone()).await?;
        let bytes = bytes.filter(|bytes| bytes.len() == part.len());
        bytes.map(Bytes::from).ok_or(StoreError::Incomplete)
    }
}

/// Intersects `range` with the chunk at file offset `position`, returning offsets relative to that chunk.
fn part_of_piece(position: u64, range: &Range<u64>) -> Range<usize> {
    let within = |end: u64| {
        let offset = end.saturating_sub(position).min(PIECE_BYTES as u64);
        usize::try_from(offset).unwrap_or(PIECE_BYTES)
    };
    within(range.start)..within(range.end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_can_begin_and_end_within_pieces() {
        let piece = PIECE_BYTES as u64;
        for (position, range, expected) in [
            (0, 0..5, 0..5),
            (0, 3..piece, 3..PIECE_BYTES),
            (0, 3..piece + 1, 3..PIECE_BYTES),
            (piece, 3..piece + 1, 0..1),
            (piece, piece + 2..piece + 4, 2..4),
        ] {
            assert_eq!(part_of_piece(position, &range), expected, "{position} {range:?}");
        }
    }
}
