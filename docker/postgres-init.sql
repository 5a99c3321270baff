-- Runs once, when compose.cluster.yaml starts PostgreSQL on an empty volume.
-- Hearth owns its database and needs no other privileges.
\getenv password POSTGRES_PASSWORD
CREATE ROLE hearth LOGIN PASSWORD :'password';
CREATE DATABASE hearth OWNER hearth;

-- The image gave the superuser the same password. Without one, it can log in only from inside the container.
ALTER ROLE postgres PASSWORD NULL;
