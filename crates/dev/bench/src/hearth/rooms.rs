//! Room fixtures: relaxed limits, and idle rooms inserted directly into the database.

use super::ServerSetup;
use anyhow::{Context as _, ensure};
use std::process::Command;

/// Properties that lift the anti-abuse limits so that many occupants can send at full speed.
pub(super) const ROOM_LIMITS: &str = "\
c2s.bytes_per_second = 0
muc.max_occupants = 100000
muc.room_rate_per_second = 100000
muc.room_bytes_per_second = 100000000
muc.user_rate_per_second = 100000
muc.user_bytes_per_second = 10000000
";

/// SQL that inserts `{rooms}` persistent rooms, all with the same owner.
const INSERT_ROOMS: &str = "\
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
    /// Inserts idle rooms. The server must use SQLite and must be stopped.
    pub(crate) fn add_rooms(&self, rooms: usize) -> anyhow::Result<()> {
        let mut command = Command::new("sqlite3");
        command.arg("-bail").arg(self.data_dir().join("hearth.db"));
        command.arg(INSERT_ROOMS.replace("{rooms}", &rooms.to_string()));
        let status = command.status().context("failed to run sqlite3 to insert rooms")?;
        ensure!(status.success(), "sqlite3 failed: {status}");
        Ok(())
    }
}
