-- account_counts: number of accounts of a host, as a job has counted them. Only hosts with many accounts have a row.
-- past_room_visits: visits of rooms that have ended. room_name is what rooms.name was.
-- invitations: the vCard that the new account gets, with the name and the email address in it.
-- push_services: time of a recent notification, and its error; NULL if the service has accepted it.
-- The indexes are for the filters of the list of accounts.
CREATE TABLE account_counts (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    accounts bigint NOT NULL,
    PRIMARY KEY (host_id)
);

CREATE TABLE past_room_visits (
    id integer PRIMARY KEY AUTOINCREMENT,
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    room_name text NOT NULL,
    jid text NOT NULL,
    nick text NOT NULL,
    entered_at bigint NOT NULL,
    left_at bigint NOT NULL
);
CREATE INDEX past_room_visits_by_room ON past_room_visits (host_id, room_name, id, left_at);
CREATE INDEX past_room_visits_by_time ON past_room_visits (left_at);

ALTER TABLE invitations ADD COLUMN card blob;
ALTER TABLE invitations ADD COLUMN full_name text;
ALTER TABLE invitations ADD COLUMN email text;

ALTER TABLE push_services ADD COLUMN notified_at bigint;
ALTER TABLE push_services ADD COLUMN last_error text;

CREATE INDEX accounts_by_lock ON accounts (host_id, locked, localpart);
CREATE INDEX accounts_by_source ON accounts (host_id, in_directory, source_name);
CREATE INDEX vcard_names_by_first_name ON vcard_names (first_name_folded);
CREATE INDEX vcard_names_by_last_name ON vcard_names (last_name_folded);
CREATE INDEX vcard_names_by_email ON vcard_names (email_folded);
