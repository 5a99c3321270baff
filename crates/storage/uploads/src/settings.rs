//! Settings of uploads.

use std::fmt;

use base::settings::{Check, Choice, Properties, SHORT, StaticText};
use storage::FileQuota;

/// Limits and store for uploaded files. Changes apply to new uploads.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Most apps need file uploads to send pictures (XEP-0363).
    #[property("files.enabled", "Users can share files")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Larger files cannot be uploaded.
    #[property("files.max_bytes", "Maximum size of a file", range = 1024..=4096 << 20)]
    // OMEMO adds 16 bytes to a file of 100 MiB.
    #[default(100 * 1024 * 1024 + 16)]
    pub max_bytes: u64,
    /// Leave empty to allow all types. Encrypted files have the type application/octet-stream.
    #[property("files.types", "Allowed types of files", list = TYPES)]
    #[effects(none)]
    pub types: Vec<String>,
    /// Counted from the upload. A change applies only to new files.
    #[property("files.retention_days", "Files are deleted after", range = 1..=36_500)]
    #[default(30)]
    pub keep_days: u32,
    /// How many files one account can upload within 24 hours.
    #[property("files.per_day", "Daily file limit per account", range = 1..=1_000_000)]
    #[default(1000)]
    pub day_files: u64,
    /// How much data one account can upload within 24 hours.
    #[property("files.bytes_per_day", "Daily upload volume per account", range = 1024..=1_048_576 << 20)]
    #[default(1024 * 1024 * 1024)]
    pub day_bytes: u64,
    /// When the files on this server reach this total, nobody can upload more.
    #[property("files.total_bytes", "Maximum size of all files", range = 1024..=1_073_741_824 << 20)]
    #[default(100 * 1024 * 1024 * 1024)]
    pub total_bytes: u64,
    /// Applies to new files; existing files stay where they are. Folder (directory) uses the "files" folder in the data
    /// directory, which all servers of a cluster must share. Database (database) makes files available to all servers.
    /// S3 (s3) works with any server compatible with Amazon S3. Automatic (auto) uses the folder with SQLite, and the
    /// database otherwise.
    #[property("files.store", "Where files are stored")]
    #[effects(RevealsContent, LastingAccess, Outbound)]
    pub store: StoreChoice,
    /// Server with the protocol of S3, for [`StoreChoice::S3`].
    #[properties]
    pub s3: S3Settings,
}

/// Store for the contents of new files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StoreChoice {
    /// A directory if the database is SQLite, which only one server can use. Otherwise the database, so that all
    /// servers of a cluster have the contents.
    #[default]
    Auto,
    /// A directory. In a cluster, all servers must see the same one.
    Directory,
    /// The database.
    Database,
    /// A server with the protocol of S3.
    S3,
}

impl Choice for StoreChoice {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Auto, "auto", StaticText("Automatic")),
        (Self::Directory, "directory", StaticText("Folder")),
        (Self::Database, "database", StaticText("Database")),
        (Self::S3, "s3", StaticText("S3 server")),
    ];
}

/// A bucket on a server with the protocol of Amazon S3.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(RevealsContent, LastingAccess, Outbound)]
pub struct S3Settings {
    /// Only used when files are stored in S3. Leave empty for Amazon S3.
    #[property("files.s3_endpoint", "Address of the S3 server", text = ENDPOINT)]
    pub endpoint: String,
    /// Region of the bucket. Most servers other than Amazon ignore it.
    #[property("files.s3_region", "S3 region", text = SHORT)]
    #[default("us-east-1".to_owned())]
    pub region: String,
    /// The bucket must already exist and should not be public.
    #[property("files.s3_bucket", "S3 bucket", text = SHORT)]
    pub bucket: String,
    /// ID of the access key for the bucket.
    #[property("files.s3_access_key", "S3 access key", text = SHORT)]
    pub access_key: String,
    /// The secret that belongs to the access key.
    #[property("files.s3_secret", "S3 secret", text = SHORT)]
    pub secret: String,
}

impl Settings {
    pub(crate) fn quota(&self) -> FileQuota {
        FileQuota {
            day_files: self.day_files,
            day_bytes: self.day_bytes,
            total_bytes: self.total_bytes,
        }
    }

    /// Bytes of the largest file that any account can upload.
    #[must_use]
    pub fn largest_file(&self) -> u64 {
        self.max_bytes.min(self.day_bytes).min(self.total_bytes)
    }

    /// Whether files of this type may be uploaded.
    #[must_use]
    pub fn allows(&self, media_type: &str) -> bool {
        let matches = |allowed: &String| match allowed.strip_suffix('*') {
            Some(start) => media_type.starts_with(start),
            None => media_type == allowed,
        };
        self.types.is_empty() || self.types.iter().any(matches)
    }
}

impl fmt::Debug for S3Settings {
    /// Leaves out the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Settings")
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .field("bucket", &self.bucket)
            .finish_non_exhaustive()
    }
}

const ENDPOINT: Check = Check {
    allowed: StaticText("an address that begins with https: or http:, or nothing"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        text.is_empty() || (is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic()))
    },
};
const TYPES: Check = Check {
    allowed: StaticText("lower-case types such as \"image/png\" or \"image/*\""),
    is_allowed: |text| {
        let is_part = |part: &str| {
            let is_allowed =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$&-^_.+*".contains(&byte);
            !part.is_empty() && part.bytes().all(is_allowed)
        };
        text.len() <= 200
            && text
                .split_once('/')
                .is_some_and(|(kind, subtype)| is_part(kind) && is_part(subtype))
    },
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_allowed_by_name_or_by_their_first_part() {
        let settings = |types: &[&str]| Settings {
            types: types.iter().map(|text| (*text).to_owned()).collect(),
            ..Settings::default()
        };
        for (types, media_type, expected) in [
            (&[][..], "text/html", true),
            (&["image/*", "application/pdf"], "image/png", true),
            (&["image/*", "application/pdf"], "application/pdf", true),
            (&["image/*", "application/pdf"], "application/pdfx", false),
            (&["image/*"], "imagetext/plain", false),
        ] {
            assert_eq!(settings(types).allows(media_type), expected, "{types:?} {media_type}");
        }
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let settings = S3Settings {
            secret: "Calliope".to_owned(),
            ..S3Settings::default()
        };
        assert!(!format!("{settings:?}").contains("Calliope"));
    }
}
