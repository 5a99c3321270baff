//! Guests cannot federate by default.

use protocol::{Condition, StanzaError};
use s2s::Settings;
use testkit::test_router::jid;

use crate::{
    peer::listener,
    test_server::{one_server, plain, stanza},
};

const GUEST: &str = "0123456789abcdef0123456789abcdef@localhost";
/// A regular account whose username looks like a guest's.
const ACCOUNT: &str = "ffffffffffffffffffffffffffffffff@localhost";

#[tokio::test]
async fn guests_cannot_federate_unless_allowed() {
    for allows_guests in [false, true] {
        let settings = Settings {
            allows_guests,
            timeout_secs: 300,
            ..plain()
        };
        let server = one_server(&settings).await;
        let (_silent, address) = listener().await;
        server.add_route("rome.example", address);
        let queued = || server.server.stream_counts().queued;

        let mut guest = server.harness.guest(&format!("{GUEST}/web")).await;
        guest
            .sends("<message to='romeo@rome.example'><body>Buy</body></message>")
            .await;
        let error = guest.next_stanza().as_ref().and_then(StanzaError::from_stanza);
        let expected = (!allows_guests).then_some(Condition::NotAllowed);
        assert_eq!(error.map(|error| error.condition), expected);
        for xml in [
            "<presence to='romeo@rome.example'/>",
            "<iq type='result' id='a' to='romeo@rome.example'/>",
            "<message to='localhost'><addresses xmlns='http://jabber.org/protocol/address'>\
             <address type='to' jid='romeo@rome.example'/></addresses></message>",
            "<presence type='unavailable'><status>Buy</status></presence>",
        ] {
            guest.sends(xml).await;
        }
        guest.leaves().await;
        assert_eq!(queued() > 0, allows_guests);

        // Simulate a room forwarding an invitation after its sender has logged out.
        server.harness.account(ACCOUNT).await;
        for (user, is_sent) in [(GUEST, allows_guests), (ACCOUNT, true)] {
            let cx = server.harness.router.context().on_behalf_of(&jid(user));
            let before = queued();
            cx.send(stanza("<message from='localhost' to='romeo@rome.example'/>"))
                .await;
            assert_eq!(queued() > before, is_sent, "{user}");
        }
    }
}
