//! PEP and service PubSub nodes, with their items, affiliations and subscriptions.

use std::time::Duration;

use storage::{
    AccountId, GroupConfig, ItemStart, LastItemOwners, LastItemsFor, NewPubsubItem, NodeOwner, NodeOwnerId, PubsubItem,
    PubsubNode, PubsubSubscription, PubsubUsage, RosterEdit, RosterItem, ShownTo, StorageError, Subscription,
};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    a_node_is_created_once_and_keeps_its_configuration,
    items_stay_in_the_order_of_their_publication,
    a_full_node_loses_its_oldest_items,
    items_are_not_read_with_an_old_configuration,
    expired_items_are_gone,
    the_space_of_each_creator_is_counted,
    a_change_that_is_not_committed_leaves_nothing,
    affiliations_and_subscriptions_belong_to_a_node,
    a_collection_lists_its_nodes_and_can_be_deleted_without_them,
    last_items_come_from_the_account_and_those_it_sees,
    more_names_and_groups_than_one_query_takes_are_found_too,
    last_items_of_blocked_readers_are_left_out,
    large_last_items_have_no_payload,
    a_deleted_account_leaves_no_nodes_and_no_rights,
    a_deleted_host_leaves_no_nodes,
    an_origin_has_the_subscriptions_and_items_of_its_subdomains,
);

const JULIET: &str = "juliet@capulet.example";

fn of_account(account: AccountId, jid: &str) -> NodeOwner {
    NodeOwner {
        jid: jid.to_owned(),
        id: NodeOwnerId::Account(account),
    }
}

fn service(g: &Fixture) -> NodeOwner {
    NodeOwner {
        jid: "pubsub.capulet.example".to_owned(),
        id: NodeOwnerId::Service(g.host),
    }
}

async fn create(g: &Fixture, owner: &NodeOwner, name: &str) -> PubsubNode {
    let mut change = g.storage.pubsub().change(owner).await.unwrap();
    let node = change.create(name, JULIET, "<x/>", None).await.unwrap().unwrap();
    change.commit().await.unwrap();
    node
}

async fn publish(g: &Fixture, owner: &NodeOwner, node: &PubsubNode, id: &str, lifetime: Option<Duration>) {
    let mut change = g.storage.pubsub().change(owner).await.unwrap();
    let item = NewPubsubItem {
        id,
        publisher: "juliet@capulet.example/balcony",
        payload: b"<p/>",
        lifetime,
    };
    change.put(node, &item).await.unwrap();
    change.commit().await.unwrap();
}

async fn find(g: &Fixture, owner: &NodeOwner, name: &str) -> Option<PubsubNode> {
    let found = g.storage.pubsub().node(&owner.jid, name, "").await.unwrap();
    if let Some((node, _)) = &found {
        let by_number = g.storage.pubsub().node_by_number(node.number(), "").await.unwrap();
        assert_eq!(by_number, found);
    }
    found.map(|(node, _)| node)
}

fn ids(items: &[PubsubItem]) -> Vec<&str> {
    items.iter().map(|item| item.id.as_str()).collect()
}

async fn all(g: &Fixture, node: &PubsubNode) -> Vec<String> {
    let items = g.storage.pubsub().items(node, ItemStart::After(0), 100).await.unwrap();
    items.into_iter().map(|item| item.id).collect()
}

async fn a_node_is_created_once_and_keeps_its_configuration(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let node = create(&g, &juliet, "urn:example:mood").await;
    assert_eq!((node.name.as_str(), node.config.as_str()), ("urn:example:mood", "<x/>"));
    assert_eq!((node.created_at, node.items, node.bytes), (storage::time(START), 0, 0));
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    let again = change.create("urn:example:mood", JULIET, "", None).await.unwrap();
    assert_eq!(again, None);
    change.configure(&node, "<y>Ж</y>", None).await.unwrap();
    change.commit().await.unwrap();
    let found = find(&g, &juliet, "urn:example:mood").await.unwrap();
    assert_eq!((found.config.as_str(), found.number()), ("<y>Ж</y>", node.number()));
    assert!(found.version > node.version);
    assert_eq!(find(&g, &juliet, "urn:example:MOOD").await, None);
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    let long = change.create(&"n".repeat(1_024), JULIET, "", None).await;
    assert!(matches!(long, Err(StorageError::TooLarge { .. })), "{long:?}");
}

async fn items_stay_in_the_order_of_their_publication(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let node = create(&g, &juliet, "n").await;
    for id in ["a", "b", "c", "a", "d"] {
        g.time.advance(SECOND);
        publish(&g, &juliet, &node, id, None).await;
    }
    let pubsub = g.storage.pubsub();
    let items = pubsub.items(&node, ItemStart::After(0), 10).await.unwrap();
    assert_eq!(ids(&items), ["b", "c", "a", "d"]);
    assert_eq!(items[2].published_at, storage::time(START + 4 * SECOND));
    assert_eq!(items[0].publisher, "juliet@capulet.example/balcony");
    let (second, third) = (items[1].ordinal, items[2].ordinal);
    for (start, limit, expected) in [
        (ItemStart::After(second), 1, vec!["a"]),
        (ItemStart::Before(third), 1, vec!["c"]),
        (ItemStart::Before(i64::MAX), 2, vec!["a", "d"]),
        (ItemStart::Skip(1), 2, vec!["c", "a"]),
        (ItemStart::Skip(4), 2, vec![]),
    ] {
        let page = pubsub.items(&node, start, limit).await.unwrap();
        assert_eq!(ids(&page), expected, "{start:?}");
    }
    assert_eq!(pubsub.item_ids(&node, 2).await.unwrap(), ["d", "a"]);
    assert_eq!(pubsub.position(&node, "a").await.unwrap(), Some(third));
    assert_eq!(pubsub.position(&node, "z").await.unwrap(), None);
    let some: Vec<String> = ["d", "z", "b", "1", "2", "3", "4", "5", "6", "c"]
        .map(str::to_owned)
        .into();
    let found = pubsub.items_by_id(&node, &some).await.unwrap();
    assert_eq!(ids(&found), ["b", "c", "d"]);
    let found = find(&g, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (4, 16));
}

async fn a_full_node_loses_its_oldest_items(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let node = create(&g, &juliet, "n").await;
    for id in ["a", "b", "c", "d"] {
        publish(&g, &juliet, &node, id, None).await;
    }
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    assert_eq!(change.trim(&node, 4).await.unwrap(), Vec::<String>::new());
    assert_eq!(change.trim(&node, 2).await.unwrap(), ["b", "a"]);
    let publisher = change.publisher(&node, "c").await.unwrap();
    assert_eq!(publisher.as_deref(), Some("juliet@capulet.example/balcony"));
    assert!(change.remove(&node, "c").await.unwrap());
    assert!(!change.remove(&node, "c").await.unwrap());
    change.commit().await.unwrap();
    assert_eq!(all(&g, &node).await, ["d"]);
    assert_eq!(find(&g, &juliet, "n").await.unwrap().items, 1);
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    change.purge(&node).await.unwrap();
    change.commit().await.unwrap();
    let found = find(&g, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (0, 0));
    assert!(all(&g, &node).await.is_empty());
}

/// A reader whose access was checked before a PubSub node changed must not see items published after the change.
async fn items_are_not_read_with_an_old_configuration(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let node = create(&g, &juliet, "n").await;
    publish(&g, &juliet, &node, "a", None).await;
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    change
        .affiliate(&node, "romeo@montague.example", Some("outcast"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    let pubsub = g.storage.pubsub();
    assert!(all(&g, &node).await.is_empty());
    assert!(pubsub.items_by_id(&node, &["a".to_owned()]).await.unwrap().is_empty());
    let found = find(&g, &juliet, "n").await.unwrap();
    assert_eq!(all(&g, &found).await, ["a"]);
}

async fn expired_items_are_gone(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let node = create(&g, &juliet, "n").await;
    publish(&g, &juliet, &node, "short", Some(Duration::from_secs(1))).await;
    publish(&g, &juliet, &node, "long", Some(Duration::from_secs(10))).await;
    publish(&g, &juliet, &node, "for ever", None).await;
    assert_eq!(all(&g, &node).await.len(), 3);
    g.time.advance(SECOND);
    assert_eq!(all(&g, &node).await, ["long", "for ever"]);
    assert_eq!(g.storage.pubsub().delete_expired().await.unwrap(), 1);
    assert_eq!(g.storage.pubsub().delete_expired().await.unwrap(), 0);
    let found = find(&g, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (2, 8));
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    change.set_lifetime(&node, Some(Duration::from_secs(1))).await.unwrap();
    change.commit().await.unwrap();
    assert!(all(&g, &node).await.is_empty());
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    change.set_lifetime(&node, None).await.unwrap();
    change.commit().await.unwrap();
    assert_eq!(all(&g, &node).await, ["long", "for ever"]);
}

async fn the_space_of_each_creator_is_counted(g: Fixture) {
    let service = service(&g);
    for name in ["one", "two"] {
        let node = create(&g, &service, name).await;
        publish(&g, &service, &node, "a", None).await;
    }
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change.create("three", "romeo@capulet.example", "", None).await.unwrap();
    let usage = change.usage(JULIET).await.unwrap();
    let expected = PubsubUsage {
        nodes: 2,
        items: 2,
        bytes: 8,
    };
    assert_eq!(usage, expected);
    let usage = change.usage("nobody@capulet.example").await.unwrap();
    assert_eq!(usage, PubsubUsage::default());
}

async fn a_change_that_is_not_committed_leaves_nothing(g: Fixture) {
    let juliet = of_account(g.account("juliet").await, JULIET);
    let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
    change.create("n", JULIET, "", None).await.unwrap();
    drop(change);
    assert_eq!(find(&g, &juliet, "n").await, None);
}

fn subscription(jid: &str, state: &str) -> PubsubSubscription {
    PubsubSubscription {
        node: String::new(),
        jid: jid.to_owned(),
        state: state.to_owned(),
        options: "deliver".to_owned(),
    }
}

async fn affiliations_and_subscriptions_belong_to_a_node(g: Fixture) {
    let service = service(&g);
    let (one, two) = (create(&g, &service, "one").await, create(&g, &service, "two").await);
    let (romeo, nurse) = ("romeo@montague.example", "nurse@capulet.example");
    let full = "romeo@montague.example/orchard";
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change.affiliate(&one, JULIET, Some("owner")).await.unwrap();
    change.affiliate(&one, romeo, Some("member")).await.unwrap();
    change.affiliate(&one, romeo, Some("publisher")).await.unwrap();
    change.affiliate(&two, romeo, Some("member")).await.unwrap();
    change.affiliate(&two, romeo, None).await.unwrap();
    change
        .subscribe(&one, romeo, &subscription(romeo, "pending"))
        .await
        .unwrap();
    change
        .subscribe(&one, romeo, &subscription(romeo, "subscribed"))
        .await
        .unwrap();
    change
        .subscribe(&one, romeo, &subscription(full, "pending"))
        .await
        .unwrap();
    change
        .subscribe(&two, nurse, &subscription(nurse, "pending"))
        .await
        .unwrap();
    let found = change.subscription(&one, romeo).await.unwrap().unwrap();
    assert_eq!((found.state.as_str(), found.node.as_str()), ("subscribed", "one"));
    assert!(!change.unsubscribe(&two, romeo).await.unwrap());
    assert_eq!(change.count_subscriptions(&one).await.unwrap(), 2);
    assert_eq!(change.count_subscriptions_of(&one, romeo).await.unwrap(), 2);
    assert_eq!(change.count_subscriptions_of(&one, nurse).await.unwrap(), 0);
    change.commit().await.unwrap();

    let pubsub = g.storage.pubsub();
    assert_eq!(pubsub.count_subscriptions(&one).await.unwrap(), 2);
    let members = pubsub.affiliations(&one).await.unwrap();
    let members: Vec<_> = members
        .iter()
        .map(|row| (row.jid.as_str(), row.affiliation.as_str()))
        .collect();
    assert_eq!(members, [(JULIET, "owner"), (romeo, "publisher")]);
    assert!(pubsub.affiliations(&two).await.unwrap().is_empty());
    let subscribers = pubsub.subscriptions(&one).await.unwrap();
    let subscribers: Vec<_> = subscribers
        .iter()
        .map(|row| (row.jid.as_str(), row.state.as_str()))
        .collect();
    assert_eq!(subscribers, [(romeo, "subscribed"), (full, "pending")]);
    for (owner, node, count) in [
        (service.jid.as_str(), None, 2),
        (&service.jid, Some(one.name.as_str()), 2),
        (&service.jid, Some("other"), 0),
        ("other.example", None, 0),
    ] {
        let found = pubsub.subscriptions_of(owner, romeo, node).await.unwrap();
        assert_eq!(found.len(), count, "{owner} {node:?}");
    }
    assert_eq!(pubsub.affiliations_of(&service.jid, romeo).await.unwrap().len(), 1);

    let (_, relation) = pubsub.node(&service.jid, "one", romeo).await.unwrap().unwrap();
    assert_eq!(relation.affiliation.as_deref(), Some("publisher"));
    assert_eq!(relation.subscription.as_deref(), Some("subscribed"));
    let listed = pubsub.nodes(&service.jid, nurse, "", 10).await.unwrap();
    let states: Vec<_> = listed
        .iter()
        .map(|(node, relation)| (node.name.as_str(), relation.subscription.as_deref()))
        .collect();
    assert_eq!(states, [("one", None), ("two", Some("pending"))]);
    assert_eq!(pubsub.nodes(&service.jid, nurse, "one", 1).await.unwrap().len(), 1);
    let waiting = pubsub
        .nodes_with_subscriptions(&service.jid, JULIET, "owner", "pending")
        .await
        .unwrap();
    assert_eq!(waiting, ["one"]);
}

async fn a_collection_lists_its_nodes_and_can_be_deleted_without_them(g: Fixture) {
    let service = service(&g);
    let (leaf, collection) = (
        create(&g, &service, "leaf").await,
        create(&g, &service, "collection").await,
    );
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change.configure(&leaf, "", Some(&collection)).await.unwrap();
    assert_eq!(change.count_children(&collection).await.unwrap(), 1);
    change.commit().await.unwrap();
    let found = find(&g, &service, "leaf").await.unwrap();
    assert_eq!(found.collection.as_deref(), Some("collection"));
    let children = g.storage.pubsub().children(&collection, 10).await.unwrap();
    assert_eq!(children, std::slice::from_ref(&found));
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    let parent = change.parent(&found).await.unwrap().unwrap();
    assert_eq!(parent.name, "collection");
    change.delete(&parent).await.unwrap();
    change.commit().await.unwrap();
    assert_eq!(find(&g, &service, "collection").await, None);
    assert_eq!(find(&g, &service, "leaf").await.unwrap().collection, None);
}

async fn contact(g: &Fixture, account: AccountId, jid: &str, subscription: Subscription) {
    let item = RosterItem {
        jid: jid.to_owned(),
        subscription,
        groups: vec!["Friends".to_owned()],
        listed: true,
        ..RosterItem::default()
    };
    let edit = g.storage.roster().edit(account, jid, 100, |_| RosterEdit::Put(item));
    edit.await.unwrap();
}

fn wanted<'a>(owners: LastItemOwners<'a>, names: &'a [String]) -> LastItemsFor<'a> {
    LastItemsFor {
        jid: JULIET,
        domain: "capulet.example",
        full: "juliet@capulet.example/balcony",
        owners,
        names,
        service_config: "often",
    }
}

/// Returns the owner JID and item ID of each last published item that Juliet would receive.
async fn last(g: &Fixture, owners: LastItemOwners<'_>, names: &[String]) -> Vec<(String, String)> {
    let found = g.storage.pubsub().last_items(&wanted(owners, names)).await.unwrap();
    found.into_iter().map(|last| (last.node.owner, last.item.id)).collect()
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected
        .iter()
        .map(|(owner, id)| ((*owner).to_owned(), (*id).to_owned()))
        .collect()
}

async fn last_items_come_from_the_account_and_those_it_sees(g: Fixture) {
    let juliet = g.account("juliet").await;
    let mut owners = Vec::new();
    // Juliet's own PubSub nodes are created last but must still be returned first.
    for name in ["romeo", "nurse", "tybalt", "peter"] {
        let account = g.account(name).await;
        owners.push(of_account(account, &format!("{name}@capulet.example")));
        contact(&g, account, JULIET, Subscription::From).await;
    }
    owners.push(of_account(juliet, JULIET));
    for owner in &owners {
        for name in ["mood", "tune", "other"] {
            let node = create(&g, owner, name).await;
            publish(&g, owner, &node, "old", None).await;
            publish(&g, owner, &node, name, None).await;
        }
    }
    contact(&g, juliet, "romeo@capulet.example", Subscription::Both).await;
    contact(&g, juliet, "nurse@capulet.example", Subscription::To).await;
    contact(&g, juliet, "tybalt@capulet.example", Subscription::From).await;
    let names = ["mood".to_owned()];
    let seen = LastItemOwners::Seen(juliet, &[]);
    let expected = pairs(&[
        (JULIET, "mood"),
        ("romeo@capulet.example", "mood"),
        ("nurse@capulet.example", "mood"),
    ]);
    assert_eq!(last(&g, seen, &names).await, expected);
    let one = LastItemOwners::One("peter@capulet.example");
    assert_eq!(last(&g, one, &names).await, pairs(&[("peter@capulet.example", "mood")]));

    // An explicit subscription applies regardless of the requested names, but a service's PubSub node is included only
    // if its configuration contains the `service_config` marker.
    let service = service(&g);
    let node = create(&g, &service, "news").await;
    publish(&g, &service, &node, "news", None).await;
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change
        .subscribe(&node, JULIET, &subscription(JULIET, "subscribed"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    assert!(last(&g, seen, &[]).await.is_empty());
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change.configure(&node, "<often/>", None).await.unwrap();
    change.commit().await.unwrap();
    let found = g.storage.pubsub().last_items(&wanted(seen, &[])).await.unwrap();
    assert_eq!((found.len(), found[0].item.id.as_str()), (1, "news"));
    assert_eq!(found[0].relation.subscription.as_deref(), Some("subscribed"));
    assert_eq!(found[0].options.as_deref(), Some("deliver"));
    assert_eq!(found[0].contact, None);
}

async fn more_names_and_groups_than_one_query_takes_are_found_too(g: Fixture) {
    let juliet = g.account("juliet").await;
    let tybalt = g.account("tybalt").await;
    let owner = of_account(tybalt, "tybalt@capulet.example");
    let names: Vec<String> = (0..70).map(|index| format!("n{index}")).collect();
    for name in ["n0", "n69"] {
        let node = create(&g, &owner, name).await;
        publish(&g, &owner, &node, name, None).await;
    }
    let groups = g.storage.groups();
    let config = GroupConfig {
        shown_to: ShownTo::Host,
        ..GroupConfig::default()
    };
    let mut numbers = Vec::new();
    for index in 0..20 {
        let name = format!("g{index}");
        assert!(groups.create(g.host, &name, &config).await.unwrap());
        numbers.push(groups.get(g.host, &name).await.unwrap().unwrap().number);
    }
    groups.add_members(numbers[19], &[tybalt]).await.unwrap();
    let found = last(&g, LastItemOwners::Seen(juliet, &numbers), &names).await;
    let expected = [("tybalt@capulet.example", "n0"), ("tybalt@capulet.example", "n69")];
    assert_eq!(found, pairs(&expected));
    let others = LastItemOwners::Seen(juliet, &numbers[..5]);
    assert!(last(&g, others, &names).await.is_empty());
}

async fn last_items_of_blocked_readers_are_left_out(g: Fixture) {
    let juliet = g.account("juliet").await;
    let names = ["mood".to_owned()];
    for (name, blocked) in [
        ("a", "juliet@capulet.example"),
        ("b", "capulet.example"),
        ("c", "juliet@capulet.example/balcony"),
        ("d", "nurse@capulet.example"),
    ] {
        let account = g.account(name).await;
        let owner = of_account(account, &format!("{name}@capulet.example"));
        let node = create(&g, &owner, "mood").await;
        publish(&g, &owner, &node, "i", None).await;
        contact(&g, juliet, &owner.jid, Subscription::To).await;
        g.storage.blocking().add(account, &[blocked], 10).await.unwrap();
    }
    let found = last(&g, LastItemOwners::Seen(juliet, &[]), &names).await;
    assert_eq!(found, pairs(&[("d@capulet.example", "i")]));
}

/// Loading large payloads eagerly would let a single login use excessive memory.
async fn large_last_items_have_no_payload(g: Fixture) {
    let account = g.account("juliet").await;
    let juliet = of_account(account, JULIET);
    let names = ["large".to_owned(), "small".to_owned()];
    for (name, bytes) in [("large", 4_097), ("small", 4_096)] {
        let node = create(&g, &juliet, name).await;
        let mut change = g.storage.pubsub().change(&juliet).await.unwrap();
        let item = NewPubsubItem {
            id: "i",
            publisher: JULIET,
            payload: &vec![b'x'; bytes],
            lifetime: None,
        };
        change.put(&node, &item).await.unwrap();
        change.commit().await.unwrap();
    }
    let owners = LastItemOwners::Seen(account, &[]);
    let found = g.storage.pubsub().last_items(&wanted(owners, &names)).await.unwrap();
    let found: Vec<_> = found
        .iter()
        .map(|last| (last.node.name.as_str(), last.item.payload.len(), last.has_large_payload))
        .collect();
    assert_eq!(found, [("large", 0, true), ("small", 4_096, false)]);
}

/// A new account that reuses the name must not inherit the deleted account's data.
async fn a_deleted_account_leaves_no_nodes_and_no_rights(g: Fixture) {
    let account = g.account("juliet").await;
    let (juliet, service) = (of_account(account, JULIET), service(&g));
    let own = create(&g, &juliet, "own").await;
    publish(&g, &juliet, &own, "a", None).await;
    let node = create(&g, &service, "shared").await;
    let mut change = g.storage.pubsub().change(&service).await.unwrap();
    change.affiliate(&node, JULIET, Some("owner")).await.unwrap();
    change
        .subscribe(&node, JULIET, &subscription(JULIET, "subscribed"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    g.storage.accounts().delete(account).await.unwrap();
    assert_eq!(find(&g, &juliet, "own").await, None);
    assert!(all(&g, &own).await.is_empty());
    let found = find(&g, &service, "shared").await.unwrap();
    assert_eq!(found.creator, format!("(deleted account {})", account.get()));
    assert!(g.storage.pubsub().affiliations(&found).await.unwrap().is_empty());
    assert!(g.storage.pubsub().subscriptions(&found).await.unwrap().is_empty());
}

async fn a_deleted_host_leaves_no_nodes(g: Fixture) {
    let domain = "montague.example";
    let host = g.storage.hosts().add(domain).await.unwrap();
    let service = NodeOwner {
        jid: "pubsub.montague.example".to_owned(),
        id: NodeOwnerId::Service(host),
    };
    create(&g, &service, "n").await;
    g.storage.hosts().delete(domain).await.unwrap();
    assert_eq!(find(&g, &service, "n").await, None);
}

async fn an_origin_has_the_subscriptions_and_items_of_its_subdomains(g: Fixture) {
    let owner = service(&g);
    let node = create(&g, &owner, "n").await;
    let mut change = g.storage.pubsub().change(&owner).await.unwrap();
    let ours = ["a@spam.example", "spam.example", "b@c.spam.example"];
    for jid in ours.into_iter().chain(["a@nospam.example", "x.a@spam.example.org"]) {
        let subscription = PubsubSubscription {
            node: "n".to_owned(),
            jid: jid.to_owned(),
            state: "pending".to_owned(),
            options: String::new(),
        };
        change.subscribe(&node, jid, &subscription).await.unwrap();
        let item = NewPubsubItem {
            id: jid,
            publisher: jid,
            payload: b"<p/>",
            lifetime: None,
        };
        change.put(&node, &item).await.unwrap();
    }
    for (origin, count) in [
        ("spam.example", 3),
        ("sp_m.example", 0),
        ("a@spam.example", 1),
        ("a@spam.example.org", 0),
    ] {
        assert_eq!(
            change.count_subscriptions_from(&node, origin).await.unwrap(),
            count,
            "{origin}"
        );
        assert_eq!(change.bytes_from(JULIET, origin).await.unwrap(), 4 * count, "{origin}");
    }
    assert_eq!(change.items_from(&node, "spam.example", 2).await.unwrap(), ours[..2]);
}
