//! Reads large objects (LOBs) from HSQLDB, Openfire's embedded database. A row holds only the LOB's ID; the text itself
//! is stored as UTF-16 in the file `openfire.lobs`.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use i18n::{Text, text};

use super::read_error;
use crate::openfire::tables::Tables;

/// HSQLDB's default LOB block size, which Openfire does not override.
const BLOCK_BYTES: u64 = 32 * 1024;

/// An open LOB file and its index.
pub(crate) struct Lobs {
    path: PathBuf,
    file: File,
    /// Maps each LOB ID to its length in bytes and its sorted extents. An extent is
    /// `[offset within the LOB, first block, block count]`.
    index: HashMap<i64, (u64, Vec<[u64; 3]>)>,
}

/// Returns the columns of an HSQLDB system table, which the database files do not declare.
pub(super) fn system_table_columns(table: &str) -> Option<Vec<String>> {
    let columns = match table {
        "lobs" => ["block_addr", "block_count", "block_offset", "lob_id"],
        "lob_ids" => ["lob_id", "lob_length", "lob_usage_count", "lob_type"],
        _ => return None,
    };
    Some(columns.map(str::to_owned).into())
}

impl Lobs {
    /// Opens the LOB file. Returns `None` if no PubSub item refers to it.
    pub(crate) fn open(path: &Path, tables: &Tables) -> Result<Option<Self>, Text> {
        let mut index: HashMap<i64, (u64, Vec<[u64; 3]>)> = HashMap::new();
        let read_u64 = |row: &crate::openfire::tables::Row, column| row.int(column).unwrap_or(0).unsigned_abs();
        for row in tables.load_rows("lob_ids")? {
            index.entry(row.int("lob_id").unwrap_or(0)).or_default().0 = read_u64(&row, "lob_length").saturating_mul(2);
        }
        for row in tables.load_rows("lobs")? {
            let extent = ["block_offset", "block_addr", "block_count"].map(|column| read_u64(&row, column));
            let extents = &mut index.entry(row.int("lob_id").unwrap_or(0)).or_default().1;
            extents.insert(extents.partition_point(|other| *other < extent), extent);
        }

        let mut referenced_ids = Vec::new();
        tables.for_each_row("ofpubsubitem", |row| {
            referenced_ids.extend(row.int("payload").filter(|id| index.contains_key(id)));
            Ok(())
        })?;
        if referenced_ids.is_empty() {
            return Ok(None);
        }

        let file = File::open(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => corrupt_file_error(path),
            _ => read_error(path, &error),
        })?;
        let lobs = Self {
            path: path.to_owned(),
            file,
            index,
        };
        // Read every referenced LOB now, to detect corruption before anything is imported.
        referenced_ids.into_iter().try_for_each(|id| lobs.get(id).map(drop))?;
        Ok(Some(lobs))
    }

    /// Reads a LOB as text. Returns `None` if the ID is unknown.
    pub(crate) fn get(&self, id: i64) -> Result<Option<String>, Text> {
        let Some((length, extents)) = self.index.get(&id) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let file_len = self.file.metadata().map_or(0, |meta| meta.len());
        for [_, first_block, block_count] in extents {
            let start = bytes.len();
            let remaining = length - bytes.len() as u64;
            let read_len = remaining.min(block_count.saturating_mul(BLOCK_BYTES)).min(file_len);
            bytes.resize(start + usize::try_from(read_len).unwrap_or(0), 0);
            let read = self
                .file
                .read_exact_at(&mut bytes[start..], first_block.saturating_mul(BLOCK_BYTES));
            read.map_err(|_| corrupt_file_error(&self.path))?;
        }
        if !extents.is_empty() && (bytes.len() as u64) < *length {
            return Err(corrupt_file_error(&self.path));
        }
        Ok(Some(
            encoding_rs::UTF_16BE.decode_without_bom_handling(&bytes).0.into_owned(),
        ))
    }
}

fn corrupt_file_error(path: &Path) -> Text {
    text!(
        "{file}, which holds users' bookmarks and keys, is missing or corrupt: copy the whole embedded-db directory \
         again",
        file = path.display()
    )
}
