//! Service discovery (XEP-0060 §5).

use protocol::{
    stream::tree,
    xep::data_forms::{FieldKind, Form},
};
use testkit::test_router::{Client, Harness};

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, change_settings, create, form, owner_get, owner_set, publish, send_iq,
    set, subscribe,
};

async fn discover(client: &mut Client, kind: &str, to: &str, node: &str) -> String {
    let node = if node.is_empty() {
        String::new()
    } else {
        format!("node='{node}'")
    };
    let query = format!("<query xmlns='http://jabber.org/protocol/disco#{kind}' {node}/>");
    send_iq(client, &format!("<iq type='get' id='d' to='{to}'>{query}</iq>")).await
}

#[tokio::test]
async fn host_lists_service_and_service_lists_features() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let items = discover(&mut juliet, "items", "localhost", "").await;
    assert!(
        items.contains("jid='pubsub.localhost'") && !items.contains("example.net"),
        "{items}"
    );
    let info = discover(&mut juliet, "info", SERVICE, "").await;
    for part in [
        "category='pubsub' type='service'",
        "#create-nodes'",
        "#collections'",
        "#access-open'",
    ] {
        assert!(info.contains(part), "{part}: {info}");
    }
    assert!(!info.contains("#filtered-notifications'"), "{info}");
    let account = discover(&mut juliet, "info", "juliet@localhost", "").await;
    for part in [
        "category='pubsub' type='pep'",
        "#publish-options'",
        "#config-node-max'",
        "#auto-create'",
        "#filtered-notifications'",
        "#access-presence'",
        "#pubsub-on-a-jid'",
        "'http://jabber.org/protocol/pubsub'",
    ] {
        assert!(account.contains(part), "{part}: {account}");
    }
}

#[tokio::test]
async fn property_renames_or_disables_service() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    for (service, domain, old_domain) in [("news", "news.localhost", SERVICE), ("", "", "news.localhost")] {
        let settings = pubsub::Settings {
            service: service.to_owned(),
            ..pubsub::Settings::default()
        };
        change_settings(&harness, settings).await;
        if !domain.is_empty() {
            assert!(discover(&mut juliet, "info", domain, "").await.contains("pubsub"));
        }
        assert_eq!(
            discover(&mut juliet, "info", old_domain, "").await,
            "remote-server-not-found text"
        );
    }
}

#[tokio::test]
async fn nodes_are_listed_only_to_authorized_readers() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(
        &mut juliet,
        "news",
        &[("title", "News of Verona"), ("description", "Gossip")],
    )
    .await;
    create(&mut juliet, "secret", &[("access_model", "whitelist")]).await;
    create(&mut juliet, "folder", &[("node_type", "collection")]).await;
    create(&mut juliet, "inside", &[("collection", "folder")]).await;
    subscribe(&mut romeo, "news").await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "news", "first")).await;
    romeo.skips();
    let hers = discover(&mut juliet, "items", SERVICE, "").await;
    let his = discover(&mut romeo, "items", SERVICE, "").await;
    assert!(
        hers.contains("node='secret'") && !his.contains("node='secret'"),
        "{hers}\n{his}"
    );
    assert!(
        his.contains("name='News of Verona'") && !his.contains("node='inside'"),
        "{his}"
    );
    assert!(
        discover(&mut romeo, "items", SERVICE, "folder")
            .await
            .contains("node='inside'")
    );
    assert!(
        discover(&mut romeo, "items", SERVICE, "news")
            .await
            .contains("name='first'")
    );
    assert_eq!(
        discover(&mut romeo, "items", SERVICE, "secret").await,
        "not-allowed closed-node"
    );
    let info = discover(&mut romeo, "info", SERVICE, "news").await;
    for part in [
        "type='leaf'",
        "<value>Gossip</value>",
        "<value>juliet@localhost</value>",
        "<value>1</value>",
    ] {
        assert!(info.contains(part), "{part}: {info}");
    }
    let page = |inside: &str| {
        let set = format!("<set xmlns='http://jabber.org/protocol/rsm'>{inside}</set>");
        let query = format!("<query xmlns='http://jabber.org/protocol/disco#items'>{set}</query>");
        format!("<iq type='get' id='d' to='{SERVICE}'>{query}</iq>")
    };
    let second = send_iq(&mut juliet, &page("<max>1</max><after>folder</after>")).await;
    assert!(
        second.contains("node='news'") && !second.contains("node='secret'"),
        "{second}"
    );
    let last = send_iq(&mut juliet, &page("<max>1</max><before/>")).await;
    assert_eq!(last, "feature-not-implemented text");
}

/// A stranger sees only an account's open nodes, or an empty list if there are none.
#[tokio::test]
async fn pep_nodes_are_visible_only_to_contacts() {
    let harness = Harness::open().await;
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    juliet.skips();
    romeo.skips();
    let juliet_bare = "juliet@localhost";
    assert_succeeds(&mut juliet, &publish(juliet_bare, "urn:x:mood", "1")).await;
    assert!(
        discover(&mut romeo, "items", juliet_bare, "")
            .await
            .contains("urn:x:mood")
    );
    assert!(
        discover(&mut romeo, "info", juliet_bare, "urn:x:mood")
            .await
            .contains("type='leaf'")
    );
    let missing_account = discover(&mut tybalt, "items", "nobody@localhost", "").await;
    assert_eq!(discover(&mut tybalt, "items", juliet_bare, "").await, missing_account);
    for kind in ["info", "items"] {
        let missing_account = discover(&mut tybalt, kind, "nobody@localhost", "urn:x:mood").await;
        assert_eq!(
            discover(&mut tybalt, kind, juliet_bare, "urn:x:mood").await,
            missing_account
        );
    }
    let open = form("node_config", &[("access_model", "open")]);
    assert_succeeds(
        &mut juliet,
        &owner_set(juliet_bare, &format!("<configure node='urn:x:mood'>{open}</configure>")),
    )
    .await;
    assert!(
        discover(&mut tybalt, "items", juliet_bare, "")
            .await
            .contains("urn:x:mood")
    );
    assert_succeeds(
        &mut juliet,
        &set(juliet_bare, "<retract node='urn:x:mood'><item id='1'/></retract>"),
    )
    .await;
}

/// Returns a form field's registered type (XEP-0060 §16.4, XEP-0248).
fn registered_kind(var: &str) -> FieldKind {
    match var.trim_start_matches("pubsub#") {
        "FORM_TYPE" => FieldKind::Hidden,
        "creator" => FieldKind::JidSingle,
        "contact" => FieldKind::JidMulti,
        "collection" | "children" => FieldKind::TextMulti,
        "roster_groups_allowed" => FieldKind::ListMulti,
        "access_model"
        | "publish_model"
        | "language"
        | "node_type"
        | "itemreply"
        | "notification_type"
        | "publish_node_full"
        | "send_last_published_item"
        | "children_association_policy" => FieldKind::ListSingle,
        "subscribe" | "persist_items" => FieldKind::Boolean,
        other if other.starts_with("notify_") || other.starts_with("deliver_") => FieldKind::Boolean,
        _ => FieldKind::TextSingle,
    }
}

#[tokio::test]
async fn form_fields_have_registered_types_and_valid_options() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "n", &[("language", "eo"), ("node_type", "collection")]).await;
    let parse = |xml: String| tree::parse(xml.as_bytes(), "").unwrap();
    let info = Form::find_in(&parse(discover(&mut juliet, "info", SERVICE, "n").await)).unwrap();
    for field in &info.fields {
        assert_eq!(field.kind, field.var.as_deref().map(registered_kind), "{field:?}");
    }
    for request in ["<configure node='n'/>", "<default/>"] {
        let response = parse(send_iq(&mut juliet, &owner_get(SERVICE, request)).await);
        for field in Form::find_in(response.elements().next().unwrap()).unwrap().fields {
            assert_eq!(field.kind, field.var.as_deref().map(registered_kind), "{field:?}");
            let is_offered = |value| field.options.iter().any(|(_, option)| option == value);
            let is_valid = field.kind != Some(FieldKind::ListSingle) || field.values.iter().all(is_offered);
            assert!(is_valid, "{field:?}");
        }
    }
}

#[tokio::test]
async fn database_outage_is_not_reported_as_missing_node() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    assert_succeeds(&mut juliet, &publish("juliet@localhost", "n", "1")).await;
    harness.router.storage().close().await.unwrap();
    for (kind, node) in [("items", ""), ("items", "n"), ("info", "n")] {
        let response = discover(&mut juliet, kind, "juliet@localhost", node).await;
        assert_eq!(response, "internal-server-error text", "{kind} of '{node}'");
    }
}

testkit::across_nodes![
    nodes_are_listed_only_to_authorized_readers,
    pep_nodes_are_visible_only_to_contacts,
];
