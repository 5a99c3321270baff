//! Tests for storing, rejecting and deleting uploads in the directory, database and S3 stores.
#![allow(clippy::unwrap_used, missing_docs)]

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use storage::{AccountId, Clock, Credentials, FILE_CHUNK_BYTES, Lock, Options, Storage};
use tempfile::TempDir;
use testkit::s3::{MIN_PART_BYTES, S3Server};
use transport::PublicUrl;
use uploads::{
    Files, KeyFuture, Parts, Settings, SigningKey, Slot, SlotError, SlotRequest, StoreChoice, TlsSource, UploadError,
    UploadRequest,
};

/// A signing key whose availability can be toggled.
struct Key(AtomicBool);

impl SigningKey for Key {
    fn get(&self) -> KeyFuture<'_> {
        Box::pin(async { self.0.load(Ordering::Relaxed).then_some([1; 32]) })
    }
}

struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::SeqCst))
    }
}

struct World {
    directory: TempDir,
    time: Arc<ManualClock>,
    storage: Storage,
    settings: Arc<ArcSwap<Settings>>,
    files: Files,
    key: Arc<Key>,
    juliet: AccountId,
}

const DAY_MICROS: i64 = 86_400_000_000;
/// A file size that spans two database chunks.
const BYTES: usize = 300_000;

impl World {
    async fn with(settings: Settings) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let time = Arc::new(ManualClock(AtomicI64::new(100 * DAY_MICROS)));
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
        self.files.create_slot(request).await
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
            .map(|piece| Ok::<_, !>(Bytes::copy_from_slice(piece)))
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
    fn files_on_disk(&self) -> usize {
        std::fs::read_dir(self.directory.path().join("files")).map_or(0, Iterator::count)
    }
}

fn id(slot: &Slot) -> &str {
    slot.get.split('/').nth(4).unwrap()
}

#[tokio::test]
async fn file_round_trips_through_each_store() {
    let content: Vec<u8> = (0..=250).cycle().take(BYTES).collect();
    for (store, expected_on_disk) in [(StoreChoice::Auto, 1), (StoreChoice::Database, 0)] {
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
        assert_eq!(world.files_on_disk(), expected_on_disk, "{store:?}");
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
        assert_eq!(world.files_on_disk(), 0);
        assert!(world.files.find(id(&slot)).await.unwrap().is_none());
    }
}

#[tokio::test]
async fn failed_upload_leaves_nothing_behind() {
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
                matches!(failed, UploadError::Interrupted | UploadError::SizeMismatch(5)),
                "{failed}"
            );
            assert_eq!(world.files_on_disk(), 0);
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
async fn deleted_file_cannot_be_recreated_with_same_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
    assert!(world.files.delete(id(&slot)).await.unwrap());
    assert_eq!(
        (world.files_on_disk(), world.files.delete_expired().await.unwrap()),
        (0, 0)
    );
    let again = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(again, UploadError::Exists), "{again}");
    world.time.0.fetch_add(300_000_000, Ordering::SeqCst);
    assert_eq!(world.files.delete_expired().await.unwrap(), 1);
    let late = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(late, UploadError::InvalidPermission), "{late}");
}

#[tokio::test]
async fn locked_account_cannot_use_its_slots() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    let accounts = world.storage.accounts();
    accounts.set_lock(world.juliet, Some(&Lock::default())).await.unwrap();
    let rejected = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(rejected, UploadError::Locked), "{rejected}");
    accounts.set_lock(world.juliet, None).await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}

#[tokio::test]
async fn upload_must_match_its_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a.jpg", 3, "image/jpeg").await.unwrap();
    let other = world.slot("a.jpg", 3, "image/jpeg").await.unwrap();
    let foreign = Slot {
        put: slot.put.replace(id(&slot), id(&other)),
        get: slot.get.clone(),
    };
    let rejected =
        async |slot: &Slot, bytes, media_type| world.upload(slot, &[b"abc"], bytes, media_type).await.unwrap_err();
    assert!(matches!(
        rejected(&slot, 4, "image/jpeg").await,
        UploadError::SizeMismatch(3)
    ));
    assert!(matches!(
        rejected(&slot, 3, "text/html").await,
        UploadError::TypeMismatch
    ));
    assert!(matches!(
        rejected(&foreign, 3, "image/jpeg").await,
        UploadError::InvalidPermission
    ));
    world.time.0.fetch_add(300_000_000, Ordering::SeqCst);
    assert!(
        matches!(rejected(&slot, 3, "image/jpeg").await, UploadError::InvalidPermission),
        "the slot has expired"
    );
}

#[tokio::test]
async fn slot_requests_over_limits_are_rejected() {
    let settings = Settings {
        max_bytes: 10,
        bytes_per_day: 12,
        types: vec!["image/*".to_owned()],
        ..Settings::default()
    };
    let world = World::with(settings.clone()).await;
    assert!(matches!(
        world.slot("a", 11, "image/png").await,
        Err(SlotError::TooLarge(10))
    ));
    assert!(matches!(world.slot("a", 0, "image/png").await, Err(SlotError::Empty)));
    assert!(matches!(
        world.slot("a", 1, "text/html").await,
        Err(SlotError::TypeNotAllowed)
    ));
    assert!(matches!(world.slot("a", 1, "").await, Err(SlotError::TypeNotAllowed)));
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
    assert!(matches!(full, UploadError::QuotaExceeded), "{full}");
    let later = world.slot("c", 8, "image/png").await.unwrap_err();
    assert!(
        matches!(later, SlotError::AccountQuotaExceeded(until) if until == storage::time(101 * DAY_MICROS)),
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
async fn files_are_deleted_on_expiry_and_account_deletion() {
    let world = World::with(Settings::default()).await;
    let mut slots = Vec::new();
    for name in ["a", "b"] {
        let slot = world.slot(name, 3, "").await.unwrap();
        world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
        slots.push(slot);
        world.time.0.fetch_add(DAY_MICROS, Ordering::SeqCst);
    }
    assert_eq!(world.files.delete_expired().await.unwrap(), 0);
    world.time.0.fetch_add(28 * DAY_MICROS, Ordering::SeqCst);
    assert_eq!(world.files.delete_expired().await.unwrap(), 1);
    assert!(world.files.find(id(&slots[0])).await.unwrap().is_none());
    assert!(world.files.find(id(&slots[1])).await.unwrap().is_some());
    world.storage.accounts().delete(world.juliet).await.unwrap();
    assert!(world.files.find(id(&slots[1])).await.unwrap().is_none());
    assert_eq!(
        (world.files_on_disk(), world.files.delete_expired().await.unwrap()),
        (1, 1)
    );
    assert_eq!(world.files_on_disk(), 0);
}

#[tokio::test]
async fn endless_upload_is_aborted_at_slot_size() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 100, "").await.unwrap();
    let endless = stream::repeat(()).map(|()| Ok::<_, !>(Bytes::from_static(&[0; 64])));
    let (path, permission) = slot.put.split_once("?permission=").unwrap();
    let request = UploadRequest {
        id: path.split('/').nth(4).unwrap(),
        name: "a",
        permission,
        bytes: Some(100),
        media_type: "",
    };
    let rejected = world.files.receive(request, endless).await.unwrap_err();
    assert!(matches!(rejected, UploadError::SizeMismatch(100)), "{rejected}");
    assert_eq!(world.files_on_disk(), 0);
}

#[tokio::test]
async fn slow_uploads_do_not_starve_other_accounts() {
    let world = World::with(Settings::default()).await;
    for _ in 0..40 {
        let slot = world.slot("a", 3, "").await.unwrap();
        let files = world.files.clone();
        tokio::spawn(async move {
            let (path, permission) = slot.put.split_once("?permission=").unwrap();
            let request = UploadRequest {
                id: path.split('/').nth(4).unwrap(),
                name: "a",
                permission,
                bytes: Some(3),
                media_type: "",
            };
            files.receive(request, stream::pending::<Result<Bytes, !>>()).await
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
    let slot = world.files.create_slot(slot).await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}

#[tokio::test]
async fn partial_file_left_by_crash_is_deleted() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
    let path = world.directory.path().join("files").join(id(&slot));
    std::fs::rename(&path, format!("{}#1", path.display())).unwrap();
    world.time.0.fetch_add(31 * DAY_MICROS, Ordering::SeqCst);
    assert_eq!(
        (world.files_on_disk(), world.files.delete_expired().await.unwrap()),
        (1, 1)
    );
    assert_eq!(world.files_on_disk(), 0);
}

#[tokio::test]
async fn s3_round_trips_files_at_part_boundaries() {
    let (world, s3) = World::with_s3().await;
    for bytes in [
        1,
        MIN_PART_BYTES,
        MIN_PART_BYTES + 1,
        2 * MIN_PART_BYTES,
        2 * MIN_PART_BYTES + 70_000,
    ] {
        let content: Vec<u8> = (0..=250).cycle().take(bytes).collect();
        let slot = world.slot("a", bytes as u64, "").await.unwrap();
        let pieces: Vec<&[u8]> = content.chunks(700_001).collect();
        world.upload(&slot, &pieces, bytes as u64, "").await.unwrap();
        for start in [0, bytes / 2] {
            let read = world.read(id(&slot), start as u64..bytes as u64).await;
            assert!(read == content[start..], "{bytes} {start}");
        }
        assert!(!s3.is_empty() && world.files_on_disk() == 0, "{bytes}");
        assert!(world.files.delete(id(&slot)).await.unwrap());
        assert!(s3.is_empty(), "{bytes}");
    }
}

#[tokio::test]
async fn rejected_or_missing_part_leaves_nothing_in_s3() {
    let (world, s3) = World::with_s3().await;
    let part = vec![0; MIN_PART_BYTES];
    let bytes = 3 * part.len() as u64;
    let slot = world.slot("a", bytes, "").await.unwrap();
    let failed = world.upload(&slot, &[part.as_slice(); 2], bytes, "").await.unwrap_err();
    assert!(matches!(failed, UploadError::Interrupted), "{failed}");
    assert!(s3.is_empty());
    for number in 1..=3 {
        s3.reject_part(number);
        let failed = world.upload(&slot, &[part.as_slice(); 3], bytes, "").await.unwrap_err();
        assert!(matches!(failed, UploadError::Store(_)), "{failed}");
        assert!(s3.is_empty() && world.files_on_disk() == 0, "{number}");
    }
}

/// Hundreds of clients may start a download and then stall.
#[tokio::test]
async fn database_reads_shrink_with_concurrent_downloads() {
    let world = World::with(Settings {
        store: StoreChoice::Database,
        ..Settings::default()
    })
    .await;
    let content: Vec<u8> = (0..=250).cycle().take(BYTES).collect();
    let slot = world.slot("a", BYTES as u64, "").await.unwrap();
    world.upload(&slot, &[&content], BYTES as u64, "").await.unwrap();
    let file = world.files.find(id(&slot)).await.unwrap().unwrap();
    for (others, largest_part) in [(500, 16 << 10), (0, FILE_CHUNK_BYTES)] {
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
async fn missing_key_is_not_reported_as_invalid_slot() {
    let world = World::with(Settings::default()).await;
    let slot = world.slot("a", 3, "").await.unwrap();
    world.key.0.store(false, Ordering::Relaxed);
    let rejected = world.upload(&slot, &[b"abc"], 3, "").await.unwrap_err();
    assert!(matches!(rejected, UploadError::NoKey), "{rejected}");
    world.key.0.store(true, Ordering::Relaxed);
    world.upload(&slot, &[b"abc"], 3, "").await.unwrap();
}
