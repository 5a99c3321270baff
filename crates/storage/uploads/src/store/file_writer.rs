//! Writes a file. It gets its name when all of it is on the disk, so nobody ever reads a part of it.

use std::{
    fs::{self, File},
    io, mem,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::task::{JoinHandle, spawn_blocking};

/// Bytes that are written at once.
const PART_BYTES: usize = 256 * 1024;
/// Bytes after which the disk begins to store them. Otherwise it does nothing until the file is complete.
#[cfg(target_os = "linux")]
const FLUSH_BYTES: u64 = 8 * 1024 * 1024;

/// Writes a file in parts. While one is written, the next one arrives.
pub(crate) struct FileWriter {
    draft: PathBuf,
    path: PathBuf,
    file: Arc<File>,
    /// Position of the next part.
    position: u64,
    /// The next part.
    part: Vec<u8>,
    /// Writes the part before it, and returns the memory.
    writing: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl FileWriter {
    /// Begins a file, which has the first path until it is complete, and then the second one.
    pub(super) fn create(draft: PathBuf, path: PathBuf) -> io::Result<Self> {
        Ok(Self {
            file: Arc::new(File::create(&draft)?),
            draft,
            path,
            position: 0,
            part: Vec::new(),
            writing: None,
        })
    }

    pub(super) async fn put(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PART_BYTES - self.part.len()));
            self.part.extend_from_slice(now);
            bytes = later;
            if self.part.len() == PART_BYTES {
                self.write_part().await?;
            }
        }
        Ok(())
    }

    /// Gives the file its name. It survives a failure of the power from then on.
    pub(super) async fn finish(mut self) -> io::Result<()> {
        self.written().await?;
        let finishing = spawn_blocking(move || {
            self.file.write_all_at(&self.part, self.position)?;
            self.file.sync_all()?;
            fs::rename(&self.draft, &self.path)?;
            File::open(self.path.parent().unwrap_or(Path::new(".")))?.sync_all()
        });
        finishing.await.map_err(io::Error::other)?
    }

    /// Begins to write the part when the one before it is written.
    async fn write_part(&mut self) -> io::Result<()> {
        let memory = self.written().await?;
        let (file, start) = (Arc::clone(&self.file), self.position);
        let mut part = mem::replace(&mut self.part, memory);
        self.position += part.len() as u64;
        self.writing = Some(spawn_blocking(move || {
            file.write_all_at(&part, start)?;
            begin_flush(&file, start + part.len() as u64);
            part.clear();
            Ok(part)
        }));
        Ok(())
    }

    /// Waits until the last part is written, and returns its memory.
    async fn written(&mut self) -> io::Result<Vec<u8>> {
        match self.writing.take() {
            Some(writing) => writing.await.map_err(io::Error::other)?,
            None => Ok(Vec::new()),
        }
    }
}

/// Lets the disk store the last [`FLUSH_BYTES`] before this position, if that many are new. Does not wait for it.
#[cfg(target_os = "linux")]
fn begin_flush(file: &File, end: u64) {
    use std::num::NonZeroU64;

    use rustix::fs::{Advice, fadvise};

    if end.is_multiple_of(FLUSH_BYTES) {
        // After this advice, Linux writes the bytes to the disk. It also keeps them in memory, because they are not
        // written yet. If it refuses, only the end of the upload takes longer.
        let _ = fadvise(file, end - FLUSH_BYTES, NonZeroU64::new(FLUSH_BYTES), Advice::DontNeed);
    }
}

/// Without `posix_fadvise`, the final sync writes the whole file.
#[cfg(not(target_os = "linux"))]
fn begin_flush(_file: &File, _end: u64) {}
