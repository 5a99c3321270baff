//! Saves a backup to a file atomically.

use std::{
    fmt::Display,
    fs, io,
    path::{Path, PathBuf},
    pin::pin,
};

use futures_util::{Stream, StreamExt};
use i18n::{Text, text};
use tokio::{
    fs::OpenOptions,
    io::{AsyncWrite, AsyncWriteExt},
};

/// Writes a backup to a new file readable only by its owner, and returns the size in bytes. The file appears at `path`
/// only once it is complete.
///
/// # Errors
/// Fails if a chunk cannot be read or written.
pub async fn save_backup<P, E>(chunks: impl Stream<Item = Result<P, E>> + Send, path: &Path) -> io::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    write_atomically(chunks, path)
        .await
        .map_err(|error| io::Error::other(write_error(path, &error)))
}

/// Like [`save_backup`], but returns the bare I/O error.
pub(crate) async fn write_atomically<P, E>(
    chunks: impl Stream<Item = Result<P, E>> + Send,
    path: &Path,
) -> io::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    let partial = PartialFile::new(path);
    let bytes = write(chunks, &partial.0).await?;
    fs::rename(&partial.0, path)?;
    Ok(bytes)
}

pub(crate) fn write_error(path: &Path, error: &io::Error) -> Text {
    text!("failed to write backup {file}: {error}", file = path.display())
}

/// File name suffix used while a backup is being written.
pub(crate) const PARTIAL_SUFFIX: &str = ".part";

/// Temporary path of a backup in progress. The file is deleted on drop, which cleans up aborted backups.
struct PartialFile(PathBuf);

impl PartialFile {
    fn new(path: &Path) -> Self {
        let mut name = path.as_os_str().to_owned();
        name.push(PARTIAL_SUFFIX);
        Self(name.into())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // A completed backup has already been renamed, so this fails harmlessly.
        let _ = fs::remove_file(&self.0);
    }
}

async fn write<P, E>(chunks: impl Stream<Item = Result<P, E>> + Send, path: &Path) -> io::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    // Never open an existing file, which could be a link planted by another user.
    let _ = fs::remove_file(path);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).await?;
    let bytes = copy_download(chunks, &mut file).await?;
    file.sync_all().await?;
    Ok(bytes)
}

/// Copies a download stream to a writer, and returns the number of bytes written.
///
/// # Errors
/// Fails if a chunk cannot be read or written.
pub async fn copy_download<P, E>(
    chunks: impl Stream<Item = Result<P, E>> + Send,
    writer: &mut (impl AsyncWrite + Unpin + Send),
) -> io::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    let mut chunks = pin!(chunks);
    let mut bytes = 0;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| io::Error::other(error.to_string()))?;
        writer.write_all(chunk.as_ref()).await?;
        bytes += chunk.as_ref().len() as u64;
    }
    writer.flush().await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;

    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn file_appears_only_when_backup_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup.tar.gz");
        let broken = stream::iter([Ok("ab"), Err("the disk of the database is full")]);
        let error = save_backup(broken, &path).await.unwrap_err();
        assert!(
            format!("{error:#}").ends_with("the disk of the database is full"),
            "{error:#}"
        );
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);

        let complete = stream::iter(["ab", "c"].map(Ok::<_, String>));
        assert_eq!(save_backup(complete, &path).await.unwrap(), 3);
        assert_eq!(fs::read_to_string(&path).unwrap(), "abc");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
