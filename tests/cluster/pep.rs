//! PEP notifications across a network partition.

use anyhow::{Context as _, Result};
use protocol::{
    Element, ns,
    xep::disco::{Caps, Identity, Info},
};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{TestUser, unique},
};

const NICK: &str = "http://jabber.org/protocol/nick";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn item_published_during_partition_is_announced_after_recovery() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &["romeo", "juliet"]).await?;
    let healthy = fleet.leader()?;
    let partitioned = fleet.follower()?;
    let mut romeo = fleet.go_online(partitioned, "romeo").await?;
    let mut juliet = fleet.go_online(healthy, "juliet").await?;
    follow_nicknames(&mut juliet).await?;
    romeo.wait_until_available(&juliet.jid).await?;
    publish(&mut romeo, "before").await?;
    juliet
        .expect("the first nickname", TIMEOUT, announces("before"))
        .await?;

    // The node still holds its lease and reaches the database, so the publish succeeds.
    fleet.partition(&[partitioned])?;
    publish(&mut romeo, "during").await?;
    fleet.exclude(partitioned);
    fleet.wait_members(2, TIMEOUT).await?;
    fleet.heal_partition(&[partitioned])?;
    fleet.include(partitioned);
    fleet.wait_members(3, TIMEOUT).await?;

    let (mut romeo, _) = fleet.go_online_with_retries(partitioned, "romeo").await?;
    juliet
        .expect("the missed nickname", TIMEOUT, announces("during"))
        .await?;
    publish(&mut romeo, "after").await?;
    juliet.expect("the last nickname", TIMEOUT, announces("after")).await?;
    fleet.finish()
}

/// Advertises `+notify` and responds to the server's capabilities query.
async fn follow_nicknames(user: &mut TestUser) -> Result<()> {
    let info = Info {
        identities: vec![Identity::new("client", "pc", "Test")],
        features: vec![ns::DISCO_INFO.to_owned(), format!("{NICK}+notify")],
        ..Info::default()
    };
    let caps = Caps {
        hash: Some("sha-1".to_owned()),
        node: "urn:test".to_owned(),
        ver: info.verification_string().expect("the features are distinct"),
    };
    user.send(format!("<presence>{}</presence>", caps.to_element().to_xml()))
        .await;

    let is_query = |stanza: &Element| stanza.find("query", ns::DISCO_INFO).is_some();
    let received = user.expect("a capabilities query", TIMEOUT, is_query).await?;
    let query = received.element.context("the stream ended")?;
    let id = query.get("id").context("the query has no ID")?;
    let server = query.get("from").context("the query has no sender")?;
    let payload = info.to_element().to_xml();
    user.send(format!("<iq type='result' id='{id}' to='{server}'>{payload}</iq>"))
        .await;
    user.expect_connected().await
}

async fn publish(user: &mut TestUser, nickname: &str) -> Result<()> {
    let id = unique();
    let request = format!(
        "<iq type='set' id='{id}'><pubsub xmlns='{}'><publish node='{NICK}'>\
         <item id='current'><nick xmlns='{NICK}'>{nickname}</nick></item></publish></pubsub></iq>",
        ns::PUBSUB
    );
    user.send(request).await;
    let is_result = |stanza: &Element| stanza.get("id") == Some(id.as_str()) && stanza.get("type") == Some("result");
    user.expect(&format!("the result of publishing {nickname:?}"), TIMEOUT, is_result)
        .await?;
    Ok(())
}

fn announces(nickname: &str) -> impl Fn(&Element) -> bool {
    let text = format!(">{nickname}</nick>");
    move |stanza| {
        stanza
            .find("event", ns::PUBSUB_EVENT)
            .is_some_and(|event| event.to_xml().contains(&text))
    }
}
