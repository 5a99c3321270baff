//! The data directory and its lock.
//!
//! A server holds the lock exclusively, while commands that open the database directly share it. At most one server can
//! therefore use a directory at a time.

use std::{
    fs::{self, File, OpenOptions, TryLockError},
    io::{self, Read, Seek, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use nix::unistd::{Gid, Uid, User};

/// The directory that holds a node's local state, such as its ID, certificates and control socket.
#[derive(Debug, Clone)]
pub struct DataDir {
    path: PathBuf,
}

/// Lock on the data directory. The kernel releases it when the process ends, even after a crash.
#[derive(Debug)]
pub struct DataDirLock {
    _file: File,
}

/// Failure to access or lock the data directory.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum DataDirError {
    #[error("cannot access the data directory {path}: {error}")]
    Unusable { path: String, error: io::Error },
    #[error(
        "failed to switch from root to the owner of the data directory {path} ({error}): run this command as that \
         user"
    )]
    SwitchUser { path: String, error: io::Error },
    #[error(
        "the data directory {path} is in use by another server ({holder}): stop that server, or set a different \
         data_dir"
    )]
    InUse { path: String, holder: String },
}

/// Maximum time that a starting server waits for running commands to release the lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl DataDir {
    /// Creates a handle for `path`, which does not have to exist yet.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Creates the directory if it is missing, with mode 0700 because it will contain keys and messages.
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

    /// Returns the directory's user and group if this process is root and the owner is not.
    ///
    /// In that case, the server would be unable to read any files that this process creates there.
    pub fn unprivileged_owner(&self) -> Option<(Uid, Gid)> {
        let metadata = fs::metadata(&self.path).ok()?;
        let owner = Uid::from_raw(metadata.uid());
        (Uid::effective().is_root() && !owner.is_root()).then(|| (owner, Gid::from_raw(metadata.gid())))
    }

    /// Permanently drops privileges to the [directory's owner](Self::unprivileged_owner), if that is a different user.
    ///
    /// # Errors
    /// [`DataDirError::SwitchUser`] if the process cannot switch users.
    pub fn switch_to_owner_user(&self) -> Result<(), DataDirError> {
        let Some((user, group)) = self.unprivileged_owner() else {
            return Ok(());
        };
        change_user(user, group).map_err(|error| DataDirError::SwitchUser {
            path: self.path.display().to_string(),
            error,
        })
    }

    /// Returns the path of the Unix socket that commands use to reach the running server.
    pub fn control_socket(&self) -> PathBuf {
        self.path.join("control.sock")
    }

    /// Returns the random ID that identifies this node across restarts, generating it on first use.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`] if its file cannot be read or written.
    pub fn node_key(&self) -> Result<String, DataDirError> {
        let path = self.path.join("server_key");
        match fs::read_to_string(&path) {
            Ok(key) if !key.trim().is_empty() => return Ok(key.trim().to_owned()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(self.unusable(error)),
        }
        let key = base::random::hex_id();
        // Write and rename, so that an interrupted start cannot leave a partial file.
        let temp_path = self.path.join("server_key.new");
        fs::write(&temp_path, &key).map_err(|error| self.unusable(error))?;
        fs::rename(&temp_path, &path).map_err(|error| self.unusable(error))?;
        Ok(key)
    }

    /// Returns the directory for self-signed and imported certificates.
    pub fn certificates(&self) -> PathBuf {
        self.path.join("certs")
    }

    /// Takes the exclusive lock. Waits for running commands, but fails immediately if another server holds the lock.
    ///
    /// # Errors
    /// [`DataDirError::InUse`] if another server holds the lock or commands do not release it in time.
    /// [`DataDirError::Unusable`] if the lock file cannot be written.
    pub async fn lock_for_server(&self) -> Result<DataDirLock, DataDirError> {
        let deadline = tokio::time::Instant::now() + LOCK_TIMEOUT;
        loop {
            let mut file = self.lock_file()?;
            match file.try_lock() {
                Ok(()) => {
                    self.write_holder(&mut file).map_err(|error| self.unusable(error))?;
                    return Ok(DataDirLock { _file: file });
                }
                Err(TryLockError::Error(error)) => return Err(self.unusable(error)),
                Err(TryLockError::WouldBlock) => {
                    let holder = read_holder(&mut file);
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

    /// Takes the shared lock for a command. Returns `None` if a server holds the exclusive lock.
    ///
    /// # Errors
    /// [`DataDirError::Unusable`] if the lock file cannot be written.
    pub fn lock_for_command(&self) -> Result<Option<DataDirLock>, DataDirError> {
        let file = self.lock_file()?;
        match file.try_lock_shared() {
            Ok(()) => {
                // No server is running, so any process ID in the file is stale.
                file.set_len(0).map_err(|error| self.unusable(error))?;
                Ok(Some(DataDirLock { _file: file }))
            }
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(self.unusable(error)),
        }
    }

    /// Describes the server process that holds the lock, or returns `None` if there is none.
    pub fn lock_holder(&self) -> Option<String> {
        let mut file = File::open(self.path.join("lock")).ok()?;
        match file.try_lock_shared() {
            Err(TryLockError::WouldBlock) => {
                Some(read_holder(&mut file).unwrap_or_else(|| "process unknown".to_owned()))
            }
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

/// Switches to `user` and its groups. `group` is the fallback for a user without a passwd entry, as is common in
/// containers.
#[cfg(target_os = "linux")]
fn change_user(user: Uid, group: Gid) -> io::Result<()> {
    use std::ffi::CString;

    use nix::unistd::{initgroups, setgid, setgroups, setuid};

    if let Some(passwd_entry) = User::from_uid(user).ok().flatten() {
        initgroups(&CString::new(passwd_entry.name)?, passwd_entry.gid)?;
        setgid(passwd_entry.gid)?;
    } else {
        setgroups(&[])?;
        setgid(group)?;
    }
    Ok(setuid(user)?)
}

/// Always fails, because root's supplementary groups cannot be dropped on this platform.
#[cfg(not(target_os = "linux"))]
fn change_user(_user: Uid, _group: Gid) -> io::Result<()> {
    Err(io::Error::other(
        "run this command as the owner of the data directory, not as root",
    ))
}

fn read_holder(file: &mut File) -> Option<String> {
    let mut text = String::new();
    file.rewind().ok()?;
    file.take(64).read_to_string(&mut text).ok()?;
    Some(text).filter(|text| !text.is_empty())
}
