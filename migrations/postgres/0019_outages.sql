-- Times in which a server did not serve clients. began_at, ended_at: milliseconds of the database's clock, as in
-- cluster_node. ended_at is NULL until the server is back. cause: 0 stopped, 1 failed, 2 cut off from the cluster.
CREATE TABLE cluster_outages (
    server_key text COLLATE "C" NOT NULL,
    began_at bigint NOT NULL,
    ended_at bigint,
    name text NOT NULL,
    cause bigint NOT NULL,
    PRIMARY KEY (server_key, began_at)
);
