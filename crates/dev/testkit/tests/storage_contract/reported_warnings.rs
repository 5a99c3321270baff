//! Deduplication of the warnings that are sent to administrators as messages.

use storage::StorageError;

use crate::Fixture;

on_every_database!(a_warning_is_new_once_and_again_after_a_day_without_it);

const HOUR: i64 = 3600 * 1_000_000;

async fn a_warning_is_new_once_and_again_after_a_day_without_it(g: Fixture) {
    let record = async |warnings: &[&str]| {
        let warnings: Vec<String> = warnings.iter().map(|warning| (*warning).to_owned()).collect();
        g.storage.reported_warnings().record(&warnings).await
    };
    assert_eq!(record(&["a", "b"]).await.unwrap(), ["a", "b"]);
    assert_eq!(record(&["b", "c"]).await.unwrap(), ["c"]);
    for _ in 0..30 {
        g.time.advance(HOUR + 1);
        assert_eq!(record(&["b"]).await.unwrap(), [""; 0], "an ongoing warning should not be reported again");
    }
    assert_eq!(record(&["a", "b"]).await.unwrap(), ["a"]);
    let refused = record(&[&"x".repeat(65)]).await;
    assert!(matches!(refused, Err(StorageError::TooLarge { .. })), "{refused:?}");
}
