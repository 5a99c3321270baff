//! Gaining or losing a contact has the same effects whatever its cause.

use protocol::{Element, Kind, PresenceType, Stanza, ns};
use storage::ShownTo;
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    groups::TestGroup,
    pep_interests::yield_and_settle,
    test_router::{Client, Harness},
};

use crate::{JULIET, ROMEO, interested_client, publish};

const NODE: &str = "urn:x:keys";
const OWNER: &str = "juliet@localhost";

#[derive(Debug, Clone, Copy)]
enum Cause {
    Stanza,
    SharedGroup,
    Administrator,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    RosterPush,
    Available,
    Unavailable,
    Item,
}

impl Effect {
    const ALL: [Self; 4] = [Self::RosterPush, Self::Available, Self::Unavailable, Self::Item];

    fn matches(self, stanza: &Stanza) -> bool {
        match self {
            Self::RosterPush => stanza.has("query", ns::ROSTER),
            Self::Available => stanza.kind == Kind::Presence(PresenceType::Available),
            Self::Unavailable => stanza.kind == Kind::Presence(PresenceType::Unavailable),
            Self::Item => stanza.has("event", ns::PUBSUB_EVENT),
        }
    }
}

#[tokio::test]
async fn contact_change_has_same_effects_for_every_cause() {
    for cause in [Cause::Stanza, Cause::SharedGroup, Cause::Administrator] {
        let harness = Harness::open().await;
        let router = &harness.router;
        let group = TestGroup::create(router, "localhost", "Lovers", ShownTo::Members, &[]).await;
        let mut juliet = harness.online(JULIET).await;
        juliet.sends(&publish(OWNER, NODE, "1")).await;
        let mut romeo = interested_client(&harness, ROMEO, &[NODE]).await;
        romeo
            .sends("<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>")
            .await;
        romeo.skips();
        let owner = juliet.session.account.clone();
        let contact = romeo.session.account.clone();

        match cause {
            Cause::Stanza => harness.make_contacts(OWNER, "romeo@localhost").await,
            Cause::SharedGroup => {
                group.add(&[&owner.jid, &contact.jid]).await;
                router.refresh_shared_groups().await.unwrap();
            }
            Cause::Administrator => {
                router
                    .make_contacts((owner.id, &owner.jid), (contact.id, &contact.jid))
                    .await;
            }
        }
        let gained = effects(&harness, &mut romeo).await;
        assert_eq!(
            gained,
            [Effect::RosterPush, Effect::Available, Effect::Item],
            "{cause:?}"
        );

        match cause {
            Cause::Stanza => {
                juliet
                    .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
                    .await;
            }
            Cause::SharedGroup => {
                group.remove(&owner.jid).await;
                router.refresh_shared_groups().await.unwrap();
            }
            Cause::Administrator => {
                let item = Element::new("item", ns::ROSTER)
                    .attr("jid", "romeo@localhost")
                    .attr("subscription", "remove");
                let query = Element::new("query", ns::ROSTER).child(item);
                router.request_as_owner(&owner, query).await.unwrap();
            }
        }
        juliet.sends(&publish(OWNER, NODE, "2")).await;
        let lost = effects(&harness, &mut romeo).await;
        assert_eq!(lost, [Effect::RosterPush, Effect::Unavailable], "{cause:?}");
    }
}

#[tokio::test]
async fn remote_contact_gets_items_while_owner_is_unavailable() {
    let harness = Harness::open().await;
    let remote = FakeRemoteServers::attach(&harness.router);
    let mut juliet = interested_client(&harness, JULIET, &[NODE]).await;
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    harness
        .inject("<presence type='subscribe' from='remy@far.example' to='juliet@localhost'/>")
        .await;
    juliet
        .sends("<presence type='subscribed' to='remy@far.example'/>")
        .await;
    juliet.sends(&publish(OWNER, NODE, "1")).await;
    juliet.leaves().await;
    let count_items = async || {
        for _ in 0..3 {
            yield_and_settle(&harness).await;
        }
        remote
            .take()
            .iter()
            .filter(|stanza| Effect::Item.matches(stanza))
            .count()
    };

    for (name, expected) in [("stranger", 0), ("remy", 1), ("remy", 0)] {
        harness
            .inject(&format!(
                "<presence from='{name}@far.example/x' to='{OWNER}'>{caps}</presence>"
            ))
            .await;
        assert_eq!(count_items().await, expected, "{name}");
    }

    let mut juliet = harness.client(JULIET).await;
    juliet.sends(&publish(OWNER, NODE, "2")).await;
    assert_eq!(count_items().await, 1);
}

async fn effects(harness: &Harness, client: &mut Client) -> Vec<Effect> {
    yield_and_settle(harness).await;
    let received: Vec<Stanza> = std::iter::from_fn(|| client.next_stanza()).collect();
    let has_occurred = |effect: &Effect| received.iter().any(|stanza| effect.matches(stanza));
    Effect::ALL.into_iter().filter(has_occurred).collect()
}
