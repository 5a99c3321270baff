//! People of other servers in a room.

use std::sync::Arc;

use protocol::{Jid, StanzaError};
use router::{AnswerPermit, Context, Flow, Service, async_trait};
use testkit::{other_servers::OtherServers, test_rooms::join};
use tokio::sync::Mutex;

use crate::support::{CRONE, FIRST, ROOM, coven, gone, present, says};

const ROSALINE: &str = "rosaline@elsewhere.example/mask";
const NICK: &str = "coven@conference.localhost/rosaline";

#[tokio::test]
async fn they_enter_speak_and_leave_when_their_server_does_not_find_them() {
    let (server, mut crone, mut wicca, _hag) = coven().await;
    let others = OtherServers::of(&server.harness.router);
    let arrives = async |stanza: String| {
        let from = format!(" from='{ROSALINE}' ");
        server.harness.arrives(&stanza.replacen(' ', &from, 1)).await;
        server.harness.router.settled().await;
    };
    arrives(join(NICK)).await;
    let item = "affiliation='none' role='participant'";
    crone.receives(&present(NICK, CRONE, &format!("{item} jid='{ROSALINE}'"), &[]));
    others.skip();
    says(&mut crone, "<body>hi</body>").await;
    others.receive(&format!(
        "<message type='groupchat' from='{FIRST}' to='{ROSALINE}'>*</message>"
    ));
    crone.skips();
    wicca.skips();

    let error = |condition: &str| {
        format!(
            "<message type='error' to='{ROOM}'><error type='cancel'>\
             <{condition} xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
        )
    };
    arrives(error("not-acceptable")).await;
    crone.receives_nothing();
    arrives(error("remote-server-timeout")).await;
    let left = format!("affiliation='none' role='none' jid='{ROSALINE}'");
    crone.receives(&gone(NICK, CRONE, &left, &[333]));
}

/// Another server whose queue is full while this is locked.
struct Busy(Arc<Mutex<()>>);

#[async_trait]
impl Service for Busy {
    async fn receive(&self, _cx: &Context, _flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    async fn reserve_answer(&self, _from: &Jid, _to: &Jid) -> Option<AnswerPermit> {
        Some(Box::new(Arc::clone(&self.0).lock_owned().await))
    }
}

#[tokio::test]
async fn they_enter_when_the_queue_for_their_server_has_room() {
    let (server, mut crone, ..) = coven().await;
    let (router, queue) = (&server.harness.router, Arc::new(Mutex::new(())));
    router.services().set_remote(Arc::new(Busy(Arc::clone(&queue))));
    let full = queue.lock().await;
    let enters = join(NICK).replacen(' ', &format!(" from='{ROSALINE}' "), 1);
    tokio::join!(server.harness.arrives(&enters), async {
        tokio::task::yield_now().await;
        router.settled().await;
        crone.receives_nothing();
        drop(full);
    });
    router.settled().await;
    assert!(crone.next_stanza().is_some());
}
