//! Chat rooms: limits, and rooms that nobody uses, written directly to the database.

use super::ServerSetup;
use anyhow::{Context as _, ensure};
use std::process::Command;

/// Properties for many people who write as fast as they can. The defaults protect people from each other.
pub(super) const ROOM_LIMITS: &str = "\
c2s.bytes_per_second = 0
muc.max_occupants = 100000
muc.room_rate_per_second = 100000
muc.room_bytes_per_second = 100000000
muc.user_rate_per_second = 100000
muc.user_bytes_per_second = 10000000
";

/// Adds permanent rooms to an SQLite database, which no server uses meanwhile. The rooms have one owner.
const ADD: &str = "\
BEGIN;
WITH RECURSIVE numbers (number) AS (SELECT 1 UNION ALL SELECT number + 1 FROM numbers WHERE number < {rooms})
INSERT INTO rooms
(host_id, name, title, title_folded, settings, creator, is_public, is_persistent, is_locked, created_at)
SELECT id, 'idle' || number, 'Room ' || number, 'room ' || number, x'', 'user0@localhost', 1, 1, 0, 0
FROM hosts, numbers;
INSERT INTO room_affiliations (room_id, jid, affiliation) SELECT id, 'user0@localhost', 'owner' FROM rooms;
COMMIT;
";

impl ServerSetup {
    /// Adds idle rooms. The server must use SQLite, and must not run.
    pub(crate) fn add_rooms(&self, rooms: usize) -> anyhow::Result<()> {
        let mut command = Command::new("sqlite3");
        command.arg("-bail").arg(self.data().join("hearth.db"));
        command.arg(ADD.replace("{rooms}", &rooms.to_string()));
        let status = command.status().context("cannot start sqlite3, which adds the rooms")?;
        ensure!(status.success(), "sqlite3 failed: {status}");
        Ok(())
    }
}
