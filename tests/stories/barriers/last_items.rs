//! Delivery of last published items when a local stranger forcibly subscribes Bob to a PEP node.

use protocol::{Stanza, ns};
use testkit::pep_interests::announce_interests;

use super::{
    Barrier, Origin, World,
    shapes::entry,
    world::{BOB, drain},
};

const NODE: &str = "urn:xmpp:microblog:0";

#[tokio::test]
async fn forced_pep_subscription_evades_no_barrier_on_approval_or_login() {
    for barrier in [
        None,
        Some(Barrier::WordRule),
        Some(Barrier::PairHook),
        Some(Barrier::StrangerRejection),
    ] {
        let mut world = World::open(Origin::Local).await;
        if let Some(barrier) = barrier {
            world.enable_barrier(barrier).await;
        }
        force_subscription(&mut world, BOB).await;
        let on_approval = world.received().await;
        assert_eq!(on_approval.contains("zebra"), barrier.is_none(), "{barrier:?}");

        let at_login = log_in_phone(&world).await;
        assert_eq!(at_login.contains("zebra"), barrier.is_none(), "{barrier:?}");
    }
}

#[tokio::test]
async fn full_jid_subscription_sends_last_item_only_to_that_resource() {
    for resource in ["phone", "tablet"] {
        let mut world = World::open(Origin::Local).await;
        force_subscription(&mut world, &format!("{BOB}/{resource}")).await;
        let at_login = log_in_phone(&world).await;
        assert_eq!(at_login.contains("zebra"), resource == "phone", "{resource}");
    }
}

async fn force_subscription(world: &mut World, subscriber: &str) {
    let publish = format!(
        "<publish node='{NODE}'><item>{}</item></publish><publish-options><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE' type='hidden'><value>{}#publish-options</value></field>\
         <field var='pubsub#access_model'><value>open</value></field></x></publish-options>",
        entry("zebra"),
        ns::PUBSUB
    );
    world.send(&request(ns::PUBSUB, &publish)).await;
    for state in ["pending", "subscribed"] {
        let subscription = format!("<subscription jid='{subscriber}' subscription='{state}'/>");
        let change = format!("<subscriptions node='{NODE}'>{subscription}</subscriptions>");
        world.send(&request(ns::PUBSUB_OWNER, &change)).await;
    }
}

/// Returns everything that the phone receives at login.
async fn log_in_phone(world: &World) -> String {
    let harness = &world.server.harness;
    let mut phone = harness.client("bob@localhost/phone").await;
    let stanzas = announce_interests(harness, &mut phone, &[NODE]).await;
    harness.router.settled().await;
    stanzas.iter().map(Stanza::to_xml).collect::<String>() + &drain(&mut phone)
}

fn request(namespace: &str, payload: &str) -> String {
    format!("<iq type='set' id='p'><pubsub xmlns='{namespace}'>{payload}</pubsub></iq>")
}
