//! Recovery from internal server errors.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use muc::{ArchivedRoom, RoomArchive, Settings};
use protocol::{Condition, Stanza};
use router::{Context, async_trait};
use testkit::test_rooms::RoomHarness;

use crate::support::{CRONE, FIRST, groupchat, next_error_condition, says};

/// An archive that panics once after its flag is set.
#[derive(Default)]
struct PanickingArchive(AtomicBool);

#[async_trait]
impl RoomArchive for PanickingArchive {
    fn features(&self) -> &'static [&'static str] {
        assert!(!self.0.swap(false, Ordering::Relaxed), "intentional test panic");
        &[]
    }

    async fn handle_query(&self, _cx: &Context, _room: ArchivedRoom, _query: Stanza) {}
}

#[tokio::test]
async fn stanza_causing_panic_is_rejected_and_not_retried() {
    let archive = Arc::new(PanickingArchive::default());
    let room_archive: Arc<dyn RoomArchive> = archive.clone();
    let server = RoomHarness::with_archive(Settings::default(), Some(room_archive)).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    archive.0.store(true, Ordering::Relaxed);
    says(&mut crone, "<body>first</body>").await;
    assert_eq!(next_error_condition(&mut crone), Condition::InternalServerError);
    says(&mut crone, "<body>second</body>").await;
    crone.receives(&groupchat(FIRST, CRONE, "<body>second</body>"));
    crone.receives_nothing();
}
