//! Workaround for InnoDB's backward index scans, which can skip committed rows.
//!
//! If a background purge merges two index pages just as a scan steps back from one to the other, the scan misses the rows
//! that moved. MariaDB 10.11.19 does this, and Percona describes the same race in MySQL as PS-9092. A skip looks like a
//! valid result: an archive page with a gap, or one that claims to be the last.
//!
//! Where a missing row matters, read a large range with [`Db::rows_descending`]. For a small range, write
//! `ORDER BY key + 0 DESC` or `MAX(key + 0)`: the `+ 0` makes the database scan forward and sort the result. Queries
//! that use `DESC … OFFSET` to find old rows to prune need neither workaround, because a skipped row only causes fewer
//! rows to be deleted.

use std::future::Future;

use super::{Db, Row, Sql, Value};
use crate::{DatabaseKind, StorageError};

/// Maximum number of times that a query is run. A concurrently deleted row looks like a skipped one, so the results
/// might otherwise never settle.
const MAX_READS: usize = 4;

impl Db {
    /// Runs a query whose first column is an integer key in descending order. On MySQL and MariaDB it takes at least two
    /// reads, so a row is only missed if two consecutive scans both skip it.
    pub(crate) async fn rows_descending(
        &self,
        sql: impl Into<Sql>,
        args: &[Value<'_>],
    ) -> Result<Vec<Row>, StorageError> {
        let sql: Sql = sql.into();
        if self.kind() == DatabaseKind::Mysql {
            read_confirmed(|| self.rows(sql, args), |row| row.int(0)).await
        } else {
            self.rows(sql, args).await
        }
    }
}

/// Repeats `read` until a result omits nothing that the previous one contained.
async fn read_confirmed<T, F: Future<Output = Result<Vec<T>, StorageError>>>(
    mut read: impl FnMut() -> F,
    key: fn(&T) -> Result<i64, StorageError>,
) -> Result<Vec<T>, StorageError> {
    let keys = |rows: &[T]| rows.iter().map(key).collect::<Result<Vec<_>, _>>();
    let mut rows = read().await?;
    for _ in 1..MAX_READS {
        let previous = keys(&rows)?;
        rows = read().await?;
        if covers(&keys(&rows)?, &previous) {
            break;
        }
    }
    Ok(rows)
}

/// Returns whether `current` contains every key in `previous`, except those that newer rows have pushed past the
/// `LIMIT`.
fn covers(current: &[i64], previous: &[i64]) -> bool {
    let mut in_range = previous.iter().filter(|key| Some(*key) >= current.last());
    current.len() >= previous.len() && in_range.all(|key| current.binary_search_by(|other| key.cmp(other)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that `read_confirmed` consumes exactly these reads and returns the last.
    async fn assert_reads(reads: &[&[i64]]) {
        let mut remaining = reads.iter();
        let read = || std::future::ready(Ok(remaining.next().expect("unexpected extra read").to_vec()));
        let rows = read_confirmed(read, |key| Ok(*key)).await.expect("reads succeed");
        assert_eq!(rows, reads[reads.len() - 1]);
        assert_eq!(remaining.len(), 0, "{reads:?}");
    }

    #[tokio::test]
    async fn skipped_rows_are_recovered_whichever_read_skips_them() {
        for limit in 1..=6 {
            let scan = |skipped: std::ops::Range<i64>| -> Vec<i64> {
                (0..5).rev().filter(|key| !skipped.contains(key)).take(limit).collect()
            };
            let complete = scan(0..0);
            let ranges = (0..5).flat_map(|start| (start..=5).map(move |end| start..end));
            for faulty in ranges.map(scan).filter(|rows| *rows != complete) {
                assert_reads(&[&faulty, &complete]).await;
                assert_reads(&[&complete, &faulty, &complete]).await;
            }
        }
    }

    #[tokio::test]
    async fn concurrent_writes_cause_bounded_rereads() {
        assert_reads(&[&[3, 2, 1], &[5, 4, 3]]).await;
        assert_reads(&[&[4, 3, 2, 1], &[4, 3, 2], &[4, 3], &[4]]).await;
    }
}
