//! Content store backed by a directory, with one file per upload.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File},
    io,
    ops::Range,
    os::unix::fs::{DirBuilderExt, FileExt},
    path::{Path, PathBuf},
};

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};

use super::{READ_BYTES, StoreError, file_writer::FileWriter};
use crate::Content;

/// The store's root directory, created on demand.
pub(super) struct Directory(PathBuf);

impl Directory {
    pub(super) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// Deletes the directory and everything in it.
    pub(super) fn clear(&self) -> io::Result<()> {
        ignore_missing(fs::remove_dir_all(&self.0))
    }

    /// Opens a writer for a new file.
    pub(super) fn write(&self, id: &str) -> io::Result<FileWriter> {
        self.create()?;
        FileWriter::create(self.partial_path(id)?, self.path(id)?)
    }

    /// Creates an anonymous file, which leaves nothing behind even if the process is killed. Avoids the system's
    /// temporary directory because that is often memory-backed.
    pub(super) fn temporary_file(&self) -> io::Result<File> {
        self.create()?;
        tempfile::tempfile_in(&self.0)
    }

    /// Streams a byte range of a file.
    pub(super) async fn read(&self, id: &str, range: Range<u64>) -> io::Result<Content> {
        Ok(read_chunks(self.open(id).await?, range))
    }

    async fn open(&self, id: &str) -> io::Result<File> {
        let file = tokio::fs::File::open(self.path(id)?).await?;
        Ok(file.into_std().await)
    }

    /// Deletes a file, including any partial upload left behind by a crash. Succeeds if neither exists.
    pub(super) async fn delete(&self, id: &str) -> io::Result<()> {
        ignore_missing(tokio::fs::remove_file(self.path(id)?).await)?;
        ignore_missing(tokio::fs::remove_file(self.partial_path(id)?).await)
    }

    fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)
    }

    /// Returns the path for a file ID. Rejects path traversal, since the ID may come from a corrupt backup.
    fn path(&self, id: &str) -> io::Result<PathBuf> {
        if Path::new(id).file_name() != Some(OsStr::new(id)) {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        Ok(self.0.join(id))
    }

    /// Returns the path used while a file is still being written.
    fn partial_path(&self, id: &str) -> io::Result<PathBuf> {
        self.path(&format!("{id}#1"))
    }
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Streams a byte range in chunks, reusing the buffer unless the connection still holds the previous chunk.
fn read_chunks(file: File, range: Range<u64>) -> Content {
    let parts = stream::try_unfold((file, Bytes::new(), range), |(file, sent, range)| async move {
        if range.is_empty() {
            return Ok::<_, StoreError>(None);
        }
        let length = usize::try_from(range.end - range.start).map_or(READ_BYTES, |rest| rest.min(READ_BYTES));
        let mut buffer = sent.try_into_mut().unwrap_or_default();
        buffer.resize(length, 0);
        let (file, buffer) = fill(file, buffer, range.start).await?;
        let part = buffer.freeze();
        let rest = range.start + part.len() as u64..range.end;
        Ok(Some((part.clone(), (file, part, rest))))
    });
    parts.boxed()
}

/// Fills `buffer` from `position` onward. Truncates the buffer if only a prefix is in the page cache.
async fn fill(file: File, mut buffer: BytesMut, position: u64) -> io::Result<(File, BytesMut)> {
    // Most files are in the page cache, where handing off to a blocking thread would cost more than the read itself.
    #[cfg(target_os = "linux")]
    if let Some(length @ 1..) = read_cached(&file, &mut buffer, position) {
        buffer.truncate(length);
        return Ok((file, buffer));
    }
    let reading = base::blocking::spawn(move || {
        file.read_exact_at(&mut buffer, position)?;
        Ok((file, buffer))
    });
    reading.await.map_err(io::Error::other)?
}

/// Reads only from the page cache, so it never blocks. Returns the number of bytes read.
#[cfg(target_os = "linux")]
fn read_cached(file: &File, buffer: &mut [u8], position: u64) -> Option<usize> {
    let parts = &mut [io::IoSliceMut::new(buffer)];
    rustix::io::preadv2(file, parts, position, rustix::io::ReadWriteFlags::NOWAIT).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures_util::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn file_is_readable_only_once_complete() {
        let temp_dir = tempfile::tempdir().unwrap();
        let directory = Directory::new(temp_dir.path().join("files"));
        for length in [1, 1 << 20, (8 << 20) + 1] {
            let content: Vec<u8> = (0..=250).cycle().take(length).collect();
            let mut writer = directory.write("a").unwrap();
            for piece in content.chunks(700_001) {
                writer.put(piece).await.unwrap();
            }
            assert!(directory.read("a", 0..1).await.is_err(), "{length}");
            writer.finish().await.unwrap();
            for start in [0, length / 2] {
                let parts = directory.read("a", start as u64..length as u64).await.unwrap();
                let parts: Vec<Bytes> = parts.try_collect().await.unwrap();
                assert!(parts.concat() == content[start..], "{length} {start}");
            }
            directory.delete("a").await.unwrap();
            assert_eq!(fs::read_dir(temp_dir.path().join("files")).unwrap().count(), 0);
        }
    }

    /// Hundreds of clients may start a download and then stall.
    #[tokio::test]
    async fn download_reuses_one_small_buffer() {
        let temp_dir = tempfile::tempdir().unwrap();
        fs::write(temp_dir.path().join("a"), vec![1_u8; 1 << 20]).unwrap();
        let directory = Directory::new(temp_dir.path().to_owned());
        let mut parts = directory.read("a", 0..1 << 20).await.unwrap();
        let first = parts.try_next().await.unwrap().unwrap();
        let buffer = first.as_ptr();
        assert!(first.len() <= 16 << 10);
        drop(first);
        while let Some(part) = parts.try_next().await.unwrap() {
            assert!(part.len() <= 16 << 10 && part.as_ptr() == buffer);
        }
    }

    #[tokio::test]
    async fn reading_past_end_of_file_fails() {
        let temp_dir = tempfile::tempdir().unwrap();
        fs::write(temp_dir.path().join("a"), b"abc").unwrap();
        let parts = Directory::new(temp_dir.path().to_owned())
            .read("a", 1..4)
            .await
            .unwrap();
        assert!(parts.try_collect::<Vec<Bytes>>().await.is_err());
    }

    #[test]
    fn path_traversal_is_rejected() {
        let directory = Directory::new(PathBuf::from("/files"));
        assert_eq!(directory.path("a1").ok(), Some(PathBuf::from("/files/a1")));
        for id in ["", ".", "..", "/a", "a/", "a/b", "../a"] {
            assert!(directory.path(id).is_err(), "{id:?}");
        }
    }
}
