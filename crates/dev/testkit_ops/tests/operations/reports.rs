use ops::{
    OpsError, Page,
    abuse::{DismissReport, ListReports},
};
use storage::Report;

use crate::{Fixture, fixture, local, permissions::one_example_admin, reader};

async fn report(fixture: &Fixture, host: &str, jid: &str) {
    let address = format!("a@{host}");
    fixture.add(&address).await;
    let host = fixture.storage.hosts().find(host).await.unwrap().unwrap();
    let account = fixture.storage.accounts().find(host, "a").await.unwrap().unwrap().id;
    let report = Report {
        id: fixture.storage.log().next_id(),
        jid: jid.to_owned(),
        reason: "spam".to_owned(),
        text: String::new(),
    };
    fixture.storage.reports().add(account, &[report], 10).await.unwrap();
}

#[tokio::test]
async fn host_administrators_see_and_dismiss_only_own_users_reports() {
    let fixture = fixture().await;
    report(&fixture, "one.example", "x@spam.example").await;
    report(&fixture, "two.example", "y@spam.example").await;
    let all = fixture
        .call(&local(), ListReports { page: Page::first(10) })
        .await
        .unwrap()
        .reports;
    let reported: Vec<_> = all.iter().map(|report| (&*report.reporter, &*report.jid)).collect();
    let expected = [("a@two.example", "y@spam.example"), ("a@one.example", "x@spam.example")];
    assert_eq!(reported, expected);
    assert_eq!(
        fixture
            .call(&one_example_admin(), ListReports { page: Page::first(10) })
            .await
            .unwrap()
            .reports,
        all[1..]
    );

    let rejected = fixture
        .call(
            &reader(),
            DismissReport {
                report: all[1].id.clone(),
            },
        )
        .await;
    assert!(
        matches!(rejected, Err(OpsError::PermissionDenied { .. })),
        "{rejected:?}"
    );
    let hidden = fixture
        .call(
            &one_example_admin(),
            DismissReport {
                report: all[0].id.clone(),
            },
        )
        .await;
    assert!(matches!(hidden, Err(OpsError::ReportNotFound)), "{hidden:?}");
    fixture
        .call(
            &one_example_admin(),
            DismissReport {
                report: all[1].id.clone(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        fixture
            .call(&local(), ListReports { page: Page::first(10) })
            .await
            .unwrap()
            .reports,
        all[..1]
    );
}
