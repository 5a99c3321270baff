//! Rate limits on stanzas from remote strangers.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use protocol::StanzaError;
use router::{Context, RoutingState, Service, async_trait};
use testkit::test_router::Harness;

/// A stand-in for all remote servers that counts rate limit errors.
#[derive(Default)]
struct RejectionCounter(AtomicUsize);

#[async_trait]
impl Service for RejectionCounter {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let text = StanzaError::from_stanza(&flow.stanza).and_then(|error| error.text);
        let is_rejection = text.is_some_and(|text| text.contains("sending too much to users"));
        self.0.fetch_add(is_rejection.into(), Ordering::Relaxed);
        Ok(())
    }
}

struct Story(Harness, Arc<RejectionCounter>);

impl Story {
    async fn start() -> Self {
        let harness = Harness::open().await;
        let rejections = Arc::new(RejectionCounter::default());
        harness.router.services().set_remote(rejections.clone());
        Self(harness, rejections)
    }

    /// Delivers `count` stanzas, replacing `#` in `xml` with each one's index, and returns how many were rejected.
    async fn count_rejected(&self, count: usize, xml: &str) -> usize {
        for number in 0..count {
            self.0.inject(&xml.replace('#', &number.to_string())).await;
        }
        self.1.0.swap(0, Ordering::Relaxed)
    }
}

fn message(from: &str, to: &str) -> String {
    format!("<message from='{from}' to='{to}' type='chat'><body>Hi</body></message>")
}

#[tokio::test]
async fn flooding_domain_is_limited_except_for_contacts_and_rooms() {
    let story = Story::start().await;
    let mut juliet = story.0.online("juliet@localhost/balcony").await;
    juliet
        .sends("<presence to='romeo@big.example' type='subscribe'/>")
        .await;
    juliet
        .sends("<presence to='hall@conference.big.example/j'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
        .await;
    let spam = message("a#@n#.big.example", "nobody#@localhost");
    assert!((1..=500).contains(&story.count_rejected(3_000, &spam).await));
    for xml in [
        message("b#@big.example", "juliet@localhost").as_str(),
        "<presence from='b#@big.example' to='juliet@localhost' type='subscribe'/>",
        "<presence from='b#@big.example' to='nobody@localhost' type='subscribe'/>",
    ] {
        assert!(story.count_rejected(100, xml).await > 0, "{xml}");
    }
    for from in [
        "romeo@big.example/a",
        "hall@conference.big.example/a#",
        "new#@honest.example",
    ] {
        assert_eq!(
            story.count_rejected(100, &message(from, "juliet@localhost")).await,
            0,
            "{from}"
        );
    }
    let avatar = "<iq type='get' id='#' from='b#@big.example/a' to='juliet@localhost'><vCard xmlns='vcard-temp'/></iq>";
    assert_eq!(story.count_rejected(100, avatar).await, 0);
}

#[tokio::test]
async fn bulk_invitations_from_one_jid_do_not_exhaust_domain_quota() {
    let story = Story::start().await;
    let invitation = message("hall@conference.big.example", "u#@localhost");
    assert_eq!(story.count_rejected(2_000, &invitation).await, 0);
    assert!(story.count_rejected(1_000, &invitation).await > 500);
    assert_eq!(
        story
            .count_rejected(100, &message("new#@big.example", "u#@localhost"))
            .await,
        0
    );
}
