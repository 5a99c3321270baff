//! Floods that arrive at a node other than the room's owner.

use std::{iter, sync::Arc};

use protocol::{IqType, Kind, Stanza};
use tokio::task::{JoinSet, yield_now};

use crate::cluster::support::{Coven, ROOM};

fn affiliate(affiliation: &str, jid: &str) -> String {
    format!(
        "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
         <item affiliation='{affiliation}' jid='{jid}'/></query></iq>"
    )
}

#[tokio::test]
async fn ban_succeeds_while_three_domains_flood_its_node() {
    const STANZAS: usize = 2000;
    let Coven {
        cluster,
        mut alice,
        mut bob,
        ..
    } = Coven::open().await;
    alice.sends(&affiliate("admin", "bob@localhost")).await;
    cluster.settle().await;
    bob.skips();
    // Cut the link to the owner so that all stanzas queue up on node 2.
    cluster.cut(2, 1);
    let mut floods = JoinSet::new();
    for domain in ["spam.example", "eggs.example", "spam.co.uk"] {
        let router = Arc::clone(&cluster.harness(2).router);
        floods.spawn(async move {
            for number in 0..STANZAS {
                let xml = format!("<iq type='result' id='1' from='u{number}@s{number}.{domain}' to='{ROOM}'/>");
                router.route(Stanza::parse(xml.as_bytes()).expect("a stanza")).await;
            }
        });
    }
    for _ in 0..STANZAS {
        yield_now().await;
    }
    assert!(
        floods.try_join_next().is_none(),
        "the floods should be blocked by backpressure"
    );
    bob.sends(&affiliate("outcast", "spam.example")).await;
    floods.shutdown().await;
    cluster.heal(2, 1);
    cluster.settle().await;
    let kinds: Vec<Kind> = iter::from_fn(|| bob.next_stanza()).map(|stanza| stanza.kind).collect();
    assert_eq!(kinds.last(), Some(&Kind::Iq(IqType::Result)));
}
