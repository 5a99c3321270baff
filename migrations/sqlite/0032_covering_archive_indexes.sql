-- Lets a MAM query count messages from an index alone. The id is listed explicitly so that entries stay in ID order.
DROP INDEX message_log_archive;
DROP INDEX message_log_by_peer;
CREATE INDEX message_log_archive ON message_log (owner_kind, owner_id, id, expires_at) WHERE archived = 1;
CREATE INDEX message_log_by_peer ON message_log (owner_kind, owner_id, peer, id, expires_at) WHERE archived = 1;
