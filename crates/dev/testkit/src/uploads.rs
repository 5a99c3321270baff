//! Uploaded files for tests. Their contents are in a temporary directory.

use std::sync::Arc;

use arc_swap::ArcSwap;
use storage::Storage;
use tempfile::TempDir;
use transport::PublicUrl;
use uploads::{Files, KeyReply, Parts, Settings, SigningKey};

/// The files of a server whose addresses begin with `https://DOMAIN:7443`.
pub struct Uploads {
    /// The files.
    pub files: Files,
    /// Their settings.
    pub settings: Arc<ArcSwap<Settings>>,
    _directory: TempDir,
}

struct Key;

impl SigningKey for Key {
    fn get(&self) -> KeyReply<'_> {
        Box::pin(async { Some([1; 32]) })
    }
}

impl Uploads {
    /// Files in this database, with the default settings.
    ///
    /// # Panics
    /// If there is no place for temporary files.
    #[must_use]
    pub fn new(storage: &Storage) -> Self {
        let settings = Arc::new(ArcSwap::from_pointee(Settings::default()));
        let directory = tempfile::tempdir().expect("there is a place for temporary files");
        let files = Files::new(Parts {
            storage: storage.clone(),
            settings: Arc::clone(&settings),
            signing_key: Arc::new(Key),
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
