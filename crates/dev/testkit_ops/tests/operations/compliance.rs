use std::sync::Arc;

use futures_util::TryStreamExt as _;
use ops::{
    compliance::{
        ComplianceFilter, DisableCompliance, EnableCompliance, ExportCompliance, PlaceLegalHold, ReleaseLegalHold,
        SearchCompliance,
    },
    hosts::DeleteHost,
};
use storage::{LogDirection, LogId, StoredMessage};

use crate::{Fixture, fixture, local};

const HOST: &str = "one.example";

/// Archives two messages from 2001 for Juliet, then enables the compliance archive and backfills it.
async fn fixture_with_archive() -> Fixture {
    let fixture = fixture().await;
    fixture.add("juliet@one.example").await;
    let host = fixture.storage.hosts().find(HOST).await.unwrap().unwrap();
    let juliet = fixture
        .storage
        .accounts()
        .find(host, "juliet")
        .await
        .unwrap()
        .unwrap()
        .id;
    let rows = [("nurse@one.example", "=1+1"), ("romeo@far.example", "Good Pilgrim")].map(|(to, body)| {
        let stanza = format!(
            "<message xmlns='jabber:client' to='{to}'><body>{body}</body><encryption xmlns='urn:xmpp:eme:0'/></message>"
        );
        let row = StoredMessage::archived(
            juliet,
            LogId::first_at(storage::time(1_000_000_000_000_000)),
            to,
            stanza,
        );
        StoredMessage {
            direction: LogDirection::Sent,
            ..row
        }
    });
    fixture.storage.log().add_backdated(rows.into()).await.unwrap();
    let enable = EnableCompliance {
        host: HOST.into(),
        keep_days: Some(30),
        ..EnableCompliance::default()
    };
    fixture.services.call(&local(), enable).await.unwrap();
    run_job(&fixture, "Copy earlier messages to compliance archives").await;
    fixture
}

async fn run_job(fixture: &Fixture, name: &str) {
    let jobs = Arc::new(fixture.services.clone()).jobs();
    jobs.iter()
        .find(|job| job.name().0 == name)
        .unwrap()
        .run_once()
        .await
        .unwrap();
}

/// Searches the compliance archive and returns the recipient of each match.
async fn search(fixture: &Fixture, [participant, with, text]: [&str; 3]) -> Vec<String> {
    let filter = ComplianceFilter {
        participant: participant.into(),
        with: with.into(),
        text: text.into(),
        ..ComplianceFilter::default()
    };
    let found = fixture
        .services
        .call(
            &local(),
            SearchCompliance {
                host: HOST.into(),
                filter,
                before: None,
            },
        )
        .await;
    found.unwrap().messages.into_iter().map(|message| message.to).collect()
}

#[tokio::test]
async fn backfilled_messages_can_be_searched_and_exported() {
    let fixture = fixture_with_archive().await;
    assert_eq!(search(&fixture, ["juliet", "", ""]).await.len(), 2);
    assert_eq!(search(&fixture, ["", "", "pilgrim"]).await, ["romeo@far.example"]);
    assert_eq!(
        search(&fixture, ["far.example", "juliet@one.example", ""]).await,
        ["romeo@far.example"]
    );
    assert!(
        search(&fixture, ["far.example", "nurse@one.example", ""])
            .await
            .is_empty()
    );
    let export = ExportCompliance {
        host: HOST.into(),
        ..ExportCompliance::default()
    };
    let csv = fixture
        .services
        .call(&local(), export)
        .await
        .unwrap()
        .try_concat()
        .await
        .unwrap();
    let line = r#"Z","juliet@one.example","nurse@one.example","'=1+1","<message"#;
    let csv = String::from_utf8(csv).unwrap();
    assert!(csv.contains("\n\"2001-09-09T01:46:40") && csv.contains(line), "{csv}");
}

#[tokio::test]
async fn legal_hold_prevents_pruning_and_disabling() {
    let fixture = fixture_with_archive().await;
    let actor = local();
    let services = &fixture.services;
    let host = || HOST.to_owned();
    let address = || "romeo@far.example".to_owned();
    services
        .call(
            &actor,
            PlaceLegalHold {
                host: host(),
                address: address(),
                reason: String::new(),
            },
        )
        .await
        .unwrap();
    run_job(&fixture, "Prune compliance archives").await;
    assert_eq!(search(&fixture, [""; 3]).await, [address()]);
    let stopped = services
        .call(&actor, DisableCompliance { host: host() })
        .await
        .unwrap_err();
    let deleted = services
        .call(
            &actor,
            DeleteHost {
                host: host(),
                confirm: Some(host()),
            },
        )
        .await
        .unwrap_err();
    assert!(
        [stopped, deleted]
            .iter()
            .all(|error| error.to_string().contains("legal holds"))
    );
    services
        .call(
            &actor,
            ReleaseLegalHold {
                host: host(),
                address: address(),
            },
        )
        .await
        .unwrap();
    run_job(&fixture, "Prune compliance archives").await;
    assert!(search(&fixture, [""; 3]).await.is_empty());
}

#[tokio::test]
async fn legal_hold_flags_unknown_account() {
    let fixture = fixture_with_archive().await;
    for (address, is_unknown) in [("Juliet", false), ("julia", true), ("romeo@far.example", false)] {
        let hold = PlaceLegalHold {
            host: HOST.into(),
            address: address.into(),
            reason: String::new(),
        };
        let placed = fixture.services.call(&local(), hold).await.unwrap();
        assert_eq!(placed.is_unknown, is_unknown, "{address}");
    }
}
