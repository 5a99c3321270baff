//! The server-wide blocklist, shared blocklists, and purging of pending data from blocked senders.

use std::{collections::HashSet, sync::Mutex};

use storage::{
    AccountId, HeldMessage, HeldMessageSource, JidHash, NodeOwner, NodeOwnerId, PubsubSubscription, PurgeContext,
    RosterDelta, RosterItem, SharedListState, StoredMessage,
};

use crate::Fixture;

on_every_database!(
    replacing_entry_preserves_hit_count,
    shared_list_size_is_limited,
    purge_removes_only_pending_data_from_blocked_senders,
    purge_covers_all_accounts_and_messages,
);

const SPAMMER: &str = "seller@spam.example";
const NURSE: &str = "nurse@verona.example";

async fn replacing_entry_preserves_hit_count(fx: Fixture) {
    let blocklist = fx.storage.blocklist();
    let mut changes = fx.storage.cluster().changes();
    assert_eq!(changes.changed().await.unwrap().blocklist, 0);
    for (jid, expected) in [("spam.example", Some(1)), ("bücher.example", Some(2)), (SPAMMER, None)] {
        assert_eq!(blocklist.put(jid, false, "", "anna", 2).await.unwrap(), expected);
    }
    let hits = [("spam.example".to_owned(), 3), ("gone.example".to_owned(), 1)];
    blocklist.add_hits(&hits, &[]).await.unwrap();
    blocklist
        .put("spam.example", true, "Ж", "ben", 2)
        .await
        .unwrap()
        .unwrap();
    let [entry] = &blocklist.list("bücher.example", 10).await.unwrap()[..] else {
        panic!("expected exactly one entry after the cursor");
    };
    assert_eq!(
        (entry.is_exempt, &*entry.reason, &*entry.added_by, entry.hits),
        (true, "Ж", "ben", 3)
    );

    assert!(blocklist.remove("spam.example").await.unwrap());
    assert!(!blocklist.remove("spam.example").await.unwrap());
    assert_eq!(blocklist.jids().await.unwrap(), [("bücher.example".to_owned(), false)]);
    assert_eq!(blocklist.version().await.unwrap(), 4);
    while changes.changed().await.unwrap().blocklist < 4 {}
}

async fn shared_list_size_is_limited(fx: Fixture) {
    let blocklist = fx.storage.blocklist();
    for (node, expected) in [("bans", true), ("bans", true), ("domains", false)] {
        let followed = blocklist
            .add_shared_list("rtbl.example", node, "capulet.example", 1)
            .await;
        assert_eq!(followed.unwrap(), expected);
    }
    let id = blocklist.shared_lists().await.unwrap()[0].id;
    let [a, b, c, d]: [JidHash; 4] = [0, 1, 2, 255].map(|byte| [byte; 32]);
    assert!(blocklist.update_shared_entries(id, &[], &[a, b, a], 3).await.unwrap());
    let version = blocklist.version().await.unwrap();
    assert!(blocklist.update_shared_entries(id, &[c], &[a], 3).await.unwrap());
    assert_eq!(
        blocklist.version().await.unwrap(),
        version,
        "a no-op should not bump the version"
    );
    assert!(!blocklist.update_shared_entries(id, &[a], &[d, c, a], 3).await.unwrap());
    assert_eq!(blocklist.shared_entries(id).await.unwrap(), HashSet::from([b, c, d]));

    let failed = SharedListState::Failed;
    blocklist
        .set_shared_state(
            id,
            SharedListState::Current,
            "",
            Some(storage::time(5)),
            storage::time(6),
        )
        .await
        .unwrap();
    blocklist
        .set_shared_state(id, failed, "why", None, storage::time(7))
        .await
        .unwrap();
    blocklist.add_hits(&[], &[(id, 2)]).await.unwrap();
    let list = blocklist.shared_lists().await.unwrap().remove(0);
    assert_eq!(
        (list.entries, list.hits, list.state, list.fetched_at, list.due_at),
        (3, 2, failed, Some(storage::time(5)), storage::time(7))
    );

    blocklist.remove_shared_list(id).await.unwrap();
    assert!(blocklist.update_shared_entries(id, &[], &[a], 3).await.unwrap());
    assert!(blocklist.shared_entries(id).await.unwrap().is_empty());
}

fn append_message(fx: &Fixture, account: AccountId, from: &str, is_delivered: bool) {
    let log = fx.storage.log();
    let row = StoredMessage {
        is_archived: true,
        is_delivered,
        ..StoredMessage::received(account, log.next_id(), from, "<message/>")
    };
    log.append(row).unwrap();
}

/// Gives an account one each of the following from `peer`: an undelivered message, a delivered message, a held message
/// and a subscription request.
async fn populate_from_sender(fx: &Fixture, account: AccountId, peer: &str, is_listed: bool) {
    append_message(fx, account, &format!("{peer}/phone"), false);
    append_message(fx, account, peer, true);
    let from = HeldMessageSource {
        peer,
        origin: peer,
        is_remote: true,
    };
    let held = HeldMessage {
        id: fx.storage.log().next_id(),
        stanza: b"<message/>".to_vec(),
    };
    fx.storage.held_messages().add(account, &from, &held, 1).await.unwrap();
    let item = RosterItem {
        jid: peer.to_owned(),
        pending_in: Some(b"<presence/>".to_vec()),
        listed: is_listed,
        ..RosterItem::default()
    };
    fx.storage.roster().upsert(account, item, 10).await.unwrap();
}

/// Purges the spammer's pending data from one account, or from all if `None`. Returns the removal counts and the
/// accounts whose rosters changed.
async fn purge_spammer(fx: &Fixture, account: Option<AccountId>) -> ([u64; 4], Vec<String>) {
    let changed = Mutex::new(Vec::new());
    let mut removal = PurgeContext {
        is_blocked: &|sender| sender.starts_with(SPAMMER),
        roster_changed: &|account| changed.lock().unwrap().push(account.to_owned()),
        messages: 0,
        held: 0,
        requests: 0,
        subscriptions: 0,
    };
    match account {
        Some(account) => fx
            .storage
            .pending_deliveries()
            .remove_for_account(account, &mut removal)
            .await
            .unwrap(),
        None => fx
            .storage
            .pending_deliveries()
            .remove_for_all(&mut removal)
            .await
            .unwrap(),
    }
    let counts = [removal.messages, removal.held, removal.requests, removal.subscriptions];
    let changed = changed.lock().unwrap().clone();
    (counts, changed)
}

async fn purge_removes_only_pending_data_from_blocked_senders(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let tybalt = fx.account("tybalt").await;
    let owner = NodeOwner {
        jid: "pubsub.capulet.example".to_owned(),
        id: NodeOwnerId::Service(fx.host),
    };
    let mut change = fx.storage.pubsub().begin(&owner).await.unwrap();
    let node = change.create("news", NURSE, "<x/>", None).await.unwrap().unwrap();
    for peer in [SPAMMER, NURSE] {
        let subscription = PubsubSubscription {
            node: "news".to_owned(),
            jid: format!("{peer}/phone"),
            state: "subscribed".to_owned(),
            options: String::new(),
        };
        change.subscribe(&node, peer, &subscription).await.unwrap();
    }
    change.commit().await.unwrap();
    for peer in [SPAMMER, NURSE] {
        populate_from_sender(&fx, juliet, peer, false).await;
        populate_from_sender(&fx, tybalt, peer, true).await;
    }
    let (_, version) = fx.storage.roster().load(juliet).await.unwrap();

    let expected = ([1, 1, 1, 0], vec!["juliet@capulet.example".to_owned()]);
    assert_eq!(purge_spammer(&fx, Some(juliet)).await, expected);
    assert_eq!(
        purge_spammer(&fx, None).await,
        ([1, 1, 1, 1], vec!["tybalt@capulet.example".to_owned()])
    );
    assert_eq!(purge_spammer(&fx, None).await, ([0; 4], Vec::new()));

    for (account, has_entry) in [(juliet, false), (tybalt, true)] {
        let pending_senders: Vec<String> = fx.undelivered(account).await.into_iter().map(|row| row.peer).collect();
        assert_eq!(pending_senders, [NURSE]);
        let filter = storage::ArchiveFilter::default();
        let archived = fx.storage.log().count_archived(account.into(), &filter, 10).await;
        assert_eq!(archived.unwrap(), 3, "the spammer's delivered message should be kept");
        assert_eq!(fx.storage.held_messages().senders(account).await.unwrap().len(), 1);
        let item = fx.storage.roster().get(account, SPAMMER).await.unwrap();
        assert_eq!(item.map(|item| item.pending_in), has_entry.then_some(None));
        assert!(
            fx.storage
                .roster()
                .get(account, NURSE)
                .await
                .unwrap()
                .unwrap()
                .pending_in
                .is_some()
        );
    }
    let since = fx.storage.roster().changes_since(juliet, version).await.unwrap();
    assert_eq!(since, RosterDelta::Changes(Vec::new()));
    assert_eq!(fx.storage.pubsub().count_subscriptions(&node).await.unwrap(), 1);
}

async fn purge_covers_all_accounts_and_messages(fx: Fixture) {
    let first = fx.account("first").await;
    for number in 0..1_100 {
        append_message(&fx, first, if number % 2 == 0 { SPAMMER } else { NURSE }, false);
    }
    for number in 0..110 {
        append_message(&fx, fx.account(&format!("user{number}")).await, SPAMMER, false);
    }
    // An imported message dated 1970 has a negative ID.
    let imported = StoredMessage::received(first, storage::LogId::first_at(storage::time(1)), SPAMMER, "<message/>");
    fx.storage.log().add_backdated(vec![imported]).await.unwrap();
    assert_eq!(purge_spammer(&fx, None).await.0, [661, 0, 0, 0]);
    assert_eq!(fx.storage.log().usage(first.into()).await.unwrap().rows, 550);
}
