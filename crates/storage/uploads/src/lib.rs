//! HTTP File Upload (XEP-0363): permissions, content storage and retention.
//!
//! A client requests a *slot*, which consists of an upload URL and a download URL. The upload URL is signed, so any
//! node can accept the upload and nothing needs to be stored beforehand.
//!
//! - `slot`, `name`, `token`: slot limits, file name sanitization and URL signing
//! - `upload`, `download`, `deletion`: the file lifecycle
//! - `store`: content storage in a directory, the database or an S3-compatible bucket
//! - `backup`: backup and restore of file contents
//!
//! The `im` crate handles slot requests, and `http_server` provides the HTTP endpoints.

mod backup;
mod deletion;
mod download;
mod name;
mod self_test;
mod settings;
mod slot;
mod store;
mod token;
mod upload;

use std::{future::Future, path::PathBuf, pin::Pin, sync::Arc};

use arc_swap::ArcSwap;
use base::limits::{Bound, Budget, Limit, Unit};
use storage::Storage;
use transport::PublicUrl;

// Public async functions return boxed futures so that they are not recompiled in every calling crate. Those with
// generic or borrowed parameters are exempt.
use async_recursion::async_recursion as boxed;

pub use backup::RestoreWriter;
pub use download::Content;
pub use name::percent_encode;
pub use self_test::SELF_TEST_BYTES;
pub use settings::{S3Settings, Settings, StoreChoice};
pub use slot::{Slot, SlotError, SlotRequest};
pub use storage::StoredFile;
pub use store::{Bucket, BucketWriter, StoreError};
pub use transport::http_client::TlsSource;
pub use upload::{UploadError, UploadRequest};

use store::Stores;

/// Limits that this crate enforces.
pub const LIMITS: &[&Limit] = &[&UPLOADS, &store::PARTS];

/// URL path prefix under which every node serves files.
pub const PATH: &str = "/upload";

/// Maximum concurrent uploads per node. Each buffers up to 512 KiB.
const MAX_UPLOADS: usize = 32;
/// Maximum concurrent uploads per account, so that one account's slow uploads cannot starve the others.
const MAX_UPLOADS_PER_ACCOUNT: usize = 8;

const UPLOADS: Limit = Limit {
    name: "files_uploads",
    subject: "Concurrent uploads",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_UPLOADS)),
        ("account", Bound::Fixed(MAX_UPLOADS_PER_ACCOUNT)),
    ],
    when_exceeded: "The upload is queued, and rejected if it waits too long.",
};

/// Cloneable handle to the file upload service.
#[derive(Clone)]
pub struct Files {
    inner: Arc<Inner>,
}

struct Inner {
    storage: Storage,
    settings: Arc<ArcSwap<Settings>>,
    signing_key: Arc<dyn SigningKey>,
    public_url: Arc<PublicUrl>,
    stores: Stores,
    /// Upload permits, keyed by account ID.
    uploads: Budget<i64>,
}

/// Dependencies of [`Files`].
pub struct Parts {
    /// The database.
    pub storage: Storage,
    /// Upload settings, which may change at runtime.
    pub settings: Arc<ArcSwap<Settings>>,
    /// Provides the key that signs upload URLs.
    pub signing_key: Arc<dyn SigningKey>,
    /// Base for upload and download URLs.
    pub public_url: Arc<PublicUrl>,
    /// Directory for file contents and for temporary files during S3 uploads. Created on demand.
    pub directory: PathBuf,
    /// TLS configuration for S3 connections.
    pub tls: TlsSource,
}

/// Provides the key that signs upload URLs. The key is the same on every node and is not stored in the database.
pub trait SigningKey: Send + Sync + 'static {
    /// Returns the key, or `None` if it is unavailable on this node.
    fn get(&self) -> KeyFuture<'_>;
}

/// Future that resolves to the signing key.
pub type KeyFuture<'a> = Pin<Box<dyn Future<Output = Option<[u8; 32]>> + Send + 'a>>;

impl Files {
    /// Creates the service from its parts.
    #[must_use]
    pub fn new(parts: Parts) -> Self {
        let Parts {
            storage,
            settings,
            signing_key,
            public_url,
            directory,
            tls,
        } = parts;
        let stores = Stores::new(storage.clone(), Arc::clone(&settings), directory, tls);
        Self {
            inner: Arc::new(Inner {
                storage,
                settings,
                signing_key,
                public_url,
                stores,
                uploads: Budget::new(&UPLOADS, MAX_UPLOADS, MAX_UPLOADS_PER_ACCOUNT),
            }),
        }
    }

    /// Returns a snapshot of the current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.inner.settings.load_full()
    }
}
