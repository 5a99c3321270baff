//! Collection nodes on a service (XEP-0248).

use storage::{NodeOwner, NodeOwnerId};
use testkit::test_router::Harness;

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, event, form, owner_get, owner_set, publish, send_iq, set,
    subscribe,
};

const JULIET_BARE: &str = "juliet@localhost";

fn collection_notification(node: &str, collection: &str, id: &str) -> String {
    format!(
        "<message type='headline' id='*' from='{SERVICE}' to='{JULIET_BARE}'>\
         <event xmlns='http://jabber.org/protocol/pubsub#event'><items node='{node}'><item id='{id}'>\
         <p xmlns='urn:p'/></item></items></event>\
         <headers xmlns='http://jabber.org/protocol/shim'><header name='Collection'>{collection}</header></headers></message>"
    )
}

#[tokio::test]
async fn collection_subscribers_receive_items_from_child_nodes() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "all", &[("node_type", "collection")]).await;
    create(
        &mut juliet,
        "blogs",
        &[("node_type", "collection"), ("collection", "all")],
    )
    .await;
    create(&mut juliet, "hers", &[("collection", "blogs")]).await;
    create(&mut juliet, "other", &[]).await;
    for (node, depth) in [("all", "1"), ("blogs", "1")] {
        let options = form(
            "subscribe_options",
            &[("subscription_type", "items"), ("subscription_depth", depth)],
        );
        let content = format!("<subscribe node='{node}' jid='{JULIET_BARE}'/><options>{options}</options>");
        assert_succeeds(&mut juliet, &set(SERVICE, &content)).await;
    }
    for node in ["hers", "other"] {
        assert_succeeds(&mut juliet, &publish(SERVICE, node, "1")).await;
        if node == "hers" {
            juliet.receives(&collection_notification("hers", "blogs", "1"));
        }
        juliet.receives_nothing();
    }
    let deep = form(
        "subscribe_options",
        &[("subscription_type", "items"), ("subscription_depth", "all")],
    );
    let options = format!("<options node='all' jid='{JULIET_BARE}'>{deep}</options>");
    assert_succeeds(&mut juliet, &set(SERVICE, &options)).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "hers", "2")).await;
    juliet.receives(&collection_notification("hers", "blogs", "2"));
    juliet.receives(&collection_notification("hers", "all", "2"));
}

#[tokio::test]
async fn adding_and_removing_children_notifies_subscribers() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    create(&mut juliet, "blogs", &[("node_type", "collection")]).await;
    subscribe(&mut juliet, "blogs").await;
    create(&mut juliet, "hers", &[]).await;
    let configure = |node: &str, field: &str, value: &str| {
        let form = form("node_config", &[(field, value)]);
        owner_set(SERVICE, &format!("<configure node='{node}'>{form}</configure>"))
    };
    let notification = |what: &str| {
        event(
            SERVICE,
            JULIET_BARE,
            &format!("<collection node='blogs'><{what} node='hers'/></collection>"),
        )
    };
    assert_succeeds(&mut juliet, &configure("hers", "collection", "blogs")).await;
    juliet.receives(&notification("associate"));
    let config = send_iq(&mut juliet, &owner_get(SERVICE, "<configure node='blogs'/>")).await;
    assert!(config.contains("<value>hers</value>"), "{config}");
    // The owner can also make the change through the collection's own configuration.
    assert_succeeds(&mut juliet, &configure("blogs", "children", "")).await;
    juliet.receives(&notification("dissociate"));
    assert_succeeds(&mut juliet, &configure("blogs", "children", "hers")).await;
    juliet.receives(&notification("associate"));
    assert_succeeds(&mut juliet, &owner_set(SERVICE, "<delete node='hers'/>")).await;
    juliet.receives(&notification("dissociate"));
    juliet.receives_nothing();
}

#[tokio::test]
async fn invalid_collection_changes_are_rejected() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(
        &mut juliet,
        "outer",
        &[("node_type", "collection"), ("children_max", "1")],
    )
    .await;
    create(
        &mut juliet,
        "inner",
        &[("node_type", "collection"), ("collection", "outer")],
    )
    .await;
    create(&mut juliet, "leaf", &[]).await;
    let into = |node: &str, collection: &str| {
        let form = form("node_config", &[("collection", collection)]);
        owner_set(SERVICE, &format!("<configure node='{node}'>{form}</configure>"))
    };
    for (node, collection, expected) in [
        ("outer", "inner", "not-allowed text invalid-options"),
        ("outer", "outer", "not-allowed max-nodes-exceeded"),
        ("leaf", "outer", "not-allowed max-nodes-exceeded"),
        ("inner", "leaf", "not-allowed text invalid-options"),
        ("leaf", "none", "item-not-found"),
    ] {
        assert_eq!(
            send_iq(&mut juliet, &into(node, collection)).await,
            expected,
            "{node} in {collection}"
        );
    }
    let config = form("node_config", &[("node_type", "collection")]);
    let other_kind = owner_set(SERVICE, &format!("<configure node='leaf'>{config}</configure>"));
    assert_eq!(
        send_iq(&mut juliet, &other_kind).await,
        "not-allowed text invalid-options"
    );
    // Other users need the collection owner's permission.
    create(&mut romeo, "his", &[]).await;
    assert_eq!(send_iq(&mut romeo, &into("his", "inner")).await, "forbidden");
    let config = form("node_config", &[("node_type", "collection")]);
    let own = set(
        JULIET_BARE,
        &format!("<create node='x'/><configure>{config}</configure>"),
    );
    assert_eq!(send_iq(&mut juliet, &own).await, "feature-not-implemented unsupported");
}

testkit::across_nodes![invalid_collection_changes_are_rejected,];

fn configure_request(node: &str, fields: &[(&str, &str)]) -> String {
    let form = form("node_config", fields);
    owner_set(SERVICE, &format!("<configure node='{node}'>{form}</configure>"))
}

#[tokio::test]
async fn nodes_cannot_be_nested_too_deeply_to_notify_root() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    for root in ["c1", "branch"] {
        create(&mut juliet, root, &[("node_type", "collection")]).await;
    }
    for level in 2..=9 {
        let parent = format!("c{}", level - 1);
        let fields = [("node_type", "collection"), ("collection", parent.as_str())];
        create(&mut juliet, &format!("c{level}"), &fields).await;
    }
    create(
        &mut juliet,
        "twig",
        &[("node_type", "collection"), ("collection", "branch")],
    )
    .await;
    create(&mut juliet, "leaf", &[("collection", "twig")]).await;

    // Each request would give a leaf nine ancestors.
    let config = form("node_config", &[("collection", "c9")]);
    for request in [
        configure_request("branch", &[("collection", "c7")]),
        configure_request("c7", &[("children", "branch")]),
        set(
            SERVICE,
            &format!("<create node='deep'/><configure>{config}</configure>"),
        ),
    ] {
        assert_eq!(
            send_iq(&mut juliet, &request).await,
            "not-allowed text invalid-options",
            "{request}"
        );
    }

    assert_succeeds(&mut juliet, &configure_request("branch", &[("collection", "c6")])).await;
    let options = form(
        "subscribe_options",
        &[("subscription_type", "items"), ("subscription_depth", "all")],
    );
    let content = format!("<subscribe node='c1' jid='{JULIET_BARE}'/><options>{options}</options>");
    assert_succeeds(&mut juliet, &set(SERVICE, &content)).await;
    assert_succeeds(&mut juliet, &publish(SERVICE, "leaf", "1")).await;
    juliet.receives(&collection_notification("leaf", "c1", "1"));
}

#[tokio::test]
async fn one_form_cannot_make_node_both_parent_and_child() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    for node in ["a", "b"] {
        create(&mut juliet, node, &[("node_type", "collection")]).await;
    }
    let request = configure_request("a", &[("collection", "b"), ("children", "b")]);
    assert_eq!(send_iq(&mut juliet, &request).await, "not-allowed text invalid-options");
}

/// Ancestors are read without locks, so two cluster nodes that both act as the writer can commit a cycle.
#[tokio::test]
async fn stored_cycle_leaks_nothing_and_can_be_repaired() {
    let detach = configure_request("a", &[("collection", "")]);
    let delete = owner_set(SERVICE, "<delete node='a'/>");
    for repair in [detach, delete] {
        let harness = Harness::open().await;
        let mut juliet = harness.online(JULIET).await;
        let mut romeo = harness.online(ROMEO).await;
        create(&mut juliet, "a", &[("node_type", "collection")]).await;
        create(&mut juliet, "b", &[("node_type", "collection"), ("collection", "a")]).await;
        create(
            &mut juliet,
            "private",
            &[("collection", "b"), ("access_model", "whitelist")],
        )
        .await;
        create(&mut juliet, "outside", &[("node_type", "collection")]).await;
        let options = form(
            "subscribe_options",
            &[("subscription_type", "items"), ("subscription_depth", "all")],
        );
        let content = format!("<subscribe node='a' jid='romeo@localhost'/><options>{options}</options>");
        assert_succeeds(&mut romeo, &set(SERVICE, &content)).await;
        move_unchecked(&harness, "a", "b").await;

        assert_succeeds(&mut juliet, &publish(SERVICE, "private", "1")).await;
        romeo.receives_nothing();

        // Both the ancestor walk and the descendant walk terminate.
        let move_in = configure_request("outside", &[("collection", "b")]);
        let move_out = configure_request("b", &[("collection", "outside")]);
        for request in [&move_in, &move_out] {
            assert_eq!(send_iq(&mut juliet, request).await, "not-allowed text invalid-options");
        }

        assert_succeeds(&mut juliet, &repair).await;
        assert_succeeds(&mut juliet, &move_in).await;
    }
}

/// Sets a node's parent directly in the database.
async fn move_unchecked(harness: &Harness, node: &str, collection: &str) {
    let owner = NodeOwner {
        jid: "localhost".to_owned(),
        id: NodeOwnerId::Service(harness.router.hosts().id("localhost").unwrap()),
    };
    let mut tx = harness.router.storage().pubsub().begin(&owner).await.unwrap();
    let (node, _) = tx.lock_node(node, "").await.unwrap().unwrap();
    let (collection, _) = tx.lock_node(collection, "").await.unwrap().unwrap();
    tx.configure(&node, &node.config, Some(&collection)).await.unwrap();
    tx.commit().await.unwrap();
}
