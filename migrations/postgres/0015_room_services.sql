-- Further services for chat rooms, besides the one that the property muc.subdomain gives every host.
-- is_hidden: 1 if service discovery does not list it. is_restricted: 1 if only administrators can create rooms.
-- In rooms.name, the localpart of its rooms follows the subdomain and a slash.
CREATE TABLE room_services (
    host_id bigint NOT NULL REFERENCES hosts (id) ON DELETE CASCADE,
    subdomain text COLLATE "C" NOT NULL,
    title text NOT NULL,
    is_hidden bigint NOT NULL,
    is_restricted bigint NOT NULL,
    PRIMARY KEY (host_id, subdomain)
);
