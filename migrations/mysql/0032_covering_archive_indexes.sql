-- SQLite only. Rebuilding these indexes would hold up a rolling upgrade for as long as it takes to scan the message log.
DO 0;
