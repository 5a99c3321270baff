//! Occupants whose inbox has been filled by traffic from outside the room.

use protocol::{Kind, PresenceType};
use testkit::test_rooms::join;

use crate::support::{ROOM, SECOND, THIRD, WICCA, coven, received};

/// The room samples inboxes only every few stanzas, so a single presence can be rejected between two checks.
#[tokio::test]
async fn client_that_would_miss_occupant_presence_is_removed_and_can_rejoin() {
    let changes = [
        format!("<presence type='unavailable' to='{THIRD}'/>"),
        format!("<presence to='{THIRD}'><show>away</show></presence>"),
        format!("<presence to='{ROOM}/oldhag'/>"),
    ];
    for change in changes {
        let (server, mut crone, mut wicca, mut hag) = coven().await;
        let announcement = format!("<message type='headline' from='localhost' to='{WICCA}'/>");
        while !wicca.session.inbox.is_nearly_full() {
            server.harness.inject(&announcement).await;
        }

        hag.sends(&change).await;

        let stanzas = std::iter::from_fn(|| wicca.next_stanza());
        let presence: Vec<_> = stanzas.filter(|it| matches!(it.kind, Kind::Presence(_))).collect();
        assert_eq!(presence.len(), 1, "{change}");
        assert_eq!(presence[0].kind, Kind::Presence(PresenceType::Unavailable));
        let removal = presence[0].to_xml();
        assert!(
            removal.contains("code='110'") && removal.contains("code='333'"),
            "{removal}"
        );
        assert!(received(&mut crone).contains("code='333'"));

        wicca.sends(&join(SECOND)).await;
        let joined = received(&mut wicca);
        assert!(
            joined.contains("<subject") && !joined.contains("code='333'"),
            "{joined}"
        );
    }
}

testkit::across_nodes![client_that_would_miss_occupant_presence_is_removed_and_can_rejoin];
