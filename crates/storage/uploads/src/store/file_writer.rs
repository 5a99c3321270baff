//! Atomic file writer. A file is renamed into place only after it is fully on disk, so readers never see partial
//! contents.

use std::{
    fs::{self, File},
    io, mem,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::task::{JoinHandle, spawn_blocking};

/// Size of each write.
const PART_BYTES: usize = 256 * 1024;
/// Number of bytes between writeback hints. Without them, the disk would sit idle until the file is complete.
#[cfg(target_os = "linux")]
const FLUSH_BYTES: u64 = 8 * 1024 * 1024;

/// Double-buffered file writer that receives the next part while writing the previous one.
pub(crate) struct FileWriter {
    partial_path: PathBuf,
    path: PathBuf,
    file: Arc<File>,
    /// File offset of `part`.
    position: u64,
    /// The buffer being filled.
    part: Vec<u8>,
    /// The in-flight write of the previous part, which returns its buffer for reuse.
    writing: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl FileWriter {
    /// Creates a file at `partial_path`, to be renamed to `path` when complete.
    pub(super) fn create(partial_path: PathBuf, path: PathBuf) -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(File::create(&partial_path)?),
            partial_path,
            path,
            position: 0,
            part: Vec::new(),
            writing: None,
        })
    }

    pub(super) async fn put(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(PART_BYTES - self.part.len()));
            self.part.extend_from_slice(head);
            bytes = rest;
            if self.part.len() == PART_BYTES {
                self.write_part().await?;
            }
        }
        Ok(())
    }

    /// Syncs the file and renames it into place. Once this returns, the file survives a power failure.
    pub(super) async fn finish(mut self) -> io::Result<()> {
        self.wait_for_write().await?;
        let finishing = spawn_blocking(move || {
            self.file.write_all_at(&self.part, self.position)?;
            self.file.sync_all()?;
            fs::rename(&self.partial_path, &self.path)?;
            File::open(self.path.parent().unwrap_or(Path::new(".")))?.sync_all()
        });
        finishing.await.map_err(io::Error::other)?
    }

    /// Waits for the previous write, then starts writing the current part in the background.
    async fn write_part(&mut self) -> io::Result<()> {
        let spare = self.wait_for_write().await?;
        let file = Arc::clone(&self.file);
        let start = self.position;
        let mut part = mem::replace(&mut self.part, spare);
        self.position += part.len() as u64;
        self.writing = Some(spawn_blocking(move || {
            file.write_all_at(&part, start)?;
            begin_flush(&file, start + part.len() as u64);
            part.clear();
            Ok(part)
        }));
        Ok(())
    }

    /// Waits for the in-flight write, if any, and returns an empty buffer for reuse.
    async fn wait_for_write(&mut self) -> io::Result<Vec<u8>> {
        match self.writing.take() {
            Some(writing) => writing.await.map_err(io::Error::other)?,
            None => Ok(Vec::new()),
        }
    }
}

/// Starts asynchronous writeback of the preceding [`FLUSH_BYTES`] whenever `end` reaches a multiple of that size.
#[cfg(target_os = "linux")]
fn begin_flush(file: &File, end: u64) {
    use std::num::NonZeroU64;

    use rustix::fs::{Advice, fadvise};

    if end.is_multiple_of(FLUSH_BYTES) {
        // `DONTNEED` makes Linux start writeback, but the pages stay cached because they are still dirty. A failure
        // merely slows down the final sync.
        let _ = fadvise(file, end - FLUSH_BYTES, NonZeroU64::new(FLUSH_BYTES), Advice::DontNeed);
    }
}

/// Without `posix_fadvise`, the final sync writes the whole file.
#[cfg(not(target_os = "linux"))]
fn begin_flush(_file: &File, _end: u64) {}
