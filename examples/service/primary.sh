# Starts PostgreSQL, and creates its data at the first start. It trusts everybody, so publish no port of it.
set -e
export PGDATA=/var/lib/postgresql/data
if [ ! -d "$PGDATA" ]; then
    rm -rf "$PGDATA.new"
    initdb --no-sync --auth=trust "$PGDATA.new"
    printf 'host all all samenet trust\nhost replication all samenet trust\n' >>"$PGDATA.new/pg_hba.conf"
    postgres --single -D "$PGDATA.new" postgres <<'SQL'
CREATE TABLE items (position bigserial PRIMARY KEY, cart text NOT NULL, item jsonb NOT NULL, request text UNIQUE)
CREATE INDEX ON items (cart)
SQL
    mv "$PGDATA.new" "$PGDATA"
fi
rm -f "$PGDATA/postmaster.pid" # after a kill, its process id may belong to another process
exec postgres -c listen_addresses='*' -c unix_socket_directories= -c wal_keep_size=512MB
