//! coturn's configuration file. It has the secret, so only root and coturn may read it.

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
/// Directory on Fedora, and in the containers of the compose files.
const DIRECTORY: &str = "/etc/coturn";
/// Groups under which distributions run coturn.
const GROUPS: [&str; 2] = ["turnserver", "coturn"];
/// Settings that the file has as coturn's packages bring it.
const PACKAGED_SETTINGS: [&str; 7] = [
    "syslog",
    "no-cli",
    "no-rfc5780",
    "no-stun-backward-compatibility",
    "response-origin-only-with-rfc5780",
    "simple-log",
    "log-file=/var/log/coturn/turnserver.log",
];

/// The file, with the text that it had when the command began.
pub struct ConfigFile {
    path: PathBuf,
    text: String,
}

/// The file that coturn reads on this machine.
///
/// # Errors
/// coturn is not installed.
pub fn default_path() -> anyhow::Result<PathBuf> {
    if Path::new(DEBIAN_FILE).exists() {
        return Ok(DEBIAN_FILE.into());
    }
    if Path::new(DIRECTORY).is_dir() {
        return Ok(Path::new(DIRECTORY).join("turnserver.conf"));
    }
    bail!(
        "coturn is not installed: there is neither {DEBIAN_FILE} nor {DIRECTORY}. Install it (sudo apt install \
         coturn), or name its configuration file with --output"
    )
}

impl ConfigFile {
    /// Reads the file. It may be missing.
    ///
    /// # Errors
    /// The path is not a file, or cannot be read.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        if fs::metadata(path).is_ok_and(|found| !found.is_file()) {
            bail!("{} is not a file; --output - prints the configuration", path.display());
        }
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => bail!("{} cannot be read; try sudo: {error}", path.display()),
        };
        // A symbolic link stays one.
        let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        Ok(Self { path, text })
    }

    /// Path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the file has settings that neither Hearth nor coturn's package has written.
    pub fn is_foreign(&self) -> bool {
        let is_setting = |line: &str| !(line.is_empty() || line.starts_with('#') || PACKAGED_SETTINGS.contains(&line));
        self.parts().is_none() && self.text.lines().map(str::trim).any(is_setting)
    }

    /// Name of the relay in a file that Hearth has written.
    pub fn name(&self) -> Option<&str> {
        self.parts()?.0.lines().find_map(|line| line.strip_prefix("realm="))
    }

    /// Writes the configuration, and the operator's own lines after it. Returns whether the text has changed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, configuration: &str) -> anyhow::Result<bool> {
        let own_lines = self.parts().map_or("", |(_, own_lines)| own_lines);
        let text = format!("{configuration}{}", own_lines.strip_prefix('\n').unwrap_or(own_lines));
        let written = self.keep_foreign_text().and_then(|()| self.replace(&text));
        written.with_context(|| format!("{} cannot be written", self.path.display()))?;
        Ok(text != self.text)
    }

    /// The generated part and the operator's own lines, if Hearth has written the file.
    fn parts(&self) -> Option<(&str, &str)> {
        self.text.strip_prefix(FIRST_LINE)?.split_once(LAST_LINE)
    }

    fn keep_foreign_text(&self) -> io::Result<()> {
        match self.is_foreign() {
            true => fs::write(self.path.with_added_extension("before-hearth"), &self.text),
            false => Ok(()),
        }
    }

    /// Replaces the file at once. A coturn that finds no file, or cannot read it, relays for everybody.
    fn replace(&self, text: &str) -> io::Result<()> {
        let mut new = NamedTempFile::new_in(self.path.parent().unwrap_or(Path::new("/")))?;
        new.write_all(text.as_bytes())?;
        if Uid::effective().is_root() {
            let before = fs::metadata(&self.path).ok();
            let of_coturn = GROUPS.into_iter().find_map(|name| Group::from_name(name).ok()?);
            let group = before.as_ref().map(fs::Metadata::gid).filter(|group| *group != 0);
            let group = group.or(of_coturn.map(|group| group.gid.as_raw()));
            fchown(new.as_file(), before.as_ref().map(fs::Metadata::uid), group)?;
            new.as_file().set_permissions(Permissions::from_mode(0o640))?;
        }
        new.as_file().sync_all()?;
        new.persist(&self.path)?;
        Ok(())
    }
}
