//! The data directory. A file lock allows one server at a time, and is released when its process ends.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use nix::unistd::{Gid, Uid, User};

/// A data directory.
#[derive(Debug, Clone)]
pub struct DataDir {
    path: PathBuf,
}

/// Lock on the data directory. The kernel releases it when the process ends, even after a crash.
#[derive(Debug)]
pub struct DataDirLock {
    _file: File,
}

/// Error while opening the data directory.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum DataDirError {
    #[error("the data directory {path} cannot be used: {error}")]
    Unusable { path: String, error: io::Error },
    #[error("root cannot act as the owner of the data directory {path} ({error}): run this command as that user")]
    OtherOwner { path: String, error: io::Error },
    #[error(
        "another server ({holder}) runs on the data directory {path}: stop it, or set another data_dir for this one"
    )]
    InUse { path: String, holder: String },
}

/// Timeout for commands that are still working on the database when a server starts.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl DataDir {
    /// The directory at this path. It need not exist.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Creates the directory if it is missing. Only its owner can read it: it contains keys and messages.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`] if it cannot be created.
    pub fn create(&self) -> Result<(), DataDirError> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)
            .map_err(|error| self.unusable(error))
    }

    /// User and group of the directory, if this process is root and the directory belongs to somebody else. That
    /// user's server could not read files that root writes there.
    pub fn other_owner(&self) -> Option<(Uid, Gid)> {
        let metadata = fs::metadata(&self.path).ok()?;
        let owner = Uid::from_raw(metadata.uid());
        (Uid::effective().is_root() && !owner.is_root()).then(|| (owner, Gid::from_raw(metadata.gid())))
    }

    /// Changes the user of this process for good to the [other owner](Self::other_owner), if there is one.
    ///
    /// # Errors
    /// [`DataDirError::OtherOwner`] if this process may not change its user.
    pub fn become_owner(&self) -> Result<(), DataDirError> {
        let Some((user, group)) = self.other_owner() else {
            return Ok(());
        };
        change_user(user, group).map_err(|error| DataDirError::OtherOwner {
            path: self.path.display().to_string(),
            error,
        })
    }

    /// Path of the control socket.
    pub fn control_socket(&self) -> PathBuf {
        self.path.join("control.sock")
    }

    /// Random ID of this server, created at its first start. It identifies the server across restarts.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`] if its file cannot be read or written.
    pub fn server_key(&self) -> Result<String, DataDirError> {
        let path = self.path.join("server_key");
        match fs::read_to_string(&path) {
            Ok(key) if !key.trim().is_empty() => return Ok(key.trim().to_owned()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(self.unusable(error)),
        }
        let key = base::random::hex_id();
        // Renamed into place, so that an interrupted start leaves no incomplete file.
        let draft = self.path.join("server_key.new");
        fs::write(&draft, &key).map_err(|error| self.unusable(error))?;
        fs::rename(&draft, &path).map_err(|error| self.unusable(error))?;
        Ok(key)
    }

    /// Directory of self-signed and imported certificates.
    pub fn certificates(&self) -> PathBuf {
        self.path.join("certs")
    }

    /// Locks the directory for a server. Waits for running commands, but fails at once if another server has it.
    ///
    /// # Errors
    /// [`DataDirError::InUse`] if a server has it, or commands keep it for too long. [`DataDirError::Unusable`] if the
    /// lock file cannot be written.
    pub async fn lock_for_server(&self) -> Result<DataDirLock, DataDirError> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let mut file = self.lock_file()?;
            match file.try_lock() {
                Ok(()) => {
                    self.write_holder(&mut file).map_err(|error| self.unusable(error))?;
                    return Ok(DataDirLock { _file: file });
                }
                Err(TryLockError::Error(error)) => return Err(self.unusable(error)),
                Err(TryLockError::WouldBlock) => {
                    let holder = holder(&mut file);
                    if holder.is_some() || tokio::time::Instant::now() >= deadline {
                        let holder = holder.unwrap_or_else(|| "process unknown".to_owned());
                        return Err(DataDirError::InUse {
                            path: self.path.display().to_string(),
                            holder,
                        });
                    }
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Locks the directory for a command, shared with other commands; `None` if a server has it.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`] if the lock file cannot be written.
    pub fn lock_for_command(&self) -> Result<Option<DataDirLock>, DataDirError> {
        let file = self.lock_file()?;
        match file.try_lock_shared() {
            Ok(()) => {
                // No server runs, so this text was left by one that was killed.
                file.set_len(0).map_err(|error| self.unusable(error))?;
                Ok(Some(DataDirLock { _file: file }))
            }
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(self.unusable(error)),
        }
    }

    /// Text of the process that has locked the directory; `None` if it is not locked.
    pub fn holder(&self) -> Option<String> {
        let mut file = File::open(self.path.join("lock")).ok()?;
        match file.try_lock_shared() {
            Err(TryLockError::WouldBlock) => Some(holder(&mut file).unwrap_or_else(|| "process unknown".to_owned())),
            _ => None,
        }
    }

    fn lock_file(&self) -> Result<File, DataDirError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        options
            .open(self.path.join("lock"))
            .map_err(|error| self.unusable(error))
    }

    /// Writes this process's ID into the lock file, for error messages.
    fn write_holder(&self, file: &mut File) -> io::Result<()> {
        file.set_len(0)?;
        file.rewind()?;
        write!(file, "process {}", std::process::id())
    }

    fn unusable(&self, error: io::Error) -> DataDirError {
        DataDirError::Unusable {
            path: self.path.display().to_string(),
            error,
        }
    }
}

/// Takes this user and its groups. `group` is for a user whom the system does not know, as in a container.
#[cfg(target_os = "linux")]
fn change_user(user: Uid, group: Gid) -> io::Result<()> {
    use std::ffi::CString;

    use nix::unistd::{initgroups, setgid, setgroups, setuid};

    if let Some(known) = User::from_uid(user).ok().flatten() {
        initgroups(&CString::new(known.name)?, known.gid)?;
        setgid(known.gid)?;
    } else {
        setgroups(&[])?;
        setgid(group)?;
    }
    Ok(setuid(user)?)
}

/// Fails rather than keep root's supplementary groups, which cannot be dropped here.
#[cfg(not(target_os = "linux"))]
fn change_user(_user: Uid, _group: Gid) -> io::Result<()> {
    Err(io::Error::other(
        "run this command as the owner of the data directory, not as root",
    ))
}

fn holder(file: &mut File) -> Option<String> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.take(64).read_to_string(&mut text).ok()?;
    Some(text).filter(|text| !text.is_empty())
}
