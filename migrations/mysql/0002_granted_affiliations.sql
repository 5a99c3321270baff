-- is_granted: 1 if an owner or administrator of the room has made the entry, 0 if somebody else has. NULL if that is not
-- known, as in the rows of earlier versions.
-- MySQL has no ADD COLUMN IF NOT EXISTS, and the statements must be able to run again.
SET @add_is_granted = (
    SELECT IF(COUNT(*) = 0, 'ALTER TABLE room_affiliations ADD COLUMN is_granted bigint', 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'room_affiliations' AND column_name = 'is_granted'
);
PREPARE add_is_granted FROM @add_is_granted;
EXECUTE add_is_granted;
DEALLOCATE PREPARE add_is_granted;
