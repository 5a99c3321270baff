-- SQLite only. Rebuilding these indexes would block writes to a shared message log during a rolling upgrade.
SELECT 1;
