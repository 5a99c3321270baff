//! Recovery from internal server errors.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use muc::{ArchivedRoom, RoomArchive, Settings};
use protocol::{Condition, Stanza};
use router::{Context, async_trait};
use testkit::test_rooms::RoomHarness;

use crate::support::{CRONE, FIRST, groupchat, refusal, says};

/// An archive that panics once after its flag is set.
#[derive(Default)]
struct Broken(AtomicBool);

#[async_trait]
impl RoomArchive for Broken {
    fn features(&self) -> &'static [&'static str] {
        assert!(!self.0.swap(false, Ordering::Relaxed), "intentional test panic");
        &[]
    }

    async fn answer(&self, _cx: &Context, _room: ArchivedRoom, _query: Stanza) {}
}

#[tokio::test]
async fn a_stanza_that_makes_a_room_panic_is_refused_and_not_tried_again() {
    let archive = Arc::new(Broken::default());
    let archive_of_rooms: Arc<dyn RoomArchive> = archive.clone();
    let server = RoomHarness::archived_by(Settings::default(), Some(archive_of_rooms)).await;
    let mut crone = server.owner(CRONE, FIRST).await;
    archive.0.store(true, Ordering::Relaxed);
    says(&mut crone, "<body>first</body>").await;
    assert_eq!(refusal(&mut crone), Condition::InternalServerError);
    says(&mut crone, "<body>second</body>").await;
    crone.receives(&groupchat(FIRST, CRONE, "<body>second</body>"));
    crone.receives_nothing();
}
