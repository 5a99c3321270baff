//! Hibernated sessions, which outlive their node, and the room messages queued for their devices.

use storage::{AccountId, Cutoff, HibernationChange, LogId, PersistedSession, PushDevice, WakeProgress};

use crate::Fixture;

on_every_database!(
    record_belongs_to_one_stream_and_one_node,
    device_gets_messages_for_own_resource_and_resources_without_push,
);

fn session(account: AccountId, stream: &str) -> PersistedSession {
    let resource = "r".repeat(1023);
    PersistedSession {
        account,
        jid: format!("juliet@example.org/{resource}"),
        resource,
        stream_id: stream.to_owned(),
    }
}

async fn record_belongs_to_one_stream_and_one_node(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let hibernation = fx.storage.hibernation();
    let old = session(juliet, "old");
    let new = session(juliet, "new");
    let progress = WakeProgress {
        until: storage::time(7),
        recent: vec![1, u64::MAX],
    };
    let changes = [
        HibernationChange::Save(session(AccountId::new(juliet.get() + 1000), "gone"), vec![0]),
        HibernationChange::Save(old.clone(), vec![1]),
        HibernationChange::Save(new.clone(), vec![2]),
        HibernationChange::Delete(old),
        HibernationChange::Progress(WakeProgress::default()),
        HibernationChange::Progress(progress.clone()),
    ];
    hibernation.apply("a", &changes).await.unwrap();
    assert_eq!(hibernation.sessions("a").await.unwrap(), std::slice::from_ref(&new));
    assert_eq!(hibernation.find_record(juliet, "new").await.unwrap(), Some(vec![2]));
    assert_eq!(hibernation.progress("a").await.unwrap(), progress);

    assert!(hibernation.transfer(&new, "a", "b").await.unwrap());
    assert!(!hibernation.transfer(&new, "a", "c").await.unwrap());
    hibernation.delete(&new, "a").await.unwrap();
    assert_eq!(hibernation.nodes().await.unwrap(), ["b"]);
    hibernation.delete(&new, "b").await.unwrap();
    assert!(hibernation.nodes().await.unwrap().is_empty());
    hibernation
        .delete_older(Cutoff::for_test(storage::time(8)))
        .await
        .unwrap();
    assert_eq!(hibernation.progress("a").await.unwrap(), WakeProgress::default());
}

async fn device_gets_messages_for_own_resource_and_resources_without_push(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let hibernation = fx.storage.hibernation();
    for resource in ["phone", "tablet"] {
        let device = PushDevice { resource, client: "" };
        let services = fx.storage.push_registrations();
        services
            .enable(juliet, "push.example", resource, &device, None)
            .await
            .unwrap();
    }
    let id = |number: u8| LogId::first_at(storage::time(i64::from(number) * 1_000_000 + 1_800_000_000_000_000));
    let keep = |(resource, number): (&str, u8)| {
        HibernationChange::Buffer(juliet, resource.to_owned(), id(number), vec![number])
    };
    let changes = [
        ("phone", 1),
        ("tablet", 2),
        ("former", 3),
        ("phone", 4),
        ("phone", 4),
        ("phone", 5),
    ]
    .map(keep);
    let queued = async |resource| {
        let messages = hibernation
            .buffered_messages(juliet, resource)
            .await
            .unwrap()
            .into_iter();
        messages.map(|(_, stanza)| stanza[0]).collect::<Vec<u8>>()
    };
    hibernation.apply("a", &changes).await.unwrap();
    assert_eq!(queued("phone").await, [1, 3, 4, 5]);

    assert_eq!(hibernation.usage(juliet).await.unwrap(), (5, 5));
    let changes = [HibernationChange::Discard(juliet, vec![id(2), id(3), id(5)])];
    hibernation.apply("a", &changes).await.unwrap();
    hibernation
        .delete_older(Cutoff::for_test(id(2).timestamp()))
        .await
        .unwrap();
    assert_eq!([queued("phone").await, queued("tablet").await], [vec![4], vec![]]);
}
