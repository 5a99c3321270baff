//! Backups on this machine. `ops` makes and reads them.
//!
//! | topic | module |
//! |---|---|
//! | backups that the server makes by itself | `schedule` |
//! | key for secrets and certificates, for backups and from them | `local_files` |
//! | writing a backup to a file | here |

mod local_files;
mod schedule;

use std::{
    fmt::Display,
    fs,
    path::{Path, PathBuf},
    pin::pin,
};

use anyhow::{Context, anyhow};
use futures_util::{Stream, StreamExt};
use tokio::{
    fs::OpenOptions,
    io::{AsyncWrite, AsyncWriteExt},
};

pub(crate) use local_files::{LocalFiles, key_conflict};
pub(crate) use schedule::{BackupJob, BackupSettings, LastBackup};

/// Writes a backup to a new file that only its owner can read. The file gets its name when it is complete. Returns its
/// size.
pub(crate) async fn save<P, E>(parts: impl Stream<Item = Result<P, E>> + Send, path: &Path) -> anyhow::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    let written = async {
        let draft = Draft::of(path);
        let bytes = write(parts, &draft.0).await?;
        fs::rename(&draft.0, path)?;
        Ok::<_, anyhow::Error>(bytes)
    };
    written
        .await
        .with_context(|| format!("the backup {} was not written", path.display()))
}

/// End of the name of a file that is not complete yet.
const DRAFT_END: &str = ".part";

/// Name of the file while it is written. What is left of a backup that was broken off is deleted.
struct Draft(PathBuf);

impl Draft {
    fn of(path: &Path) -> Self {
        let mut name = path.as_os_str().to_owned();
        name.push(DRAFT_END);
        Self(name.into())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // A complete backup has another name by now.
        let _ = fs::remove_file(&self.0);
    }
}

async fn write<P, E>(parts: impl Stream<Item = Result<P, E>> + Send, path: &Path) -> anyhow::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    // Never an existing file: it could be a link that another user has put there.
    let _ = fs::remove_file(path);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(path).await?;
    let bytes = copy(parts, &mut file).await?;
    file.sync_all().await?;
    Ok(bytes)
}

/// Writes all parts of a backup. Returns their size.
pub(crate) async fn copy<P, E>(
    parts: impl Stream<Item = Result<P, E>> + Send,
    to: &mut (impl AsyncWrite + Unpin + Send),
) -> anyhow::Result<u64>
where
    P: AsRef<[u8]> + Send,
    E: Display + Send,
{
    let mut parts = pin!(parts);
    let mut bytes = 0;
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| anyhow!("{error}"))?;
        to.write_all(part.as_ref()).await?;
        bytes += part.as_ref().len() as u64;
    }
    to.flush().await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;

    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn only_a_complete_backup_gets_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("backup.tar.gz");
        let broken = stream::iter([Ok("ab"), Err("the disk of the database is full")]);
        let error = save(broken, &path).await.unwrap_err();
        assert!(
            format!("{error:#}").ends_with("the disk of the database is full"),
            "{error:#}"
        );
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);

        let complete = stream::iter(["ab", "c"].map(Ok::<_, String>));
        assert_eq!(save(complete, &path).await.unwrap(), 3);
        assert_eq!(fs::read_to_string(&path).unwrap(), "abc");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
