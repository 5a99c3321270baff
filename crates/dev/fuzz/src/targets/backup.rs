//! `hearth restore`: the reader of backups, and the restore of tables and uploaded files.
//!
//! The input has the entries of a backup, each after a line `=== NAME`. The target packs them, and adds the hash. An
//! entry named `bytes` goes into the tar archive as it is. An input without entries is the file itself.
//!
//! Rules:
//! - A restore that fails does not change the database. After one that succeeds, the database opens.
//! - Nothing is written outside the directory for uploaded files.

use std::{fs, io::Write, path::Path, sync::Arc};

use backup::BackupFile;
use data_encoding::HEXLOWER;
use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};
use storage::{Options, Storage};
use transport::PublicUrl;
use uploads::{Files, KeyReply, Parts, SigningKey};

use crate::{runtime, script};

/// Size of a header of tar. Contents are padded to a multiple of it.
const BLOCK: usize = 512;
/// The only host of the database before the restore.
const FORMER_HOST: &str = "former.example";

struct NoKey;

/// Returns whether tables and files were restored.
pub(crate) fn run(input: &[u8]) -> bool {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let (entries, path) = (script::files(input), folder.path().join("backup"));
    let file = if entries.is_empty() {
        input.to_vec()
    } else {
        pack(&entries)
    };
    fs::write(&path, file).expect("the file is written");
    let Ok(backup) = BackupFile::open(&path) else {
        return false;
    };
    let is_restored = runtime::run(async |time| {
        time.stop();
        restore(&backup, folder.path()).await
    });
    for entry in fs::read_dir(folder.path()).expect("the folder is there") {
        let name = entry.expect("the folder can be read").file_name();
        let is_known = ["backup", "database", "files"].iter().any(|known| name == *known);
        assert!(is_known, "the restore has written {name:?}");
    }
    is_restored
}

async fn restore(backup: &BackupFile, folder: &Path) -> bool {
    let options = Options::new(format!("sqlite:{}", folder.join("database/hearth.db").display()));
    let storage = Storage::open(&options).await.expect("a new database opens");
    storage.hosts().seed(&[FORMER_HOST]).await.expect("it takes a host");
    storage.close().await.expect("it closes");

    let restored = backup.restore_tables(&options, true).await;
    let storage = Storage::open(&options)
        .await
        .expect("the database opens after a restore");
    let is_restored = if let Err(error) = restored {
        let host = storage.hosts().find(FORMER_HOST).await.expect("the database answers");
        assert!(host.is_some(), "a failed restore has changed the database: {error}");
        false
    } else {
        let files = Files::new(Parts {
            storage: storage.clone(),
            settings: Arc::default(),
            signing_key: Arc::new(NoKey),
            public_url: Arc::new(PublicUrl::new(None)),
            directory: folder.join("files"),
            tls: Arc::new(|| Err("there is no network here".to_owned())),
        });
        backup.restore_files(&storage, &files).await.is_ok()
    };
    storage.close().await.expect("the database closes");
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
    gzip.write_all(&archive).expect("writing to a vector does not fail");
    gzip.finish().expect("writing to a vector does not fail")
}

/// An entry of a tar archive, with the fields that the reader looks at.
fn entry(name: &str, content: &[u8]) -> Vec<u8> {
    let mut bytes = name.as_bytes().to_vec();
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
    fn get(&self) -> KeyReply<'_> {
        Box::pin(async { None })
    }
}
