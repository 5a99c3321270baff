//! Spam and abuse reports.

use storage::{AccountId, Report};

use crate::Fixture;

on_every_database!(
    a_report_replaces_an_older_one_about_the_same_address,
    reports_are_listed_by_host_with_the_latest_first,
);

async fn report(g: &Fixture, account: AccountId, jid: &str, text: &str) {
    let report = Report {
        id: g.storage.log().next_id(),
        jid: jid.to_owned(),
        reason: "spam".to_owned(),
        text: text.to_owned(),
    };
    g.storage.reports().add(account, &[report], 3).await.unwrap();
}

/// Returns `(reporter, reported JID, text)` for each report filed on `domain`, or on any host if `domain` is empty.
async fn all(g: &Fixture, domain: &str) -> Vec<(String, String, String)> {
    let found = g.storage.reports().list(domain, None, 10).await.unwrap();
    found
        .into_iter()
        .map(|sent| (sent.localpart, sent.report.jid, sent.report.text))
        .collect()
}

fn row(localpart: &str, jid: &str, text: &str) -> (String, String, String) {
    (localpart.to_owned(), jid.to_owned(), text.to_owned())
}

async fn a_report_replaces_an_older_one_about_the_same_address(g: Fixture) {
    let juliet = g.account("juliet").await;
    let nurse = g.account("nurse").await;
    report(&g, nurse, "a@spam.example", "from the nurse").await;
    for (jid, text) in [("a", "first"), ("b", ""), ("a", "second"), ("c", ""), ("d", "Ж")] {
        report(&g, juliet, &format!("{jid}@spam.example"), text).await;
    }
    // Each account keeps at most three reports, so the oldest was evicted.
    let expected = [
        row("juliet", "d@spam.example", "Ж"),
        row("juliet", "c@spam.example", ""),
        row("juliet", "a@spam.example", "second"),
        row("nurse", "a@spam.example", "from the nurse"),
    ];
    assert_eq!(all(&g, "").await, expected);
    g.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(all(&g, "").await, expected[3..]);
}

async fn reports_are_listed_by_host_with_the_latest_first(g: Fixture) {
    let juliet = g.account("juliet").await;
    for jid in ["a@spam.example", "b@spam.example"] {
        report(&g, juliet, jid, "").await;
    }
    assert_eq!(all(&g, "capulet.example").await.len(), 2);
    assert!(all(&g, "montague.example").await.is_empty());
    let reports = g.storage.reports();
    let latest = reports.list("", None, 1).await.unwrap().remove(0);
    assert_eq!(latest.report.jid, "b@spam.example");
    let older = reports.list("", Some(latest.report.id), 10).await.unwrap();
    assert_eq!(older.len(), 1);
    let id = older[0].report.id;
    assert_eq!(reports.get(id).await.unwrap().as_ref(), Some(&older[0]));
    assert!(reports.remove(id).await.unwrap());
    assert!(!reports.remove(id).await.unwrap());
    assert_eq!(reports.get(id).await.unwrap(), None);
}
