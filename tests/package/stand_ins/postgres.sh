# PostgreSQL entry point. On first start, creates the user and a database of the same name, and runs the init scripts.
set -eu
if [ "$(id -u)" = 0 ]; then
    chown postgres "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --clear-groups sh "$0"
fi
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
if [ ! -e "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    export PGUSER="${POSTGRES_USER:-postgres}" PGHOST=/tmp
    initdb --no-sync --encoding UTF8 --auth-local trust --auth-host scram-sha-256 --username "$PGUSER" --pwfile /tmp/password
    pg_ctl start --options "-c listen_addresses= -c unix_socket_directories=/tmp"
    [ "$PGUSER" = postgres ] || createdb "$PGUSER"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql --no-psqlrc --set ON_ERROR_STOP=1 --file "$script"
    done
    pg_ctl stop
    echo "host all all all scram-sha-256" >>"$PGDATA/pg_hba.conf"
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories=/tmp
