//! Backdated messages, compliance archives and legal holds.

use storage::{ArchiveFilter, LegalHold, LogId, LogOwner, PageEnd, StoredMessage};

use crate::Fixture;

on_every_database!(backdated_messages_are_added_and_copied_once);

async fn backdated_messages_are_added_and_copied_once(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let hosts = fx.storage.hosts();
    let row = |text: &'static str| {
        StoredMessage::archived(
            juliet,
            LogId::first_at(storage::time(1_000_000)),
            "far@far.example",
            text,
        )
    };
    assert_eq!(log.add_backdated(vec![row("a"), row("b")]).await.unwrap(), [true, true]);
    assert_eq!(
        log.add_backdated(vec![row("b"), row("c"), row("a")]).await.unwrap(),
        [false, true, false]
    );

    hosts.enable_compliance_archive(fx.host, 7, "", true).await.unwrap();
    let state = async || {
        hosts
            .list()
            .await
            .unwrap()
            .into_iter()
            .find(|it| it.id == fx.host)
            .unwrap()
            .compliance
    };
    while let Some((copies, position)) = hosts.next_backfill_batch(fx.host, "capulet.example").await.unwrap() {
        assert!(state().await.is_backfilling);
        log.add_backdated(copies.into_iter().map(|copy| copy.row).collect())
            .await
            .unwrap();
        hosts.advance_backfill(fx.host, position).await.unwrap();
    }
    let since = state().await.since.unwrap();
    assert!(hosts.record_compliance_notice(juliet, since).await.unwrap());
    assert!(!hosts.record_compliance_notice(juliet, since).await.unwrap());
    hosts.disable_compliance_archive(fx.host).await.unwrap();
    hosts.enable_compliance_archive(fx.host, 7, "", true).await.unwrap();
    let again = hosts.next_backfill_batch(fx.host, "capulet.example").await.unwrap();
    assert!(again.is_none_or(|(copies, _)| copies.is_empty()));

    let all = async || {
        log.archived_messages(LogOwner::Host(fx.host), &ArchiveFilter::default(), PageEnd::Oldest, 9)
            .await
            .unwrap()
    };
    let ids: Vec<_> = all().await.iter().map(|row| row.id).collect();
    hosts
        .delete_compliance_messages(fx.host, &[ids[0], ids[2], LogId::first_at(storage::time(1_000_000))])
        .await
        .unwrap();
    assert_eq!(all().await.iter().map(|row| row.id).collect::<Vec<_>>(), [ids[1]]);
    assert_eq!(
        log.count_archived(juliet.into(), &ArchiveFilter::default(), 9)
            .await
            .unwrap(),
        3
    );

    let address = "far.example".to_owned();
    let reason = "case 7".to_owned();
    let hold = LegalHold {
        address,
        reason,
        created_by: String::new(),
        created_at: since,
    };
    hosts.place_legal_hold(fx.host, &hold).await.unwrap();
    assert_eq!(hosts.legal_holds(fx.host).await.unwrap(), [hold]);
    assert!(hosts.release_legal_hold(fx.host, "far.example").await.unwrap());
}
