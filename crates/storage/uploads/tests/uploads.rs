//! Tests for storing, rejecting and deleting uploads in the directory, database and S3 stores.
#![allow(clippy::unwrap_used, missing_docs)]

use std::{
    convert::Infallible,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use storage::{AccountId, Clock, Credentials, Lock, Options, PIECE_BYTES, Storage};
use tempfile::TempDir;
use testkit::s3::{PART_BYTES_MIN, S3Server};
use transport::PublicUrl;
use uploads::{
    Files, KeyReply, Parts, Settings, SigningKey, Slot, SlotError, SlotRequest, StoreChoice, TlsSource, UploadError,
    UploadRequest,
};

/// A signing key whose availability can be toggled.
struct Key(AtomicBool);

impl SigningKey for Key {
    fn get(&self) -> KeyReply<'_> {
        Box::pin(async { self.0.load(Ordering::Relaxed).then_some([1; 32]) })
    }
}

struct Time(AtomicI64);

impl Clock for Time {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::SeqCst))
    }
}

struct World {
    directory: TempDir,
    time: Arc<Time>,
    storage: Storage,
    settings: Arc<ArcSwap<Settings>>,
    files: Files,
    key: Arc<Key>,
    juliet: AccountId,
}

const DAY: i64 = 86_400_000_000;
/// A file size that spans two database chunks.
const BYTES: usize = 300_000;

impl World {
    async fn with(settings: Settings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let time = Arc::new(Time(AtomicI64::new(100 * DAY)));
        let options = Options {
            clock: time.clone(),
            ..Options::new(format!("sqlite:{}", directory.path().join("x.db").display()))
        };
        let storage = Storage::open(&options).await.unwrap();
        let host = storage.hosts().add("localhost").await.unwrap();
        let juliet = storage.accounts().create(host, "juliet", &Credentials::default()).await;
        let settings = Arc::new(ArcSwap::from_pointee(settings));
        let no_tls: TlsSource = Arc::new(|| Err("there is no network here".to_owned()));
        let key = Arc::new(Key(AtomicBool::new(true)));
        Self {
            files: Files::new(Parts {
                storage: storage.clone(),
                settings: settings.clone(),
                signing_key: key.clone(),
                public_url: Arc::new(PublicUrl::new(Some(7443))),
                directory: directory.path().join("files"),
                tls: no_tls,
            }),
            key,
            directory,
            time,
            storage,
            settings,
            juliet: juliet.unwrap().unwrap(),
        }
    }

    async fn with_s3() -> (Self, S3Server) {
        let s3 = S3Server::start().await;
        let settings = Settings {
            store: StoreChoice::S3,
            s3: s3.settings(),
            ..Settings::default()
        };
        (Self::with(settings).await, s3)
    }

    async fn slot(&self, name: &str, bytes: u64, media_type: &str) -> Result<Slot, SlotError> {
        let request = SlotRequest {
            account: self.juliet,
            domain: "localhost",
            is_encrypted: true,
            page_origin: None,
            name,
            bytes,
            media_type,
        };
        self.files.slot(request).await
    }

    /// Uploads `pieces` to the slot's upload URL.
    async fn upload(&self, slot: &Slot, pieces: &[&[u8]], bytes: u64, media_type: &str) -> Result<(), UploadError> {
        let (path, permission) = slot.put.split_once("?permission=").unwrap();
        let path = path.strip_prefix("https://localhost:7443/upload/").unwrap();
        let (id, name) = path.split_once('/').unwrap();
        let request = UploadRequest {
            id,
            name,
            permission,
            bytes: Some(bytes),
            media_type,
        };
        let pieces: Vec<_> = pieces
            .iter()
            .map(|piece| Ok::<_, Infallible>(Bytes::copy_from_slice(piece)))
            .collect();
        self.files.receive(request, stream::iter(pieces)).await
    }

    async fn read(&self, id: &str, range: Range<u64>) -> Vec<u8> {
        let file = self.files.find(id).await.unwrap().unwrap();
        let parts: Vec<Bytes> = self
            .files
            .read(&file, range)
            .await
            .unwrap()
            .try_collect()
            .await
            .unwrap();
        parts.concat()
    }

    /// Counts the files in the directory store.
    fn contents(&self) -> usize {
        std::fs::read_dir(self.directory.path().join("files")).map_or(0, Iterator::count)
    }
}

fn id(slot: &Slot) -> &str {
    slot.get.split('/').nth(4).unwrap()
}

#[tokio::test]
async fn a_file_is_read_as_it_was_uploaded_from_each_store() {
    let content: Vec<u8> = (0..=250).cycle().take(BYTES).collect();
    for (store, contents) in [(StoreChoice::Auto, 1), (StoreChoice::Database, 0)] {
        let world = World::with(Settings {
            store,
            ..Settings::default()
        })
        .await;
        let slot = world.slot("cat.jpg", BYTES as u64, "image/jpeg").await.unwrap();
        assert!(slot.get.ends_with("/cat.jpg"));
        let (first, second) = content.split_at(70_000);
        world
            .upload(&slot, &[first, &[], second], BYTES as u64, "image/jpeg")
            .await
            .unwrap();
        assert_eq!(world.contents(), contents, "{store:?}");
        assert_eq!(world.read(id(&slot), 0..BYTES as u64).await, content);
        assert_eq!(world.read(id(&slot), 262_140..262_150).await, content[262_140..262_150]);
        // Existing files remain readable after switching stores.
        world.settings.store(Arc::new(Settings {
            store: StoreChoice::S3,
            ..Settings::default()
        }));
        assert_eq!(world.read(id(&slot), 5..6).await, [5]);
        assert!(world.files.delete(id(&slot)).await.unwrap());
        assert!(!world.files.delete(id(&slot)).await.unwrap());
        assert_eq!(world.contents(), 0);
        assert!(world.files.find(id(&slot)).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn a_failed_upload_leaves_nothing() {
    for store in [StoreChoice::Directory, StoreChoice::Database] {
        let world = World::with(Settings {
            store,
            ..Settings::default()
        })
        .await;
        let incomplete: [&[&[u8]]; 3] = [&[], &[b"abc"], &[b"abc", b"def"]];
        for pieces in incomplete {
            let slot = world.slot("a", 5, "").await.unwrap();
            let failed = world.upload(&slot, pieces, 5, "").await.unwrap_err();
            assert!(
                matches!(failed, UploadError::Interrupted | UploadError::Size(5)),
                "{failed}"
            );
            assert_eq!(world.contents(), 0);
            assert!(world.files.find(id(&slot)).await.unwrap().is_none());
            // The client can retry with the same slot.
            world.upload(&slot, &[b"abcde"], 5, "").await.unwrap();
            let again = world.upload(&slot, &[b"abcde"], 5, "").await.unwrap_err();
            assert!(matches!(again, UploadError::Exists), "{again}");
            assert_eq!(world.read(id(&slot), 0..5).await, b"abcde");
            world.files.delete(id(&slot)).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_deleted_file_does_not_come_back_with_its_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
    assert!(world.files.delete(id(&slot)).await.unwrap());
    assert_eq!((world.contents(), world.files.delete_expired().await.unwrap()), (0, 0));
    let again = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(again, UploadError::Exists), "{again}");
    world.time.0.fetch_add(300_000_000, Ordering::SeqCst);
    assert_eq!(world.files.delete_expired().await.unwrap(), 1);
    let late = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(late, UploadError::Permission), "{late}");
}

#[tokio::test]
async fn a_locked_account_cannot_use_its_slots() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    let accounts = world.storage.accounts();
    accounts.set_lock(world.juliet, Some(&Lock::default())).await.unwrap();
    let refused = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(refused, UploadError::Locked), "{refused}");
    accounts.set_lock(world.juliet, None).await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}

#[tokio::test]
async fn an_upload_must_match_its_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a.jpg", 3, "image/jpeg").await.unwrap();
    let other = world.slot("a.jpg", 3, "image/jpeg").await.unwrap();
    let foreign = Slot {
        put: slot.put.replace(id(&slot), id(&other)),
        get: slot.get.clone(),
    };
    let refused =
        async |slot: &Slot, bytes, media_type| world.upload(slot, &[b"abc"], bytes, media_type).await.unwrap_err();
    assert!(matches!(refused(&slot, 4, "image/jpeg").await, UploadError::Size(3)));
    assert!(matches!(refused(&slot, 3, "text/html").await, UploadError::Type));
    assert!(matches!(
        refused(&foreign, 3, "image/jpeg").await,
        UploadError::Permission
    ));
    world.time.0.fetch_add(300_000_000, Ordering::SeqCst);
    assert!(
        matches!(refused(&slot, 3, "image/jpeg").await, UploadError::Permission),
        "the slot has expired"
    );
}

#[tokio::test]
async fn slots_are_refused_beyond_the_limits() {
    let settings = Settings {
        max_bytes: 10,
        day_bytes: 12,
        types: vec!["image/*".to_owned()],
        ..Settings::default()
    };
    let world = World::with(settings.clone()).await;
    assert!(matches!(
        world.slot("a", 11, "image/png").await,
        Err(SlotError::TooLarge(10))
    ));
    assert!(matches!(world.slot("a", 0, "image/png").await, Err(SlotError::Empty)));
    assert!(matches!(world.slot("a", 1, "text/html").await, Err(SlotError::Type)));
    assert!(matches!(world.slot("a", 1, "").await, Err(SlotError::Type)));
    // Both slots are granted, but only one upload fits in the quota.
    let slots = [
        world.slot("a", 8, "image/png").await.unwrap(),
        world.slot("b", 8, "image/png").await.unwrap(),
    ];
    world.upload(&slots[0], &[b"12345678"], 8, "image/png").await.unwrap();
    let full = world
        .upload(&slots[1], &[b"12345678"], 8, "image/png")
        .await
        .unwrap_err();
    assert!(matches!(full, UploadError::NoRoom), "{full}");
    let later = world.slot("c", 8, "image/png").await.unwrap_err();
    assert!(
        matches!(later, SlotError::AccountFull(until) if until == storage::time(101 * DAY)),
        "{later}"
    );
    world.settings.store(Arc::new(Settings {
        is_enabled: false,
        ..settings
    }));
    assert!(matches!(
        world.slot("a", 1, "image/png").await,
        Err(SlotError::Disabled)
    ));
}

#[tokio::test]
async fn files_are_deleted_when_they_expire_and_with_their_account() {
    let world = World::with(Settings::default()).await;
    let mut slots = Vec::new();
    for name in ["a", "b"] {
        let slot = world.slot(name, 3, "").await.unwrap();
        world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
        slots.push(slot);
        world.time.0.fetch_add(DAY, Ordering::SeqCst);
    }
    assert_eq!(world.files.delete_expired().await.unwrap(), 0);
    world.time.0.fetch_add(28 * DAY, Ordering::SeqCst);
    assert_eq!(world.files.delete_expired().await.unwrap(), 1);
    assert!(world.files.find(id(&slots[0])).await.unwrap().is_none());
    assert!(world.files.find(id(&slots[1])).await.unwrap().is_some());
    world.storage.accounts().delete(world.juliet).await.unwrap();
    assert!(world.files.find(id(&slots[1])).await.unwrap().is_none());
    assert_eq!((world.contents(), world.files.delete_expired().await.unwrap()), (1, 1));
    assert_eq!(world.contents(), 0);
}

#[tokio::test]
async fn an_upload_without_an_end_is_cut_off_at_the_size_of_its_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 100, "").await.unwrap();
    let endless = stream::repeat(()).map(|()| Ok::<_, Infallible>(Bytes::from_static(&[0; 64])));
    let (path, permission) = slot.put.split_once("?permission=").unwrap();
    let request = UploadRequest {
        id: path.split('/').nth(4).unwrap(),
        name: "a",
        permission,
        bytes: Some(100),
        media_type: "",
    };
    let refused = world.files.receive(request, endless).await.unwrap_err();
    assert!(matches!(refused, UploadError::Size(100)), "{refused}");
    assert_eq!(world.contents(), 0);
}

#[tokio::test]
async fn slow_uploads_of_one_account_do_not_keep_others_from_uploading() {
    let world = World::with(Settings::default()).await;
    for _ in 0..40 {
        let (slot, files) = (world.slot("a", 3, "").await.unwrap(), world.files.clone());
        tokio::spawn(async move {
            let (path, permission) = slot.put.split_once("?permission=").unwrap();
            let request = UploadRequest {
                id: path.split('/').nth(4).unwrap(),
                name: "a",
                permission,
                bytes: Some(3),
                media_type: "",
            };
            files
                .receive(request, stream::pending::<Result<Bytes, Infallible>>())
                .await
        });
    }
    tokio::task::yield_now().await;
    let host = world.storage.hosts().find("localhost").await.unwrap().unwrap();
    let accounts = world.storage.accounts();
    let romeo = accounts.create(host, "romeo", &Credentials::default()).await.unwrap();
    let slot = SlotRequest {
        account: romeo.unwrap(),
        domain: "localhost",
        is_encrypted: true,
        page_origin: None,
        name: "b",
        bytes: 3,
        media_type: "",
    };
    let slot = world.files.slot(slot).await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}

#[tokio::test]
async fn a_draft_that_a_killed_server_has_left_is_deleted() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
    let path = world.directory.path().join("files").join(id(&slot));
    std::fs::rename(&path, format!("{}#1", path.display())).unwrap();
    world.time.0.fetch_add(31 * DAY, Ordering::SeqCst);
    assert_eq!((world.contents(), world.files.delete_expired().await.unwrap()), (1, 1));
    assert_eq!(world.contents(), 0);
}

#[tokio::test]
async fn a_file_of_any_number_of_parts_is_read_from_s3_as_it_was_uploaded() {
    let (world, s3) = World::with_s3().await;
    for bytes in [
        1,
        PART_BYTES_MIN,
        PART_BYTES_MIN + 1,
        2 * PART_BYTES_MIN,
        2 * PART_BYTES_MIN + 70_000,
    ] {
        let content: Vec<u8> = (0..=250).cycle().take(bytes).collect();
        let slot = world.slot("a", bytes as u64, "").await.unwrap();
        let pieces: Vec<&[u8]> = content.chunks(700_001).collect();
        world.upload(&slot, &pieces, bytes as u64, "").await.unwrap();
        for start in [0, bytes / 2] {
            let read = world.read(id(&slot), start as u64..bytes as u64).await;
            assert!(read == content[start..], "{bytes} {start}");
        }
        assert!(!s3.is_empty() && world.contents() == 0, "{bytes}");
        assert!(world.files.delete(id(&slot)).await.unwrap());
        assert!(s3.is_empty(), "{bytes}");
    }
}

#[tokio::test]
async fn nothing_stays_on_s3_if_a_part_is_refused_or_missing() {
    let (world, s3) = World::with_s3().await;
    let part = vec![0; PART_BYTES_MIN];
    let bytes = 3 * part.len() as u64;
    let slot = world.slot("a", bytes, "").await.unwrap();
    let failed = world.upload(&slot, &[part.as_slice(); 2], bytes, "").await.unwrap_err();
    assert!(matches!(failed, UploadError::Interrupted), "{failed}");
    assert!(s3.is_empty());
    for number in 1..=3 {
        s3.refuse_part(number);
        let failed = world.upload(&slot, &[part.as_slice(); 3], bytes, "").await.unwrap_err();
        assert!(matches!(failed, UploadError::Store(_)), "{failed}");
        assert!(s3.is_empty() && world.contents() == 0, "{number}");
    }
}

/// Hundreds of clients may start a download and then stall.
#[tokio::test]
async fn downloads_from_the_database_read_less_at_once_while_there_are_many() {
    let world = World::with(Settings {
        store: StoreChoice::Database,
        ..Settings::default()
    })
    .await;
    let content: Vec<u8> = (0..=250).cycle().take(BYTES).collect();
    let slot = world.slot("a", BYTES as u64, "").await.unwrap();
    world.upload(&slot, &[&content], BYTES as u64, "").await.unwrap();
    let file = world.files.find(id(&slot)).await.unwrap().unwrap();
    for (others, largest_part) in [(500, 16 << 10), (0, PIECE_BYTES)] {
        let begun = (0..others).map(|_| world.files.read(&file, 0..1));
        let _others = try_join_all(begun).await.unwrap();
        let parts = world.files.read(&file, 7..BYTES as u64).await.unwrap();
        let parts: Vec<Bytes> = parts.try_collect().await.unwrap();
        let largest = parts.iter().map(Bytes::len).max().unwrap();
        assert!(
            (largest_part - 7..=largest_part).contains(&largest),
            "{others} {largest}"
        );
        assert!(parts.concat() == content[7..], "{others}");
    }
}

#[tokio::test]
async fn a_slot_is_not_called_invalid_while_it_cannot_be_checked() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.key.0.store(false, Ordering::Relaxed);
    let refused = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(refused, UploadError::NoKey), "{refused}");
    world.key.0.store(true, Ordering::Relaxed);
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}
