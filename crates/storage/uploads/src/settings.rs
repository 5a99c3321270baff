//! File upload properties.

use std::fmt;

use base::settings::{Check, Choice, Properties, SHORT, StaticText};
use storage::FileQuota;

/// Upload limits and storage location. Changes apply to new uploads.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Most clients need file uploads to send images (XEP-0363).
    #[property("files.enabled", "Users can share files")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Larger files cannot be uploaded.
    #[property("files.max_bytes", "Maximum file size", range = 1024..=4096 << 20)]
    // 100 MiB, plus the 16 bytes that OMEMO encryption adds.
    #[default(100 * 1024 * 1024 + 16)]
    pub max_bytes: u64,
    /// Leave empty to allow all types. Encrypted files have the type application/octet-stream.
    #[property("files.types", "Allowed file types", list = TYPES)]
    #[effects(none)]
    pub types: Vec<String>,
    /// Retention period, measured from the time of upload. Changes apply only to new files.
    #[property("files.retention_days", "Files are deleted after", range = 1..=36_500)]
    #[default(30)]
    pub retention_days: u32,
    /// Maximum number of files that an account can upload in 24 hours.
    #[property("files.per_day", "Daily file limit per account", range = 1..=1_000_000)]
    #[default(1000)]
    pub files_per_day: u64,
    /// Maximum amount of data that an account can upload in 24 hours.
    #[property("files.bytes_per_day", "Daily upload volume per account", range = 1024..=1_048_576 << 20)]
    #[default(1024 * 1024 * 1024)]
    pub bytes_per_day: u64,
    /// Once the stored files reach this total size, all further uploads are rejected.
    #[property("files.total_bytes", "Total file storage quota", range = 1024..=1_073_741_824 << 20)]
    #[default(100 * 1024 * 1024 * 1024)]
    pub total_bytes: u64,
    /// Applies to new files; existing files are not moved. Directory (directory) uses the "files" subdirectory of the
    /// data directory, which all nodes in a cluster must share. Database (database) makes files available to all nodes.
    /// S3 (s3) works with any S3-compatible service. Automatic (auto) uses the directory with SQLite, and the database
    /// otherwise.
    #[property("files.store", "File storage location")]
    #[effects(RevealsContent, PersistentAccess, Outbound)]
    pub store: StoreChoice,
    /// Bucket settings for [`StoreChoice::S3`].
    #[properties]
    pub s3: S3Settings,
}

/// Storage location for new files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum StoreChoice {
    /// The directory if the database is SQLite, which only supports a single node. Otherwise the database, so that all
    /// nodes can read the files.
    #[default]
    Auto,
    /// A directory, which all nodes in a cluster must share.
    Directory,
    /// The database.
    Database,
    /// An S3-compatible bucket.
    S3,
}

impl Choice for StoreChoice {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Auto, "auto", StaticText("Automatic")),
        (Self::Directory, "directory", StaticText("Directory")),
        (Self::Database, "database", StaticText("Database")),
        (Self::S3, "s3", StaticText("S3 server")),
    ];
}

/// Connection settings for an S3-compatible bucket.
#[derive(Clone, PartialEq, Eq, Properties)]
#[effects(RevealsContent, PersistentAccess, Outbound)]
pub struct S3Settings {
    /// Only used when files are stored in S3. Leave empty for Amazon S3.
    #[property("files.s3_endpoint", "S3 endpoint URL", text = ENDPOINT)]
    pub endpoint: String,
    /// The bucket's region. Most providers other than Amazon ignore it.
    #[property("files.s3_region", "S3 region", text = SHORT)]
    #[default("us-east-1".to_owned())]
    pub region: String,
    /// The bucket must already exist and should not be public.
    #[property("files.s3_bucket", "S3 bucket", text = SHORT)]
    pub bucket: String,
    /// Access key ID for the bucket.
    #[property("files.s3_access_key", "S3 access key", text = SHORT)]
    pub access_key: String,
    /// Secret access key for the bucket.
    #[property("files.s3_secret", "S3 secret", text = SHORT)]
    pub secret: String,
}

impl Settings {
    pub(crate) fn quota(&self) -> FileQuota {
        FileQuota {
            files_per_day: self.files_per_day,
            bytes_per_day: self.bytes_per_day,
            total_bytes: self.total_bytes,
        }
    }

    /// Returns the effective maximum file size in bytes, taking quotas into account.
    #[must_use]
    pub fn effective_max_bytes(&self) -> u64 {
        self.max_bytes.min(self.bytes_per_day).min(self.total_bytes)
    }

    /// Returns whether files of this media type may be uploaded.
    #[must_use]
    pub fn allows(&self, media_type: &str) -> bool {
        let matches = |allowed: &String| match allowed.strip_suffix('*') {
            Some(prefix) => media_type.starts_with(prefix),
            None => media_type == allowed,
        };
        self.types.is_empty() || self.types.iter().any(matches)
    }
}

impl fmt::Debug for S3Settings {
    /// Omits the credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Settings")
            .field("endpoint", &self.endpoint)
            .field("region", &self.region)
            .field("bucket", &self.bucket)
            .finish_non_exhaustive()
    }
}

const ENDPOINT: Check = Check {
    allowed: StaticText("a URL starting with https:// or http://, or an empty string"),
    is_allowed: |text| {
        let is_web = text.starts_with("https://") || text.starts_with("http://");
        text.is_empty() || (is_web && text.len() <= 1000 && text.bytes().all(|byte| byte.is_ascii_graphic()))
    },
};
const TYPES: Check = Check {
    allowed: StaticText("lowercase media types such as \"image/png\" or \"image/*\""),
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
    fn allowed_types_match_exactly_or_by_wildcard() {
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
    fn debug_output_hides_secret() {
        let settings = S3Settings {
            secret: "Calliope".to_owned(),
            ..S3Settings::default()
        };
        assert!(!format!("{settings:?}").contains("Calliope"));
    }
}
