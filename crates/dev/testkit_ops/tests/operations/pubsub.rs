//! Administration of PEP nodes and of each host's PubSub service.

use ops::{
    OpsError, Page,
    pubsub::{
        DeletePubsubItem, DeletePubsubNode, ExportPubsubNode, ListPubsubItems, ListPubsubNodes, ListSubscribers,
        PubsubItemPage,
    },
};
use storage::{NewPubsubItem, NodeOwner, NodeOwnerId};

use crate::{Fixture, fixture, local, permissions::one_example_admin, reader};

/// Creates a PubSub node with two items.
async fn publish(fixture: &Fixture, owner: &str, node: &str) {
    let domain = owner.rsplit('@').next().unwrap();
    let host = fixture.storage.hosts().find(domain).await.unwrap().unwrap();
    let id = match owner.split_once('@') {
        Some((local, _)) => {
            let account = fixture.storage.accounts().find(host, local).await.unwrap();
            NodeOwnerId::Account(account.unwrap().id)
        }
        None => NodeOwnerId::Service(host),
    };
    let owner = NodeOwner {
        jid: owner.to_owned(),
        id,
    };
    let mut change = fixture.storage.pubsub().begin(&owner).await.unwrap();
    let config = "<x xmlns='jabber:x:data' type='submit'><field var='pubsub#title'><value>T</value></field></x>";
    let created = change
        .create(node, "a@one.example", config, None)
        .await
        .unwrap()
        .unwrap();
    for id in ["1", "2"] {
        let item = NewPubsubItem {
            id,
            publisher: "a@one.example",
            payload: b"<p xmlns='urn:p'/>",
            lifetime: None,
        };
        change.put_item(&created, &item).await.unwrap();
    }
    change.commit().await.unwrap();
}

fn page(text: &str, after: &str, limit: u32) -> ListPubsubNodes {
    ListPubsubNodes {
        owner: String::new(),
        text: text.to_owned(),
        page: Page::after(after, limit),
    }
}

#[tokio::test]
async fn lists_pep_and_service_nodes() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    for node in ["mood", "news", "tune"] {
        publish(&fixture, "a@one.example", node).await;
    }
    publish(&fixture, "one.example", "shared").await;
    let list = async |owner: &str, page: ListPubsubNodes| {
        let (nodes, next) = fixture
            .call(
                &local(),
                ListPubsubNodes {
                    owner: owner.to_owned(),
                    ..page
                },
            )
            .await
            .map(|it| (it.nodes, it.next))
            .unwrap();
        let names: Vec<String> = nodes.into_iter().map(|node| node.name).collect();
        (names.join(" "), next)
    };
    assert_eq!(
        list("a@one.example", page("", "", 2)).await,
        ("mood news".to_owned(), Some("news".to_owned()))
    );
    assert_eq!(
        list("a@one.example", page("", "news", 2)).await,
        ("tune".to_owned(), None)
    );
    assert_eq!(
        list("a@one.example", page("MOO", "", 2)).await,
        ("mood".to_owned(), None)
    );
    assert_eq!(list("one.example", page("", "", 9)).await, ("shared".to_owned(), None));
    let (nodes, _) = fixture
        .call(
            &local(),
            ListPubsubNodes {
                owner: "one.example".to_owned(),
                ..page("", "", 9)
            },
        )
        .await
        .map(|it| (it.nodes, it.next))
        .unwrap();
    let node = &nodes[0];
    assert_eq!(
        (node.title.as_str(), node.access.as_str(), node.items, node.bytes),
        ("T", "open", 2, 36)
    );
    let hidden = fixture
        .call(
            &one_example_admin(),
            ListPubsubNodes {
                owner: "two.example".to_owned(),
                ..page("", "", 9)
            },
        )
        .await
        .map(|it| (it.nodes, it.next));
    assert!(matches!(hidden, Err(OpsError::PermissionDenied { .. })), "{hidden:?}");
}

#[tokio::test]
async fn node_deletion_goes_through_running_server() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    publish(&fixture, "a@one.example", "mood").await;
    publish(&fixture, "one.example", "shared").await;
    for (owner, node) in [("a@one.example", "mood"), ("one.example", "shared")] {
        let rejected = fixture
            .call(
                &reader(),
                DeletePubsubNode {
                    owner: owner.to_owned(),
                    node: node.to_owned(),
                },
            )
            .await;
        assert!(
            matches!(rejected, Err(OpsError::PermissionDenied { .. })),
            "{rejected:?}"
        );
        let missing = fixture
            .call(
                &local(),
                DeletePubsubNode {
                    owner: owner.to_owned(),
                    node: "other".to_owned(),
                },
            )
            .await;
        assert!(matches!(missing, Err(OpsError::PubsubNodeNotFound(_))), "{missing:?}");
        fixture
            .call(
                &one_example_admin(),
                DeletePubsubNode {
                    owner: owner.to_owned(),
                    node: node.to_owned(),
                },
            )
            .await
            .unwrap();
    }
    let sent = fixture.live.changed.lock().unwrap().clone();
    let request = |node: &str| {
        format!("<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><delete node='{node}'/></pubsub>")
    };
    let expected = [
        ("a@one.example".to_owned(), request("mood")),
        ("one.example".to_owned(), request("shared")),
    ];
    assert_eq!(sent, expected);
}

#[tokio::test]
async fn only_owners_export_pubsub_nodes() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    publish(&fixture, "a@one.example", "mood").await;
    let rejected = fixture
        .call(
            &one_example_admin(),
            ExportPubsubNode {
                owner: "a@one.example".to_owned(),
                node: "mood".to_owned(),
            },
        )
        .await
        .map(|it| it.xml);
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    let xml = fixture
        .call(
            &local(),
            ExportPubsubNode {
                owner: "a@one.example".to_owned(),
                node: "mood".to_owned(),
            },
        )
        .await
        .unwrap()
        .xml;
    let item = |id: &str| format!("<item id='{id}' publisher='a@one.example'><p xmlns='urn:p'/></item>");
    let expected = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='mood'>{}{}</items></pubsub>",
        item("1"),
        item("2")
    );
    assert_eq!(xml, expected);
}

#[tokio::test]
async fn items_are_listed_and_deleted() {
    let fixture = fixture().await;
    fixture.add("a@one.example").await;
    publish(&fixture, "a@one.example", "mood").await;
    publish(&fixture, "one.example", "shared").await;
    for target in [["a@one.example", "mood"], ["one.example", "shared"]] {
        let [owner, node] = target.map(str::to_owned);
        let ids = async |before: Option<String>| {
            let page = Page::after(&before.unwrap_or_default(), 1);
            let list = ListPubsubItems {
                owner: owner.clone(),
                node: node.clone(),
                page,
            };
            let PubsubItemPage { items, next } = fixture.call(&local(), list).await.unwrap();
            let ids: Vec<String> = items.into_iter().map(|item| item.id).collect();
            (ids.join(" "), next)
        };
        let (first, next) = ids(None).await;
        assert_eq!((first.as_str(), next.is_some()), ("2", true));
        assert_eq!(ids(next).await, ("1".to_owned(), None));
        fixture
            .call(
                &one_example_admin(),
                DeletePubsubItem {
                    owner,
                    node,
                    item: "1".to_owned(),
                },
            )
            .await
            .unwrap();
        let users = fixture
            .call(
                &local(),
                ListSubscribers {
                    owner: target[0].to_owned(),
                    node: target[1].to_owned(),
                },
            )
            .await
            .unwrap();
        assert!(users.subscribers.is_empty());
    }
    let sent = fixture.live.changed.lock().unwrap().clone();
    let request = |node: &str| {
        format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'>\
             <retract node='{node}' notify='true'><item id='1'/></retract></pubsub>"
        )
    };
    let expected = [
        ("a@one.example".to_owned(), request("mood")),
        ("one.example".to_owned(), request("shared")),
    ];
    assert_eq!(sent, expected);
}
