-- is_granted: 1 if an owner or administrator of the room has made the entry, 0 if somebody else has. NULL if that is not
-- known, as in the rows of earlier versions.
ALTER TABLE room_affiliations ADD COLUMN is_granted bigint;
