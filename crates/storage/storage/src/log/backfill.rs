//! Backfills the message log with imported history, bypassing the writer's queue.

use std::collections::{HashMap, hash_map::Entry};

use bytes::Bytes;

use super::batch::DeferredUpdates;
use super::executor::{BatchExecutor, Writes};
use super::{Log, StoredMessage};
use crate::db::{ROWS_PER_STATEMENT, Value, args, padded_params, repeat_rows};
use crate::{LogId, StorageError};

/// Raw difference between two IDs that are one microsecond apart.
const MICROSECOND: i64 = LogId::first_at_tick(1).raw() - LogId::first_at_tick(0).raw();

/// Maps each ID that is in use to its row's owner columns and stanza.
type TakenIds = HashMap<LogId, ((i64, i64), Bytes)>;

impl Log {
    /// Inserts rows in one transaction. Returns one flag per row: `true` if it was inserted, and `false` if an earlier
    /// call had already stored it.
    ///
    /// A row whose ID collides with a different message is moved forward by a microsecond, which preserves the order.
    ///
    /// # Errors
    /// Fails if a database query fails. Either all rows or none have been added, and it is safe to retry.
    #[crate::boxed]
    pub async fn add_backdated(&self, rows: Vec<StoredMessage>) -> Result<Vec<bool>, StorageError> {
        let mut is_new = vec![false; rows.len()];
        let mut new_rows = Vec::with_capacity(rows.len());
        let mut pending_rows: Vec<_> = rows.into_iter().enumerate().collect();
        let mut taken_ids = TakenIds::with_capacity(pending_rows.len());
        while !pending_rows.is_empty() {
            self.load_taken_ids(pending_rows.iter().map(|(_, row)| row.id).collect(), &mut taken_ids)
                .await?;
            for (index, mut row) in std::mem::take(&mut pending_rows) {
                let content = (row.owner.columns(), row.stanza.clone());
                match taken_ids.entry(row.id) {
                    Entry::Vacant(free) => {
                        free.insert(content);
                        is_new[index] = true;
                        new_rows.push(row);
                    }
                    Entry::Occupied(other) if *other.get() == content => {}
                    Entry::Occupied(_) => {
                        row.id = LogId::from_raw(row.id.raw() + MICROSECOND);
                        pending_rows.push((index, row));
                    }
                }
            }
        }

        new_rows.sort_unstable_by_key(|row| row.id);
        // The search indexes cover account and room archives (owner kinds 0 and 1), and must catch up from here.
        let first_searchable = new_rows.iter().find(|row| row.is_archived && row.owner.columns().0 < 2);
        let written = BatchExecutor::for_import(self.db.clone(), first_searchable.map(|row| row.id))
            .write(Writes {
                messages: &new_rows,
                conditions: &[],
                events: &[],
                updates: &DeferredUpdates::default(),
            })
            .await;
        // The new rows may lie before the point that the retention sweep has reached, so restart it. Do so even after
        // an error, since the commit may have succeeded.
        if first_searchable.is_some() {
            self.sweep_positions.lock().clear();
        }
        written.map(|()| is_new)
    }

    /// Loads any existing rows with these IDs into `taken_ids`.
    async fn load_taken_ids(&self, mut ids: Vec<LogId>, taken_ids: &mut TakenIds) -> Result<(), StorageError> {
        const NEXT_STORED_ID: &str = "SELECT id FROM message_log WHERE id >= ? ORDER BY id LIMIT 1";
        const SELECT_BY_IDS: &str = concat!(
            "SELECT id, owner_kind, owner_id, stanza FROM message_log WHERE id IN (",
            repeat_rows!("?"),
            ")"
        );
        ids.sort_unstable();
        let mut rest = &ids[..];
        // Skip ahead to the next ID that is actually stored. Imports mostly cover periods with no existing messages, so
        // one query usually shows that all of `ids` are free.
        while let Some(first) = rest.first()
            && let Some(next) = self.db.row(NEXT_STORED_ID, args![*first]).await?
        {
            let next = next.log_id(0)?;
            rest = &rest[rest.partition_point(|id| *id < next)..];
            let (params, others) = rest.split_at(rest.len().min(ROWS_PER_STATEMENT));
            let params: Vec<_> = params.iter().map(|id| [Value::from(*id)]).collect();
            if !params.is_empty() {
                for row in self.db.rows(SELECT_BY_IDS, &padded_params(&params)).await? {
                    taken_ids.insert(row.log_id(0)?, ((row.int(1)?, row.int(2)?), row.bytes(3)?.into()));
                }
            }
            rest = others;
        }
        Ok(())
    }
}
