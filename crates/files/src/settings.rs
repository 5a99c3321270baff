//! Settings of uploads.

use std::fmt;

use storage::FileQuota;

/// Limits and store for uploaded files. Changes apply to new uploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether users may upload files.
    pub is_enabled: bool,
    /// Store for new contents.
    pub store: StoreChoice,
    /// Bytes of one file (1 to 4 GiB).
    pub max_bytes: u64,
    /// Files that an account may upload in 24 hours (1 to 1,000,000).
    pub day_files: u64,
    /// Bytes that an account may upload in 24 hours.
    pub day_bytes: u64,
    /// Bytes of all files.
    pub total_bytes: u64,
    /// Days until a file is deleted (1 to 36,500).
    pub keep_days: u32,
    /// Allowed media types, as `image/png` or `image/*`. Empty: all.
    pub types: Vec<String>,
    /// Server with the protocol of S3, for [`StoreChoice::S3`].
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

/// A bucket on a server with the protocol of Amazon S3.
#[derive(Clone, PartialEq, Eq)]
pub struct S3Settings {
    /// Address of the server; empty: Amazon.
    pub endpoint: String,
    /// Region.
    pub region: String,
    /// Name of the bucket.
    pub bucket: String,
    /// Id of the access key.
    pub access_key: String,
    /// Secret of the access key.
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

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            store: StoreChoice::default(),
            // OMEMO adds 16 bytes to a file of 100 MiB.
            max_bytes: 100 * 1024 * 1024 + 16,
            day_files: 1000,
            day_bytes: 1024 * 1024 * 1024,
            total_bytes: 100 * 1024 * 1024 * 1024,
            keep_days: 30,
            types: Vec::new(),
            s3: S3Settings::default(),
        }
    }
}

impl Default for S3Settings {
    fn default() -> Self {
        Self {
            endpoint: String::new(),
            region: "us-east-1".to_owned(),
            bucket: String::new(),
            access_key: String::new(),
            secret: String::new(),
        }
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
