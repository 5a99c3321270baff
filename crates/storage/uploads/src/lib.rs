//! Files that users upload and share (XEP-0363): who may upload what, where the contents are, and when they are
//! deleted.
//!
//! A client asks for a *slot*: an address for the upload, and one for the download. The address for the upload is
//! signed, so any server of a cluster takes the upload, and nothing is stored before it.
//!
//! | to find | look in |
//! |---|---|
//! | slots: limits, names, signed addresses | `slot`, `name`, `token` |
//! | upload and download | `upload`, `download` |
//! | deletion | `deletion` |
//! | contents in backups | `backup` |
//! | contents: in a directory, in the database, or on a server with the protocol of S3 | `store/` |
//! | the file of the self-test | `self_test` |
//! | settings | `settings` |
//!
//! `im` answers the requests for slots, and `http_server` has the HTTP part.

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

// Public async functions return boxed futures, except those with generic or borrowed parameters. Otherwise every crate
// that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use backup::RestoredContent;
pub use download::Content;
pub use name::percent_encoded;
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

/// Path of all files, on every server that serves them.
pub const PATH: &str = "/upload";

/// Uploads that a server receives at the same time. Each keeps up to 512 KiB in memory.
const UPLOADS_MAX: usize = 32;
/// Uploads of one account among them. Otherwise one with slow uploads could keep all others waiting.
const UPLOADS_OF_ACCOUNT_MAX: usize = 8;

const UPLOADS: Limit = Limit {
    name: "files_uploads",
    subject: "Uploads at the same time",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(UPLOADS_MAX)),
        ("account", Bound::Fixed(UPLOADS_OF_ACCOUNT_MAX)),
    ],
    excess: "The upload waits, and is refused if that takes long.",
};

/// The files of all accounts. Clones share everything.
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
    /// Permits for uploads, by account number.
    uploads: Budget<i64>,
}

/// Dependencies of [`Files`].
pub struct Parts {
    /// The database.
    pub storage: Storage,
    /// Settings. They may change at any time.
    pub settings: Arc<ArcSwap<Settings>>,
    /// Key for the addresses of uploads.
    pub signing_key: Arc<dyn SigningKey>,
    /// Beginning of all addresses.
    pub public_url: Arc<PublicUrl>,
    /// Directory for contents, and for temporary files of uploads to S3. It is created when it is needed.
    pub directory: PathBuf,
    /// TLS for connections to a server with the protocol of S3.
    pub tls: TlsSource,
}

/// Source of the key that signs the addresses for uploads. It is not in the database, and the same on every server.
pub trait SigningKey: Send + Sync + 'static {
    /// Returns the key; `None` if this server does not have it.
    fn get(&self) -> KeyReply<'_>;
}

/// Future for the key.
pub type KeyReply<'a> = Pin<Box<dyn Future<Output = Option<[u8; 32]>> + Send + 'a>>;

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
                uploads: Budget::new(&UPLOADS, UPLOADS_MAX, UPLOADS_OF_ACCOUNT_MAX),
            }),
        }
    }

    /// The current settings.
    #[must_use]
    pub fn settings(&self) -> Arc<Settings> {
        self.inner.settings.load_full()
    }
}
