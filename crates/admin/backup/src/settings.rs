//! The `backup.*` properties.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use base::settings::{Check, Properties, SHORT};
use i18n::StaticText;
use uploads::S3Settings;
use url::{Host, Url};

/// Backup schedule, retention and destination.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct BackupSettings {
    /// Days between automatic backups. 0 disables them. In a cluster, only the leader creates automatic backups.
    #[property("backup.interval_days", "Backup interval", range = 0..=365)]
    pub interval_days: u32,
    /// Automatic backups run at this hour of the day, in UTC.
    #[property("backup.hour", "Backup hour (UTC)", range = 0..=23)]
    #[default(2)]
    pub hour: u32,
    /// Directory to store backups in. If empty, the backups subdirectory of the data directory is used. It must be
    /// writable by the user that Hearth runs as. In a cluster, all nodes should share it.
    #[property("backup.directory", "Backup directory", text = DIRECTORY)]
    #[effects(PersistentAccess, FullControl)]
    pub directory: Option<PathBuf>,
    /// Number of automatic backups to retain. Older ones are deleted. Manual backups are counted separately.
    #[property("backup.keep", "Backups to keep", range = 1..=1000)]
    #[default(7)]
    pub keep: usize,
    /// Whether backups include uploaded files.
    #[property("backup.files", "Include uploaded files in backups")]
    #[effects(none)]
    #[default(true)]
    pub with_files: bool,
    /// S3 bucket that replaces the directory when configured.
    #[properties]
    pub bucket: BucketSettings,
}

/// Settings for storing backups in an S3-compatible bucket.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(PersistentAccess, FullControl, Outbound)]
pub struct BucketSettings {
    /// Existing bucket to store backups in. Anyone who can read the bucket can read all messages and impersonate this
    /// server. If empty, backups go to the backup directory.
    #[property("backup.s3_bucket", "S3 bucket for backups", text = SHORT)]
    pub name: String,
    /// URL of the S3-compatible service. If empty, Amazon S3 is used.
    #[property("backup.s3_endpoint", "S3 endpoint for backups", text = ENDPOINT)]
    pub endpoint: String,
    /// Bucket region. Most providers other than Amazon ignore it.
    #[property("backup.s3_region", "S3 region for backups", text = SHORT)]
    #[default("us-east-1".to_owned())]
    pub region: String,
    /// Access key ID for the bucket.
    #[property("backup.s3_access_key", "S3 access key for backups", text = SHORT)]
    pub access_key: String,
    /// Secret access key for the bucket.
    #[property("backup.s3_secret", "S3 secret for backups", text = SHORT)]
    pub secret: String,
}

impl BucketSettings {
    pub(crate) fn to_s3(&self) -> S3Settings {
        S3Settings {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            bucket: self.name.clone(),
            access_key: self.access_key.clone(),
            secret: self.secret.clone(),
        }
    }
}

impl fmt::Debug for BucketSettings {
    /// Omits the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_s3().fmt(f)
    }
}

const DIRECTORY: Check = Check {
    allowed: StaticText("an absolute path or an empty string"),
    is_allowed: |text| {
        let is_path = Path::new(text).is_absolute() && text.len() <= 1000 && !text.contains(char::is_control);
        text.is_empty() || is_path
    },
};

/// Requires TLS except on loopback, because a backup contains all of the server's keys.
const ENDPOINT: Check = Check {
    allowed: StaticText("an https: URL, an http: URL on this machine, or an empty string"),
    is_allowed: |text| {
        let is_safe = |url: Url| match (url.scheme(), url.host()) {
            ("https", _) | ("http", Some(Host::Domain("localhost"))) => true,
            ("http", Some(Host::Ipv4(address))) => address.is_loopback(),
            ("http", Some(Host::Ipv6(address))) => address.is_loopback(),
            _ => false,
        };
        let is_well_formed = text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'@');
        text.is_empty() || (is_well_formed && Url::parse(text).is_ok_and(is_safe))
    },
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_endpoint_requires_https() {
        for (endpoint, expected) in [
            ("", true),
            ("https://s3.example", true),
            ("http://127.0.0.1:9000", true),
            ("http://[::1]:9000", true),
            ("http://s3.example", false),
            ("http://localhost.example", false),
            ("http://localhost\\@s3.example", false),
            ("http://10.0.0.1", false),
        ] {
            assert_eq!((ENDPOINT.is_allowed)(endpoint), expected, "{endpoint}");
        }
    }
}
