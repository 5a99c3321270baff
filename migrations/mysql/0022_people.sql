-- account_counts: number of accounts of a host, as a job has counted them. Only hosts with many accounts have a row.
-- past_room_visits: visits of rooms that have ended. room_name is what rooms.name was.
-- invitations: the vCard that the new account gets, with the name and the email address in it.
-- push_services: time of a recent notification, and its error; NULL if the service has accepted it.
-- The indexes are for the filters of the list of accounts.
CREATE TABLE IF NOT EXISTS account_counts (
    host_id bigint NOT NULL,
    accounts bigint NOT NULL,
    PRIMARY KEY (host_id),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

CREATE TABLE IF NOT EXISTS past_room_visits (
    id bigint NOT NULL AUTO_INCREMENT PRIMARY KEY,
    host_id bigint NOT NULL,
    room_name varbinary(1023) NOT NULL,
    jid varbinary(2600) NOT NULL,
    nick varbinary(1023) NOT NULL,
    entered_at bigint NOT NULL,
    left_at bigint NOT NULL,
    KEY past_room_visits_by_room (host_id, room_name, id, left_at),
    KEY past_room_visits_by_time (left_at),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;

-- MySQL has no IF NOT EXISTS for columns and indexes, and the statements must be able to run again.
SET @add_card = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE invitations ADD COLUMN card mediumblob, ',
        'ADD COLUMN full_name mediumblob, ADD COLUMN email mediumblob'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'invitations' AND column_name = 'card'
);
PREPARE add_card FROM @add_card;
EXECUTE add_card;
DEALLOCATE PREPARE add_card;

SET @add_result = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE push_services ADD COLUMN notified_at bigint, ',
        'ADD COLUMN last_error mediumblob'
    ), 'DO 0')
    FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'push_services' AND column_name = 'notified_at'
);
PREPARE add_result FROM @add_result;
EXECUTE add_result;
DEALLOCATE PREPARE add_result;

SET @add_filters = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE accounts ADD KEY accounts_by_lock (host_id, locked, localpart), ',
        'ADD KEY accounts_by_source (host_id, in_directory, source_name)'
    ), 'DO 0')
    FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'accounts' AND index_name = 'accounts_by_lock'
);
PREPARE add_filters FROM @add_filters;
EXECUTE add_filters;
DEALLOCATE PREPARE add_filters;

SET @add_names = (
    SELECT IF(COUNT(*) = 0, CONCAT(
        'ALTER TABLE vcard_names ADD KEY vcard_names_by_first_name (first_name_folded), ',
        'ADD KEY vcard_names_by_last_name (last_name_folded), ADD KEY vcard_names_by_email (email_folded)'
    ), 'DO 0')
    FROM information_schema.statistics
    WHERE table_schema = DATABASE() AND table_name = 'vcard_names' AND index_name = 'vcard_names_by_email'
);
PREPARE add_names FROM @add_names;
EXECUTE add_names;
DEALLOCATE PREPARE add_names;
