-- The full-text index now holds bigrams and emoji. Clear it and rewind its position, so that the nodes rebuild it.
-- A restore does the same, so this needs no backfill.
TRUNCATE message_words;
UPDATE counters SET value = (SELECT COALESCE(MIN(id) - 1, 0) FROM message_log WHERE id <= 0) WHERE name = 'message_words';
