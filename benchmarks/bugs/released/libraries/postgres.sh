# Starts PostgreSQL, and creates its data at the first start. It trusts everybody, so publish no port of it.
set -e
export PGDATA=/var/lib/postgresql/data
if [ ! -d "$PGDATA" ]; then
    rm -rf "$PGDATA.new"
    initdb --no-sync --auth=trust --encoding=UTF8 "$PGDATA.new"
    echo 'host all all samenet trust' >>"$PGDATA.new/pg_hba.conf"
    echo 'CREATE TABLE carts (id text PRIMARY KEY, items jsonb NOT NULL)' | postgres --single -D "$PGDATA.new" postgres
    mv "$PGDATA.new" "$PGDATA"
fi
rm -f "$PGDATA/postmaster.pid" # after a kill, its process id may belong to another process
exec postgres -c listen_addresses='*' -c unix_socket_directories=
