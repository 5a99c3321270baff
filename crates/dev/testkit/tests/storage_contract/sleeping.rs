//! Hibernated sessions, which outlive their node, and the room messages queued for their devices.

use storage::{AccountId, Cutoff, LogId, PushDevice, SleepChange, SleepingSession, WakeProgress};

use crate::Fixture;

on_every_database!(
    a_record_belongs_to_one_stream_and_one_server,
    a_device_gets_the_messages_of_its_resource_and_of_those_without_push,
);

fn session(account: AccountId, stream: &str) -> SleepingSession {
    let resource = "r".repeat(1023);
    SleepingSession {
        account,
        jid: format!("juliet@example.org/{resource}"),
        resource,
        stream: stream.to_owned(),
    }
}

async fn a_record_belongs_to_one_stream_and_one_server(g: Fixture) {
    let (juliet, sleeping) = (g.account("juliet").await, g.storage.sleeping());
    let (old, new) = (session(juliet, "old"), session(juliet, "new"));
    let progress = WakeProgress {
        until: storage::time(7),
        recent: vec![1, u64::MAX],
    };
    let changes = [
        SleepChange::Save(session(AccountId::new(juliet.get() + 1000), "gone"), vec![0]),
        SleepChange::Save(old.clone(), vec![1]),
        SleepChange::Save(new.clone(), vec![2]),
        SleepChange::Delete(old),
        SleepChange::Progress(WakeProgress::default()),
        SleepChange::Progress(progress.clone()),
    ];
    sleeping.apply("a", &changes).await.unwrap();
    assert_eq!(sleeping.sessions("a").await.unwrap(), std::slice::from_ref(&new));
    assert_eq!(sleeping.record(juliet, "new").await.unwrap(), Some(vec![2]));
    assert_eq!(sleeping.progress("a").await.unwrap(), progress);

    assert!(sleeping.take_over(&new, "a", "b").await.unwrap());
    assert!(!sleeping.take_over(&new, "a", "c").await.unwrap());
    sleeping.delete(&new, "a").await.unwrap();
    assert_eq!(sleeping.servers().await.unwrap(), ["b"]);
    sleeping.delete(&new, "b").await.unwrap();
    assert!(sleeping.servers().await.unwrap().is_empty());
    sleeping.delete_older(Cutoff::for_test(storage::time(8))).await.unwrap();
    assert_eq!(sleeping.progress("a").await.unwrap(), WakeProgress::default());
}

async fn a_device_gets_the_messages_of_its_resource_and_of_those_without_push(g: Fixture) {
    let (juliet, sleeping) = (g.account("juliet").await, g.storage.sleeping());
    for resource in ["phone", "tablet"] {
        let (device, services) = (PushDevice { resource, client: "" }, g.storage.push_services());
        services
            .enable(juliet, "push.example", resource, &device, None)
            .await
            .unwrap();
    }
    let id = |number: u8| LogId::first_at(storage::time(i64::from(number) * 1_000_000 + 1_800_000_000_000_000));
    let keep =
        |(resource, number): (&str, u8)| SleepChange::Keep(juliet, resource.to_owned(), id(number), vec![number]);
    let changes = [
        ("phone", 1),
        ("tablet", 2),
        ("former", 3),
        ("phone", 4),
        ("phone", 4),
        ("phone", 5),
    ]
    .map(keep);
    let kept = async |resource| {
        let messages = sleeping.kept(juliet, resource).await.unwrap().into_iter();
        messages.map(|(_, stanza)| stanza[0]).collect::<Vec<u8>>()
    };
    sleeping.apply("a", &changes).await.unwrap();
    assert_eq!(kept("phone").await, [1, 3, 4, 5]);

    assert_eq!(sleeping.usage(juliet).await.unwrap(), (5, 5));
    let changes = [SleepChange::Discard(juliet, vec![id(2), id(3), id(5)])];
    sleeping.apply("a", &changes).await.unwrap();
    sleeping
        .delete_older(Cutoff::for_test(id(2).timestamp()))
        .await
        .unwrap();
    assert_eq!([kept("phone").await, kept("tablet").await], [vec![4], vec![]]);
}
