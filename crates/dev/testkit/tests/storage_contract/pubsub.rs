//! PEP and service PubSub nodes, with their items, affiliations and subscriptions.

use std::time::Duration;

use futures_util::future::join_all;
use storage::{
    AccountId, GroupConfig, ItemStart, LastItemOwners, LastItemsQuery, NewPubsubItem, NodeOwner, NodeOwnerId,
    PubsubItem, PubsubNode, PubsubSubscription, PubsubUsage, RosterEdit, RosterItem, ShownTo, StorageError,
    Subscription,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    node_is_created_once_and_keeps_configuration,
    items_are_ordered_by_publication,
    full_node_evicts_oldest_items,
    stale_node_version_returns_no_items,
    expired_items_are_hidden_and_deleted,
    usage_is_tracked_per_creator,
    uncommitted_change_is_rolled_back,
    affiliations_and_subscriptions_are_per_node,
    collection_lists_children_and_deleting_it_keeps_them,
    last_items_come_from_own_account_and_subscriptions,
    last_items_can_be_limited_to_recent_ones,
    last_items_lookup_spans_multiple_query_batches,
    last_items_are_hidden_from_blocked_readers,
    large_last_items_omit_payload,
    deleting_account_removes_nodes_and_permissions,
    deleting_host_removes_its_nodes,
    origin_usage_includes_subdomains,
    publish_target_describes_node,
    concurrent_publishes_keep_counters_exact,
    concurrent_publishes_to_different_nodes_share_quota,
    eviction_does_not_wait_for_other_nodes,
    versions_are_read_after_commit,
    small_node_is_read_with_its_items,
);

const JULIET: &str = "juliet@capulet.example";

fn account_owner(account: AccountId, jid: &str) -> NodeOwner {
    NodeOwner {
        jid: jid.to_owned(),
        id: NodeOwnerId::Account(account),
    }
}

fn service(fx: &Fixture) -> NodeOwner {
    NodeOwner {
        jid: "pubsub.capulet.example".to_owned(),
        id: NodeOwnerId::Service(fx.host),
    }
}

async fn create(fx: &Fixture, owner: &NodeOwner, name: &str) -> PubsubNode {
    let mut change = fx.storage.pubsub().begin(owner).await.unwrap();
    let node = change.create(name, JULIET, "<x/>", None).await.unwrap().unwrap();
    change.commit().await.unwrap();
    node
}

async fn publish(fx: &Fixture, owner: &NodeOwner, node: &PubsubNode, id: &str, lifetime: Option<Duration>) {
    let mut change = fx.storage.pubsub().begin(owner).await.unwrap();
    let item = NewPubsubItem {
        id,
        publisher: "juliet@capulet.example/balcony",
        payload: b"<p/>",
        lifetime,
    };
    change.put_item(node, &item).await.unwrap();
    change.commit().await.unwrap();
}

async fn find(fx: &Fixture, owner: &NodeOwner, name: &str) -> Option<PubsubNode> {
    let found = fx.storage.pubsub().node(&owner.jid, name, "").await.unwrap();
    if let Some((node, _)) = &found {
        let by_number = fx.storage.pubsub().node_by_id(node.id(), "").await.unwrap();
        assert_eq!(by_number, found);
    }
    found.map(|(node, _)| node)
}

fn ids(items: &[PubsubItem]) -> Vec<&str> {
    items.iter().map(|item| item.id.as_str()).collect()
}

async fn all_item_ids(fx: &Fixture, node: &PubsubNode) -> Vec<String> {
    let items = fx.storage.pubsub().items(node, ItemStart::After(0), 100).await.unwrap();
    items.into_iter().map(|item| item.id).collect()
}

async fn node_is_created_once_and_keeps_configuration(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let node = create(&fx, &juliet, "urn:example:mood").await;
    assert_eq!((node.name.as_str(), node.config.as_str()), ("urn:example:mood", "<x/>"));
    assert_eq!((node.created_at, node.items, node.bytes), (storage::time(START), 0, 0));
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    let again = change.create("urn:example:mood", JULIET, "", None).await.unwrap();
    assert_eq!(again, None);
    change.configure(&node, "<y>Ж</y>", None).await.unwrap();
    change.commit().await.unwrap();
    let found = find(&fx, &juliet, "urn:example:mood").await.unwrap();
    assert_eq!((found.config.as_str(), found.id()), ("<y>Ж</y>", node.id()));
    assert!(found.version > node.version);
    assert_eq!(find(&fx, &juliet, "urn:example:MOOD").await, None);
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    let long = change.create(&"n".repeat(1_024), JULIET, "", None).await;
    assert!(matches!(long, Err(StorageError::TooLarge { .. })), "{long:?}");
}

async fn items_are_ordered_by_publication(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let node = create(&fx, &juliet, "n").await;
    for id in ["a", "b", "c", "a", "d"] {
        fx.time.advance(SECOND);
        publish(&fx, &juliet, &node, id, None).await;
    }
    let pubsub = fx.storage.pubsub();
    let items = pubsub.items(&node, ItemStart::After(0), 10).await.unwrap();
    assert_eq!(ids(&items), ["b", "c", "a", "d"]);
    assert_eq!(items[2].published_at, storage::time(START + 4 * SECOND));
    assert_eq!(items[0].publisher, "juliet@capulet.example/balcony");
    let second = items[1].ordinal;
    let third = items[2].ordinal;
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
    let requested: Vec<String> = ["d", "z", "b", "1", "2", "3", "4", "5", "6", "c"]
        .map(str::to_owned)
        .into();
    let found = pubsub.items_by_id(&node, &requested).await.unwrap();
    assert_eq!(ids(&found), ["b", "c", "d"]);
    let found = find(&fx, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (4, 16));
}

async fn full_node_evicts_oldest_items(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let node = create(&fx, &juliet, "n").await;
    for id in ["a", "b", "c", "d"] {
        publish(&fx, &juliet, &node, id, None).await;
    }
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    assert_eq!(change.trim(&node, 4).await.unwrap(), Vec::<String>::new());
    assert_eq!(change.trim(&node, 2).await.unwrap(), ["b", "a"]);
    let publisher = change.publisher(&node, "c").await.unwrap();
    assert_eq!(publisher.as_deref(), Some("juliet@capulet.example/balcony"));
    assert!(change.remove_item(&node, "c").await.unwrap());
    assert!(!change.remove_item(&node, "c").await.unwrap());
    change.commit().await.unwrap();
    assert_eq!(all_item_ids(&fx, &node).await, ["d"]);
    assert_eq!(find(&fx, &juliet, "n").await.unwrap().items, 1);
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    change.purge(&node).await.unwrap();
    change.commit().await.unwrap();
    let found = find(&fx, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (0, 0));
    assert!(all_item_ids(&fx, &node).await.is_empty());
}

/// A reader whose access was checked before a PubSub node changed must not see items published after the change.
async fn stale_node_version_returns_no_items(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let node = create(&fx, &juliet, "n").await;
    publish(&fx, &juliet, &node, "a", None).await;
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    change
        .set_affiliation(&node, "romeo@montague.example", Some("outcast"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    let pubsub = fx.storage.pubsub();
    assert!(all_item_ids(&fx, &node).await.is_empty());
    assert!(pubsub.items_by_id(&node, &["a".to_owned()]).await.unwrap().is_empty());
    let found = find(&fx, &juliet, "n").await.unwrap();
    assert_eq!(all_item_ids(&fx, &found).await, ["a"]);
}

async fn expired_items_are_hidden_and_deleted(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let node = create(&fx, &juliet, "n").await;
    publish(&fx, &juliet, &node, "short", Some(Duration::from_secs(1))).await;
    publish(&fx, &juliet, &node, "long", Some(Duration::from_secs(10))).await;
    publish(&fx, &juliet, &node, "for ever", None).await;
    assert_eq!(all_item_ids(&fx, &node).await.len(), 3);
    fx.time.advance(SECOND);
    assert_eq!(all_item_ids(&fx, &node).await, ["long", "for ever"]);
    assert_eq!(fx.storage.pubsub().delete_expired().await.unwrap(), 1);
    assert_eq!(fx.storage.pubsub().delete_expired().await.unwrap(), 0);
    let found = find(&fx, &juliet, "n").await.unwrap();
    assert_eq!((found.items, found.bytes), (2, 8));
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    change.set_lifetime(&node, Some(Duration::from_secs(1))).await.unwrap();
    change.commit().await.unwrap();
    assert!(all_item_ids(&fx, &node).await.is_empty());
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    change.set_lifetime(&node, None).await.unwrap();
    change.commit().await.unwrap();
    assert_eq!(all_item_ids(&fx, &node).await, ["long", "for ever"]);
}

async fn usage_is_tracked_per_creator(fx: Fixture) {
    let service = service(&fx);
    for name in ["one", "two"] {
        let node = create(&fx, &service, name).await;
        publish(&fx, &service, &node, "a", None).await;
    }
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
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

async fn uncommitted_change_is_rolled_back(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    change.create("n", JULIET, "", None).await.unwrap();
    drop(change);
    assert_eq!(find(&fx, &juliet, "n").await, None);
}

fn subscription(jid: &str, state: &str) -> PubsubSubscription {
    PubsubSubscription {
        node: String::new(),
        jid: jid.to_owned(),
        state: state.to_owned(),
        options: "deliver".to_owned(),
    }
}

async fn affiliations_and_subscriptions_are_per_node(fx: Fixture) {
    let service = service(&fx);
    let one = create(&fx, &service, "one").await;
    let two = create(&fx, &service, "two").await;
    let romeo = "romeo@montague.example";
    let nurse = "nurse@capulet.example";
    let full = "romeo@montague.example/orchard";
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    change.set_affiliation(&one, JULIET, Some("owner")).await.unwrap();
    change.set_affiliation(&one, romeo, Some("member")).await.unwrap();
    change.set_affiliation(&one, romeo, Some("publisher")).await.unwrap();
    change.set_affiliation(&two, romeo, Some("member")).await.unwrap();
    change.set_affiliation(&two, romeo, None).await.unwrap();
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
    assert_eq!(change.count_entity_subscriptions(&one, romeo).await.unwrap(), 2);
    assert_eq!(change.count_entity_subscriptions(&one, nurse).await.unwrap(), 0);
    change.commit().await.unwrap();

    let pubsub = fx.storage.pubsub();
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
        let found = pubsub.entity_subscriptions(owner, romeo, node).await.unwrap();
        assert_eq!(found.len(), count, "{owner} {node:?}");
    }
    assert_eq!(pubsub.entity_affiliations(&service.jid, romeo).await.unwrap().len(), 1);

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
    let with_pending = pubsub
        .nodes_with_subscriptions(&service.jid, JULIET, "owner", "pending")
        .await
        .unwrap();
    assert_eq!(with_pending, ["one"]);
}

async fn collection_lists_children_and_deleting_it_keeps_them(fx: Fixture) {
    let service = service(&fx);
    let leaf = create(&fx, &service, "leaf").await;
    let collection = create(&fx, &service, "collection").await;
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    change.configure(&leaf, "", Some(&collection)).await.unwrap();
    assert_eq!(change.count_children(&collection).await.unwrap(), 1);
    change.commit().await.unwrap();
    let found = find(&fx, &service, "leaf").await.unwrap();
    assert_eq!(found.collection.as_deref(), Some("collection"));
    let children = fx.storage.pubsub().children(&collection, 10).await.unwrap();
    assert_eq!(children, std::slice::from_ref(&found));
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    let parent = change.parent(&found).await.unwrap().unwrap();
    assert_eq!(parent.name, "collection");
    change.delete(&parent).await.unwrap();
    change.commit().await.unwrap();
    assert_eq!(find(&fx, &service, "collection").await, None);
    assert_eq!(find(&fx, &service, "leaf").await.unwrap().collection, None);
}

async fn add_contact(fx: &Fixture, account: AccountId, jid: &str, subscription: Subscription) {
    let item = RosterItem {
        jid: jid.to_owned(),
        subscription,
        groups: vec!["Friends".to_owned()],
        listed: true,
        ..RosterItem::default()
    };
    let edit = fx.storage.roster().edit(account, jid, 100, |_| RosterEdit::Put(item));
    edit.await.unwrap();
}

fn last_items_query<'a>(owners: LastItemOwners<'a>, names: &'a [String]) -> LastItemsQuery<'a> {
    LastItemsQuery {
        jid: JULIET,
        domain: "capulet.example",
        full_jid: "juliet@capulet.example/balcony",
        owners,
        names,
        service_config_filter: "often",
        published_since: None,
        after: None,
    }
}

/// Returns the owner JID and item ID of each last published item that Juliet would receive.
async fn last_item_ids(fx: &Fixture, owners: LastItemOwners<'_>, names: &[String]) -> Vec<(String, String)> {
    let found = fx
        .storage
        .pubsub()
        .last_items(&last_items_query(owners, names))
        .await
        .unwrap();
    found.into_iter().map(|last| (last.node.owner, last.item.id)).collect()
}

fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
    expected
        .iter()
        .map(|(owner, id)| ((*owner).to_owned(), (*id).to_owned()))
        .collect()
}

async fn last_items_can_be_limited_to_recent_ones(fx: Fixture) {
    let account = fx.account("juliet").await;
    let juliet = account_owner(account, JULIET);
    let node = create(&fx, &juliet, "mood").await;
    publish(&fx, &juliet, &node, "happy", None).await;

    let names = ["mood".to_owned()];
    let pubsub = fx.storage.pubsub();
    let mut query = last_items_query(LastItemOwners::VisibleTo(account, &[]), &names);
    let published_at = pubsub.last_items(&query).await.unwrap()[0].item.published_at;
    for (since, count) in [(published_at, 1), (published_at + Duration::from_micros(1), 0)] {
        query.published_since = Some(since);
        assert_eq!(pubsub.last_items(&query).await.unwrap().len(), count, "{since}");
    }
}

async fn last_items_come_from_own_account_and_subscriptions(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let mut owners = Vec::new();
    // Juliet's own PubSub nodes are created last but must still be returned first.
    for name in ["romeo", "nurse", "tybalt", "peter"] {
        let account = fx.account(name).await;
        owners.push(account_owner(account, &format!("{name}@capulet.example")));
        add_contact(&fx, account, JULIET, Subscription::From).await;
    }
    owners.push(account_owner(juliet, JULIET));
    for owner in &owners {
        for name in ["mood", "tune", "other"] {
            let node = create(&fx, owner, name).await;
            publish(&fx, owner, &node, "old", None).await;
            publish(&fx, owner, &node, name, None).await;
        }
    }
    add_contact(&fx, juliet, "romeo@capulet.example", Subscription::Both).await;
    add_contact(&fx, juliet, "nurse@capulet.example", Subscription::To).await;
    add_contact(&fx, juliet, "tybalt@capulet.example", Subscription::From).await;
    let names = ["mood".to_owned()];
    let seen = LastItemOwners::VisibleTo(juliet, &[]);
    let expected = pairs(&[
        (JULIET, "mood"),
        ("romeo@capulet.example", "mood"),
        ("nurse@capulet.example", "mood"),
    ]);
    assert_eq!(last_item_ids(&fx, seen, &names).await, expected);

    let mut query = last_items_query(seen, &names);
    let all = fx.storage.pubsub().last_items(&query).await.unwrap();
    assert_eq!(query.next_page(&all), None);
    for (index, last) in all.iter().enumerate() {
        query.after = Some(query.position(last));
        assert_eq!(fx.storage.pubsub().last_items(&query).await.unwrap(), all[index + 1..]);
    }

    let one = LastItemOwners::One("peter@capulet.example");
    assert_eq!(
        last_item_ids(&fx, one, &names).await,
        pairs(&[("peter@capulet.example", "mood")])
    );

    // An explicit subscription applies regardless of the requested names, but a service's PubSub node is included only
    // if its configuration contains the `service_config_filter` marker.
    let service = service(&fx);
    let node = create(&fx, &service, "news").await;
    publish(&fx, &service, &node, "news", None).await;
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    change
        .subscribe(&node, JULIET, &subscription(JULIET, "subscribed"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    assert!(last_item_ids(&fx, seen, &[]).await.is_empty());
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    change.configure(&node, "<often/>", None).await.unwrap();
    change.commit().await.unwrap();
    let found = fx
        .storage
        .pubsub()
        .last_items(&last_items_query(seen, &[]))
        .await
        .unwrap();
    assert_eq!((found.len(), found[0].item.id.as_str()), (1, "news"));
    assert_eq!(found[0].relation.subscription.as_deref(), Some("subscribed"));
    assert_eq!(found[0].options.as_deref(), Some("deliver"));
    assert_eq!(found[0].contact, None);
}

async fn last_items_lookup_spans_multiple_query_batches(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let tybalt = fx.account("tybalt").await;
    let owner = account_owner(tybalt, "tybalt@capulet.example");
    let names: Vec<String> = (0..70).map(|index| format!("n{index}")).collect();
    for name in ["n0", "n69"] {
        let node = create(&fx, &owner, name).await;
        publish(&fx, &owner, &node, name, None).await;
    }
    let groups = fx.storage.groups();
    let config = GroupConfig {
        shown_to: ShownTo::Host,
        ..GroupConfig::default()
    };
    let mut numbers = Vec::new();
    for index in 0..20 {
        let name = format!("g{index}");
        assert!(groups.create(fx.host, &name, &config).await.unwrap());
        numbers.push(groups.get(fx.host, &name).await.unwrap().unwrap().id);
    }
    groups.add_members(numbers[19], &[tybalt]).await.unwrap();
    let found = last_item_ids(&fx, LastItemOwners::VisibleTo(juliet, &numbers), &names).await;
    let expected = [("tybalt@capulet.example", "n0"), ("tybalt@capulet.example", "n69")];
    assert_eq!(found, pairs(&expected));
    let others = LastItemOwners::VisibleTo(juliet, &numbers[..5]);
    assert!(last_item_ids(&fx, others, &names).await.is_empty());
}

async fn last_items_are_hidden_from_blocked_readers(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let names = ["mood".to_owned()];
    for (name, blocked) in [
        ("a", "juliet@capulet.example"),
        ("b", "capulet.example"),
        ("c", "juliet@capulet.example/balcony"),
        ("d", "nurse@capulet.example"),
    ] {
        let account = fx.account(name).await;
        let owner = account_owner(account, &format!("{name}@capulet.example"));
        let node = create(&fx, &owner, "mood").await;
        publish(&fx, &owner, &node, "i", None).await;
        add_contact(&fx, juliet, &owner.jid, Subscription::To).await;
        fx.storage.blocking().add(account, &[blocked], 10).await.unwrap();
    }
    let found = last_item_ids(&fx, LastItemOwners::VisibleTo(juliet, &[]), &names).await;
    assert_eq!(found, pairs(&[("d@capulet.example", "i")]));
}

/// Loading large payloads eagerly would let a single login use excessive memory.
async fn large_last_items_omit_payload(fx: Fixture) {
    let account = fx.account("juliet").await;
    let juliet = account_owner(account, JULIET);
    let names = ["large".to_owned(), "small".to_owned()];
    for (name, bytes) in [("large", 4_097), ("small", 4_096)] {
        let node = create(&fx, &juliet, name).await;
        let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
        let item = NewPubsubItem {
            id: "i",
            publisher: JULIET,
            payload: &vec![b'x'; bytes],
            lifetime: None,
        };
        change.put_item(&node, &item).await.unwrap();
        change.commit().await.unwrap();
    }
    let owners = LastItemOwners::VisibleTo(account, &[]);
    let found = fx
        .storage
        .pubsub()
        .last_items(&last_items_query(owners, &names))
        .await
        .unwrap();
    let found: Vec<_> = found
        .iter()
        .map(|last| (last.node.name.as_str(), last.item.payload.len(), last.has_large_payload))
        .collect();
    assert_eq!(found, [("large", 0, true), ("small", 4_096, false)]);
}

/// A new account that reuses the name must not inherit the deleted account's data.
async fn deleting_account_removes_nodes_and_permissions(fx: Fixture) {
    let account = fx.account("juliet").await;
    let juliet = account_owner(account, JULIET);
    let service = service(&fx);
    let own = create(&fx, &juliet, "own").await;
    publish(&fx, &juliet, &own, "a", None).await;
    let node = create(&fx, &service, "shared").await;
    let mut change = fx.storage.pubsub().begin(&service).await.unwrap();
    change.set_affiliation(&node, JULIET, Some("owner")).await.unwrap();
    change
        .subscribe(&node, JULIET, &subscription(JULIET, "subscribed"))
        .await
        .unwrap();
    change.commit().await.unwrap();
    fx.storage.accounts().delete(account).await.unwrap();
    assert_eq!(find(&fx, &juliet, "own").await, None);
    assert!(all_item_ids(&fx, &own).await.is_empty());
    let found = find(&fx, &service, "shared").await.unwrap();
    assert_eq!(found.creator, format!("(deleted account {})", account.get()));
    assert!(fx.storage.pubsub().affiliations(&found).await.unwrap().is_empty());
    assert!(fx.storage.pubsub().subscriptions(&found).await.unwrap().is_empty());
}

async fn deleting_host_removes_its_nodes(fx: Fixture) {
    let domain = "montague.example";
    let host = fx.storage.hosts().add(domain).await.unwrap();
    let service = NodeOwner {
        jid: "pubsub.montague.example".to_owned(),
        id: NodeOwnerId::Service(host),
    };
    create(&fx, &service, "n").await;
    fx.storage.hosts().delete(domain).await.unwrap();
    assert_eq!(find(&fx, &service, "n").await, None);
}

async fn origin_usage_includes_subdomains(fx: Fixture) {
    let owner = service(&fx);
    let node = create(&fx, &owner, "n").await;
    let mut change = fx.storage.pubsub().begin(&owner).await.unwrap();
    let matching = ["a@spam.example", "spam.example", "b@c.spam.example"];
    for jid in matching.into_iter().chain(["a@nospam.example", "x.a@spam.example.org"]) {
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
        change.put_item(&node, &item).await.unwrap();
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
    assert_eq!(
        change.items_from(&node, "spam.example", 2).await.unwrap(),
        matching[..2]
    );
}

fn new_item<'a>(id: &'a str, payload: &'a [u8]) -> NewPubsubItem<'a> {
    NewPubsubItem {
        id,
        publisher: JULIET,
        payload,
        lifetime: None,
    }
}

async fn publish_target_describes_node(fx: Fixture) {
    let account = fx.account("juliet").await;
    let juliet = account_owner(account, JULIET);
    let pubsub = fx.storage.pubsub();
    let target = async |name: &str, id: &str| pubsub.begin_publish(&juliet, name, JULIET, id).await.unwrap().1;
    assert_eq!(target("a", "i").await, None);

    let mut nodes = Vec::new();
    for name in ["a", "b", "c"] {
        let node = create(&fx, &juliet, name).await;
        publish(&fx, &juliet, &node, "i", None).await;
        nodes.push(node);
    }
    let romeo = "romeo@montague.example";
    let mut change = pubsub.begin(&juliet).await.unwrap();
    change.set_affiliation(&nodes[1], romeo, Some("outcast")).await.unwrap();
    let subscribed = subscription(romeo, "subscribed");
    change.subscribe(&nodes[2], romeo, &subscribed).await.unwrap();
    change.commit().await.unwrap();

    for (name, has_audience) in [("a", false), ("b", true), ("c", true)] {
        let found = target(name, "i").await.unwrap();
        assert_eq!(Some(found.node), find(&fx, &juliet, name).await);
        assert_eq!(found.item.unwrap().publisher, "juliet@capulet.example/balcony");
        assert_eq!(found.creator_bytes, 12);
        assert_eq!(found.has_audience, has_audience, "{name}");
    }
    assert_eq!(target("a", "other").await.unwrap().item, None);

    fx.storage.accounts().delete(account).await.unwrap();
    assert!(pubsub.begin_publish(&juliet, "a", JULIET, "i").await.is_err());
}

/// A publisher that waits for the lock must see what the previous holder has added, replaced and evicted.
async fn concurrent_publishes_keep_counters_exact(fx: Fixture) {
    const CAPACITY: u64 = 3;
    let storages = [fx.storage.clone(), fx.open_again(|_| {}).await];
    for owner in [account_owner(fx.account("juliet").await, JULIET), service(&fx)] {
        let node = create(&fx, &owner, "n").await;
        let publish_repeatedly = async |publisher: usize| {
            let pubsub = storages[publisher % 2].pubsub();
            for round in 0..10 {
                let id = (round % 5).to_string();
                let payload = vec![b'x'; 10 * publisher + round];
                let (mut change, target) = pubsub.begin_publish(&owner, "n", JULIET, &id).await.unwrap();
                let target = target.unwrap();
                assert_eq!(target.creator_bytes, target.node.bytes);

                let item = new_item(&id, &payload);
                change.replace_item(&node, &item, target.item.as_ref()).await.unwrap();
                let count = target.node.items + u64::from(target.item.is_none());
                let excess = count.saturating_sub(CAPACITY);
                change.remove_oldest(&node, excess).await.unwrap();
                change.commit().await.unwrap();
            }
        };
        join_all((0..4).map(&publish_repeatedly)).await;

        let items = fx
            .storage
            .pubsub()
            .items(&node, ItemStart::After(0), 100)
            .await
            .unwrap();
        let bytes: u64 = items.iter().map(|item| item.payload.len() as u64).sum();
        let found = find(&fx, &owner, "n").await.unwrap();
        assert_eq!(items.len() as u64, CAPACITY);
        assert_eq!((found.items, found.bytes), (CAPACITY, bytes));
        assert_eq!(ids(&items).last(), Some(&"4"));
    }
}

async fn concurrent_publishes_to_different_nodes_share_quota(fx: Fixture) {
    const MAX_BYTES: u64 = 20;
    let storages = [fx.storage.clone(), fx.open_again(|_| {}).await];
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    for index in 0..4 {
        create(&fx, &juliet, &index.to_string()).await;
    }
    let fill = async |index: usize| {
        let pubsub = storages[index % 2].pubsub();
        let name = index.to_string();
        for round in 0.. {
            let id = format!("i{round}");
            let (mut change, target) = pubsub.begin_publish(&juliet, &name, JULIET, &id).await.unwrap();
            let target = target.unwrap();
            if target.creator_bytes >= MAX_BYTES {
                return;
            }
            let item = new_item(&id, b"x");
            change.replace_item(&target.node, &item, None).await.unwrap();
            change.commit().await.unwrap();
        }
    };
    join_all((0..4).map(&fill)).await;

    let mut change = fx.storage.pubsub().begin(&juliet).await.unwrap();
    assert_eq!(change.usage(JULIET).await.unwrap().bytes, MAX_BYTES);
}

/// MariaDB scans the whole table, locking as it goes, unless it can tell where the oldest items end.
async fn eviction_does_not_wait_for_other_nodes(fx: Fixture) {
    if fx.kind == Kind::Sqlite {
        // SQLite has a single writer.
        return;
    }
    let pubsub = fx.storage.pubsub();
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let full = create(&fx, &juliet, "full").await;
    let other = create(&fx, &service(&fx), "other").await;
    let mut fill = pubsub.begin(&juliet).await.unwrap();
    for id in 0..100 {
        fill.put_item(&full, &new_item(&id.to_string(), b"x")).await.unwrap();
    }
    fill.commit().await.unwrap();

    let mut unrelated = pubsub.begin(&service(&fx)).await.unwrap();
    unrelated.put_item(&other, &new_item("i", b"x")).await.unwrap();
    let mut eviction = pubsub.begin(&juliet).await.unwrap();
    eviction.remove_oldest(&full, 1).await.unwrap();
    eviction.commit().await.unwrap();
    unrelated.commit().await.unwrap();

    let remaining = all_item_ids(&fx, &full).await;
    assert_eq!((remaining.len(), remaining[0].as_str()), (99, "1"));
}

/// A contact who is added while a publish is in progress may have read the previous item.
async fn versions_are_read_after_commit(fx: Fixture) {
    let account = fx.account("juliet").await;
    let juliet = account_owner(account, JULIET);
    let node = create(&fx, &juliet, "n").await;
    add_contact(&fx, account, "romeo@capulet.example", Subscription::None).await;
    let (mut change, _) = fx
        .storage
        .pubsub()
        .begin_publish(&juliet, "n", JULIET, "i")
        .await
        .unwrap();
    change.replace_item(&node, &new_item("i", b"x"), None).await.unwrap();
    if fx.kind == Kind::Postgres {
        add_contact(&fx, account, "romeo@capulet.example", Subscription::From).await;
        let config = GroupConfig {
            shown_to: ShownTo::Host,
            ..GroupConfig::default()
        };
        assert!(fx.storage.groups().create(fx.host, "g", &config).await.unwrap());
    }

    let versions = change.commit_and_read_versions().await.unwrap();
    let current = storage::AudienceVersions {
        roster: fx.storage.roster().load(account).await.unwrap().1,
        groups: fx.storage.groups().version().await.unwrap(),
    };
    assert_eq!(versions, (fx.kind == Kind::Postgres).then_some(current));
    assert_eq!(find(&fx, &juliet, "n").await.unwrap().items, 1);
}

async fn small_node_is_read_with_its_items(fx: Fixture) {
    let juliet = account_owner(fx.account("juliet").await, JULIET);
    let read = async |max_items: u32, max_bytes: u32| {
        let pubsub = fx.storage.pubsub();
        let found = pubsub.node_with_items(JULIET, "n", max_items, max_bytes).await;
        found.unwrap().map(|(_, items)| items)
    };
    assert_eq!(read(3, 12).await, None);
    let node = create(&fx, &juliet, "n").await;
    assert_eq!(read(3, 12).await, Some(Some(Vec::new())));

    for id in ["a", "b", "a"] {
        publish(&fx, &juliet, &node, id, None).await;
    }
    publish(&fx, &juliet, &node, "expired", Some(Duration::from_secs(1))).await;
    fx.time.advance(SECOND);
    // Each of the three items comes with a copy of the configuration, and both have four bytes.
    assert_eq!(ids(&read(3, 24).await.unwrap().unwrap()), ["b", "a"]);
    assert_eq!(read(2, 24).await, Some(None));
    assert_eq!(read(3, 23).await, Some(None));
}
