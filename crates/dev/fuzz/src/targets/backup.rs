//! Fuzzes `hearth restore`: parsing a backup, then restoring its tables and uploaded files.
//!
//! The input lists backup entries, each introduced by a `=== NAME` line. The target packs them and appends the
//! checksum. An entry named `bytes` is copied into the tar stream verbatim, and an input with no entries is used as the
//! backup file itself.
//!
//! Invariants:
//! - A failed restore leaves the database unchanged, and a successful one produces a database that can be opened.
//! - No uploaded file is written outside the upload directory.

use std::{fs, io::Write, path::Path, sync::Arc};

use backup::BackupFile;
use data_encoding::HEXLOWER;
use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};
use storage::{Options, Storage};
use transport::PublicUrl;
use uploads::{Files, KeyFuture, Parts, SigningKey};

use crate::{runtime, script};

/// Tar block size. Headers take one block, and contents are padded to a block boundary.
const BLOCK: usize = 512;
/// The only host in the database before the restore.
const EXISTING_HOST: &str = "former.example";

struct NoKey;

/// Returns whether tables and files were restored.
pub(crate) fn run(input: &[u8]) -> bool {
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let entries = script::files(input);
    let path = directory.path().join("backup");
    let file = if entries.is_empty() {
        input.to_vec()
    } else {
        pack(&entries)
    };
    fs::write(&path, file).expect("failed to write the backup file");
    let Ok(backup) = BackupFile::open(&path) else {
        return false;
    };
    let is_restored = runtime::run(async |time| {
        time.freeze();
        restore(&backup, directory.path()).await
    });
    for entry in fs::read_dir(directory.path()).expect("failed to list the directory") {
        let name = entry.expect("failed to read a directory entry").file_name();
        let is_expected = ["backup", "database", "files"].iter().any(|expected| name == *expected);
        assert!(is_expected, "restore wrote unexpected file {name:?}");
    }
    is_restored
}

async fn restore(backup: &BackupFile, directory: &Path) -> bool {
    let options = Options::new(format!("sqlite:{}", directory.join("database/hearth.db").display()));
    let storage = Storage::open(&options).await.expect("failed to create the database");
    storage
        .hosts()
        .seed(&[EXISTING_HOST])
        .await
        .expect("failed to seed the host");
    storage.close().await.expect("failed to close the database");

    let result = backup.restore_tables(&options, true).await;
    let storage = Storage::open(&options)
        .await
        .expect("failed to open the database after the restore");
    let is_restored = if let Err(error) = result {
        let host = storage
            .hosts()
            .find(EXISTING_HOST)
            .await
            .expect("failed to look up the host");
        assert!(host.is_some(), "failed restore modified the database: {error}");
        false
    } else {
        let files = Files::new(Parts {
            storage: storage.clone(),
            settings: Arc::default(),
            signing_key: Arc::new(NoKey),
            public_url: Arc::new(PublicUrl::new(None)),
            directory: directory.join("files"),
            tls: Arc::new(|| Err("networking is disabled".to_owned())),
        });
        backup.restore_files(&storage, &files).await.is_ok()
    };
    storage.close().await.expect("failed to close the database");
    is_restored
}

fn pack(entries: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (name, content) in entries {
        match name.as_str() {
            "bytes" => archive.extend(content),
            _ => archive.extend(entry(name, content)),
        }
    }
    let hash = HEXLOWER.encode(&Sha256::digest(&archive));
    archive.extend(entry("sha256", hash.as_bytes()));
    let mut gzip = GzEncoder::new(Vec::new(), Compression::none());
    gzip.write_all(&archive).expect("writing to a Vec cannot fail");
    gzip.finish().expect("writing to a Vec cannot fail")
}

/// Builds a tar entry, filling in only the header fields that the backup reader uses.
fn entry(name: &str, content: &[u8]) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
    // The name takes up the first 100 bytes. The size is at offset 124, and the magic number at offset 257.
    bytes.resize(100, 0);
    bytes.resize(124, 0);
    bytes.extend(format!("{:011o}", content.len()).as_bytes());
    bytes.resize(257, 0);
    bytes.extend(b"ustar\x0000");
    bytes.resize(BLOCK, 0);
    bytes.extend(content);
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
    bytes
}

impl SigningKey for NoKey {
    fn get(&self) -> KeyFuture<'_> {
        Box::pin(async { None })
    }
}
