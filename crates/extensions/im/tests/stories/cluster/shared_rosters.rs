//! Shared rosters in a cluster: each node notifies its own sessions.

use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    test_cluster::ClusterHarness,
    test_router::{Client, jid},
};

async fn refresh(cluster: &ClusterHarness, nodes: impl IntoIterator<Item = u64>) {
    for node in nodes {
        let router = &cluster.harness(node).router;
        router
            .refresh_shared_groups()
            .await
            .expect("database call should succeed");
        cluster.settle().await;
    }
}

fn push(full: &str, item: &str) -> String {
    let (bare, _) = full.split_once('/').expect("a full JID");
    format!(
        "<iq type='set' id='*' from='{bare}' to='{full}'><query xmlns='jabber:iq:roster' ver='*'>{item}</query></iq>"
    )
}

/// Asserts that the roster push arrives before the contact's presence, whichever node learns of the change first.
fn expect_push_then_presence(client: &mut Client, other: &str) {
    let bare = other.split('/').next().unwrap_or_default();
    let me = client.session.jid.to_string();
    client.receives(&push(
        &me,
        &format!("<item jid='{bare}' subscription='both'><group>Lovers</group></item>"),
    ));
    let mut presences = 0;
    while let Some(stanza) = client.next_stanza() {
        let xml = stanza.to_xml();
        assert!(
            xml.contains(&format!("from='{other}'")) && !xml.contains("unavailable"),
            "{xml}"
        );
        presences += 1;
    }
    assert!(presences > 0, "{me} does not see {other}");
}

#[tokio::test]
async fn group_members_on_two_nodes_see_each_other_whichever_node_refreshes_first() {
    for order in [[1, 2], [2, 1]] {
        let cluster = ClusterHarness::open(2).await;
        let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
        cluster.settle().await;
        romeo.skips();
        juliet.skips();
        let router = &cluster.harness(1).router;
        let group = TestGroup::create(router, "localhost", "Lovers", ShownTo::Members, &[]).await;
        group.add(&[&jid("romeo@localhost"), &jid("juliet@localhost")]).await;
        refresh(&cluster, order).await;
        let clients: [&mut Client; 2] = [&mut romeo, &mut juliet];
        let [one, two] = clients;
        // Presence sent before the other node learned of the change may arrive before the push. No presence is lost.
        let first = if order[0] == 1 { one } else { two };
        let other = if order[0] == 1 {
            "juliet@localhost/balcony"
        } else {
            "romeo@localhost/orchard"
        };
        expect_push_then_presence(first, other);
        let (second, other) = match order[0] {
            1 => (&mut juliet, "romeo@localhost/orchard"),
            _ => (&mut romeo, "juliet@localhost/balcony"),
        };
        let mut seen = false;
        while let Some(stanza) = second.next_stanza() {
            seen |= stanza.to_xml().contains(&format!("<presence from='{other}'"));
        }
        assert!(seen, "{} does not see {other}", second.session.jid);
        romeo.sends("<presence><show>away</show></presence>").await;
        cluster.settle().await;
        juliet.receives("<presence from='romeo@localhost/orchard' to='juliet@localhost'><show>away</show></presence>");
        romeo.skips();
        group.delete().await;
        refresh(&cluster, order).await;
        for (client, other) in [
            (&mut romeo, "juliet@localhost/balcony"),
            (&mut juliet, "romeo@localhost/orchard"),
        ] {
            let (bare, _) = other.split_once('/').expect("a full JID");
            let me = client.session.jid.to_string();
            let own = client.session.account.jid.to_string();
            client.receives_in_any_order(&[
                &push(&me, &format!("<item jid='{bare}' subscription='remove'/>")),
                &format!("<presence type='unavailable' from='{other}' to='{own}'/>"),
            ]);
            client.receives_nothing();
        }
        romeo.sends("<presence/>").await;
        cluster.settle().await;
        juliet.receives_nothing();
    }
}

#[tokio::test]
async fn group_members_become_unavailable_when_their_node_dies() {
    let cluster = ClusterHarness::open(2).await;
    let router = &cluster.harness(1).router;
    for bare in ["romeo@localhost", "juliet@localhost"] {
        cluster.harness(1).account(bare).await;
    }
    let group = TestGroup::create(router, "localhost", "Lovers", ShownTo::Members, &[]).await;
    group.add(&[&jid("romeo@localhost"), &jid("juliet@localhost")]).await;
    refresh(&cluster, [1, 2]).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    let juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    cluster.settle().await;
    romeo.skips();
    cluster.kill(2).await;
    cluster.settle().await;
    romeo.receives("<presence type='unavailable' from='juliet@localhost/balcony' to='romeo@localhost'/>");
    romeo.receives_nothing();
    drop(juliet);
}
