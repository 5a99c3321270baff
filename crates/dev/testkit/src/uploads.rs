//! An upload store for tests, backed by a temporary directory.

use std::sync::Arc;

use arc_swap::ArcSwap;
use storage::Storage;
use tempfile::TempDir;
use transport::PublicUrl;
use uploads::{Files, KeyFuture, Parts, Settings, SigningKey};

/// An upload store whose URLs start with `https://DOMAIN:7443`.
pub struct Uploads {
    /// The store under test.
    pub files: Files,
    /// Live upload settings, which tests may change at any time.
    pub settings: Arc<ArcSwap<Settings>>,
    _directory: TempDir,
}

struct FixedKey;

impl SigningKey for FixedKey {
    fn get(&self) -> KeyFuture<'_> {
        Box::pin(async { Some([1; 32]) })
    }
}

impl Uploads {
    /// Creates a store with default settings that keeps its metadata in `storage`.
    ///
    /// # Panics
    /// If a temporary directory cannot be created.
    #[must_use]
    pub fn new(storage: &Storage) -> Self {
        let settings = Arc::new(ArcSwap::from_pointee(Settings::default()));
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let files = Files::new(Parts {
            storage: storage.clone(),
            settings: Arc::clone(&settings),
            signing_key: Arc::new(FixedKey),
            public_url: Arc::new(PublicUrl::new(Some(7443))),
            directory: directory.path().to_owned(),
            tls: Arc::new(|| Err("there is no network here".to_owned())),
        });
        Self {
            files,
            settings,
            _directory: directory,
        }
    }
}
