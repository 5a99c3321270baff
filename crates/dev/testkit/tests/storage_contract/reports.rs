//! Spam and abuse reports.

use storage::{AccountId, Report};

use crate::Fixture;

on_every_database!(
    report_replaces_older_one_for_same_jid,
    reports_are_listed_per_host_newest_first,
);

async fn report(fx: &Fixture, account: AccountId, jid: &str, text: &str) {
    let report = Report {
        id: fx.storage.log().next_id(),
        jid: jid.to_owned(),
        reason: "spam".to_owned(),
        text: text.to_owned(),
    };
    fx.storage.reports().add(account, &[report], 3).await.unwrap();
}

/// Returns `(reporter, reported JID, text)` for each report filed on `domain`, or on any host if `domain` is empty.
async fn list_reports(fx: &Fixture, domain: &str) -> Vec<(String, String, String)> {
    let found = fx.storage.reports().list(domain, None, 10).await.unwrap();
    found
        .into_iter()
        .map(|sent| (sent.localpart, sent.report.jid, sent.report.text))
        .collect()
}

fn row(localpart: &str, jid: &str, text: &str) -> (String, String, String) {
    (localpart.to_owned(), jid.to_owned(), text.to_owned())
}

async fn report_replaces_older_one_for_same_jid(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    report(&fx, nurse, "a@spam.example", "from the nurse").await;
    for (jid, text) in [("a", "first"), ("b", ""), ("a", "second"), ("c", ""), ("d", "Ж")] {
        report(&fx, juliet, &format!("{jid}@spam.example"), text).await;
    }
    // Each account keeps at most three reports, so the oldest was evicted.
    let expected = [
        row("juliet", "d@spam.example", "Ж"),
        row("juliet", "c@spam.example", ""),
        row("juliet", "a@spam.example", "second"),
        row("nurse", "a@spam.example", "from the nurse"),
    ];
    assert_eq!(list_reports(&fx, "").await, expected);
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(list_reports(&fx, "").await, expected[3..]);
}

async fn reports_are_listed_per_host_newest_first(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    for jid in ["a@spam.example", "b@spam.example"] {
        report(&fx, juliet, jid, "").await;
    }
    assert_eq!(list_reports(&fx, "capulet.example").await.len(), 2);
    assert!(list_reports(&fx, "montague.example").await.is_empty());
    let reports = fx.storage.reports();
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
