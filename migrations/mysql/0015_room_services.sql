-- Further services for chat rooms, besides the one that the property muc.subdomain gives every host.
-- is_hidden: 1 if service discovery does not list it. is_restricted: 1 if only administrators can create rooms.
-- In rooms.name, the localpart of its rooms follows the subdomain and a slash.
CREATE TABLE IF NOT EXISTS room_services (
    host_id bigint NOT NULL,
    subdomain varbinary(255) NOT NULL,
    title mediumblob NOT NULL,
    is_hidden bigint NOT NULL,
    is_restricted bigint NOT NULL,
    PRIMARY KEY (host_id, subdomain),
    FOREIGN KEY (host_id) REFERENCES hosts (id) ON DELETE CASCADE
) ENGINE = InnoDB ROW_FORMAT = DYNAMIC;
