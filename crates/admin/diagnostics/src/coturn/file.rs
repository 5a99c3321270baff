//! Reads and writes coturn's configuration file, which contains the shared secret and must be readable only by root and
//! coturn.

use std::{
    fs::{self, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail};
use nix::unistd::{Group, Uid};
use tempfile::NamedTempFile;

use super::{FIRST_LINE, LAST_LINE};

/// Path on Debian.
const DEBIAN_FILE: &str = "/etc/turnserver.conf";
/// Configuration directory on Fedora and in the Compose containers.
const DIRECTORY: &str = "/etc/coturn";
/// Groups under which distributions run coturn.
const GROUPS: [&str; 2] = ["turnserver", "coturn"];
/// Settings found in the stock configuration files that coturn packages install.
const PACKAGED_SETTINGS: [&str; 7] = [
    "syslog",
    "no-cli",
    "no-rfc5780",
    "no-stun-backward-compatibility",
    "response-origin-only-with-rfc5780",
    "simple-log",
    "log-file=/var/log/coturn/turnserver.log",
];

/// A coturn configuration file and its contents at the time it was read.
pub struct ConfigFile {
    path: PathBuf,
    text: String,
}

/// Returns the path of the configuration file that the local coturn installation uses.
///
/// # Errors
/// Fails if coturn is not installed.
pub fn default_path() -> anyhow::Result<PathBuf> {
    if Path::new(DEBIAN_FILE).exists() {
        return Ok(DEBIAN_FILE.into());
    }
    if Path::new(DIRECTORY).is_dir() {
        return Ok(Path::new(DIRECTORY).join("turnserver.conf"));
    }
    bail!(
        "coturn is not installed: neither {DEBIAN_FILE} nor {DIRECTORY} exists. Install it (sudo apt install \
         coturn), or specify its configuration file with --output"
    )
}

impl ConfigFile {
    /// Reads the file at `path`, treating a missing file as empty.
    ///
    /// # Errors
    /// Fails if `path` is unreadable or is not a regular file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            bail!(
                "{} is not a file; use --output - to print the configuration",
                path.display()
            );
        }
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => bail!("failed to read {} (try sudo): {error}", path.display()),
        };
        // Resolve symlinks so that a write replaces the target, not the link.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        Ok(Self { path, text })
    }

    /// Returns the absolute path, with symlinks resolved if the file exists.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether this is a hand-written configuration, rather than Hearth's or the package default.
    pub fn is_hand_written(&self) -> bool {
        let is_setting = |line: &str| !(line.is_empty() || line.starts_with('#') || PACKAGED_SETTINGS.contains(&line));
        self.parts().is_none() && self.text.lines().map(str::trim).any(is_setting)
    }

    /// Returns the relay's hostname, or `None` if Hearth did not generate the file.
    pub fn name(&self) -> Option<&str> {
        self.parts()?.0.lines().find_map(|line| line.strip_prefix("realm="))
    }

    /// Writes `configuration` followed by the operator's own lines, and returns whether the contents changed.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn write(&self, configuration: &str) -> anyhow::Result<bool> {
        let custom_lines = self.parts().map_or("", |(_, custom_lines)| custom_lines);
        let text = format!(
            "{configuration}{}",
            custom_lines.strip_prefix('\n').unwrap_or(custom_lines)
        );
        let written = self.back_up_if_hand_written().and_then(|()| self.replace(&text));
        written.with_context(|| format!("failed to write {}", self.path.display()))?;
        Ok(text != self.text)
    }

    /// Splits a file written by Hearth into the generated part and the operator's own lines.
    fn parts(&self) -> Option<(&str, &str)> {
        self.text.strip_prefix(FIRST_LINE)?.split_once(LAST_LINE)
    }

    fn back_up_if_hand_written(&self) -> io::Result<()> {
        match self.is_hand_written() {
            true => fs::write(self.path.with_added_extension("before-hearth"), &self.text),
            false => Ok(()),
        }
    }

    /// Replaces the file atomically, because coturn runs as an open relay if its configuration is missing or
    /// unreadable.
    fn replace(&self, text: &str) -> io::Result<()> {
        let mut temp_file = NamedTempFile::new_in(self.path.parent().unwrap_or(Path::new("/")))?;
        temp_file.write_all(text.as_bytes())?;
        if Uid::effective().is_root() {
            let old_metadata = fs::metadata(&self.path).ok();
            let coturn_group = GROUPS.into_iter().find_map(|name| Group::from_name(name).ok()?);
            let group = old_metadata.as_ref().map(fs::Metadata::gid).filter(|group| *group != 0);
            let group = group.or(coturn_group.map(|group| group.gid.as_raw()));
            fchown(temp_file.as_file(), old_metadata.as_ref().map(fs::Metadata::uid), group)?;
            temp_file.as_file().set_permissions(Permissions::from_mode(0o640))?;
        }
        temp_file.as_file().sync_all()?;
        temp_file.persist(&self.path)?;
        Ok(())
    }
}
