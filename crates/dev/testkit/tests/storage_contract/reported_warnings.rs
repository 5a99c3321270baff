//! Deduplication of the warnings that are sent to administrators as messages.

use storage::StorageError;

use crate::Fixture;

on_every_database!(warning_is_reported_again_only_after_day_of_absence);

const HOUR: i64 = 3600 * 1_000_000;

async fn warning_is_reported_again_only_after_day_of_absence(fx: Fixture) {
    let record = async |warnings: &[&str]| {
        let warnings: Vec<String> = warnings.iter().map(|warning| (*warning).to_owned()).collect();
        fx.storage.reported_warnings().record(&warnings).await
    };
    assert_eq!(record(&["a", "b"]).await.unwrap(), ["a", "b"]);
    assert_eq!(record(&["b", "c"]).await.unwrap(), ["c"]);
    for _ in 0..30 {
        fx.time.advance(HOUR + 1);
        assert_eq!(
            record(&["b"]).await.unwrap(),
            [""; 0],
            "an ongoing warning should not be reported again"
        );
    }
    assert_eq!(record(&["a", "b"]).await.unwrap(), ["a"]);
    let rejected = record(&[&"x".repeat(65)]).await;
    assert!(matches!(rejected, Err(StorageError::TooLarge { .. })), "{rejected:?}");
}
