//! The compliance archive records each message once, regardless of the sender's hints and preferences, and users are
//! notified of the recording.

#![allow(clippy::unwrap_used)]

use protocol::{ns, xep::full_text::searchable_text};
use storage::{ArchiveFilter, LogOwner, PageEnd};
use testkit::test_router::Client;

use crate::support::{FIRST, ROOM, coven, says};

fn notices(client: &mut Client) -> usize {
    let bodies = std::iter::from_fn(|| client.next_stanza()).filter_map(|it| Some(it.find("body", ns::CLIENT)?.text()));
    bodies.filter(|body| body == "We record.").count()
}

#[tokio::test]
async fn users_cannot_evade_compliance_archive() {
    let (server, _crone, _wicca, mut hag) = coven().await;
    let router = &server.harness.router;
    let storage = server.harness.router.storage();
    let host = router.hosts().id("localhost").unwrap();
    says(&mut hag, "<body>before</body>").await;
    storage
        .hosts()
        .enable_compliance_archive(host, 0, "We record.", false)
        .await
        .unwrap();
    router.replace_hosts(storage.hosts().list().await.unwrap());

    let mut romeo = server.harness.client("romeo@localhost/orchard").await;
    romeo.sends("<presence/>").await;
    assert_eq!(notices(&mut romeo), 1);
    let mut again = server.harness.client("romeo@localhost/phone").await;
    again.sends("<presence/>").await;
    assert_eq!(notices(&mut again), 0);

    let never = format!(
        "<iq type='set' id='p'><prefs xmlns='{}' default='never'/></iq>",
        ns::MAM
    );
    hag.sends(&never).await;
    for (kind, to, inside) in [
        (
            "chat",
            "romeo@localhost",
            "<body>1</body><no-store xmlns='urn:xmpp:hints'/>",
        ),
        ("headline", "romeo@localhost", "<body>2</body>"),
        ("error", "romeo@localhost/orchard", "<body>3</body>"),
        ("groupchat", ROOM, "<body>4</body><no-store xmlns='urn:xmpp:hints'/>"),
        ("chat", FIRST, "<body>5</body>"),
        (
            "chat",
            "romeo@localhost",
            "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
        ),
    ] {
        hag.sends(&format!("<message type='{kind}' to='{to}'>{inside}</message>"))
            .await;
    }
    for (kind, from, to, body) in [
        ("chat", "far@far.example/x", "romeo@localhost", 6),
        ("groupchat", "far@far.example/x", ROOM, 7),
        ("groupchat", "hall@rooms.far.example/x", "romeo@localhost/orchard", 8),
        ("groupchat", "hall@rooms.far.example/x", "romeo@localhost/phone", 8),
        ("groupchat", "hall@rooms.far.example/x", "romeo@localhost/orchard", 8),
    ] {
        let message = format!("<message type='{kind}' from='{from}' to='{to}'><body>{body}</body></message>");
        server.harness.inject(&message).await;
    }
    let all = ArchiveFilter::default();
    let rows = storage
        .log()
        .archived_messages(LogOwner::Host(host), &all, PageEnd::Oldest, 99)
        .await
        .unwrap();
    let texts: String = rows.iter().map(|row| searchable_text(&row.stanza).unwrap()).collect();
    // The private message (5) is recorded both as sent and as received. Message 8 really was sent twice.
    assert_eq!(
        (texts.as_str(), rows[3].peer.as_str()),
        ("1234556788", "hag66@localhost")
    );
}
