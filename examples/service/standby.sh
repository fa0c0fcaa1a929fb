# Starts a standby, which copies the service db at its first start, and then follows it asynchronously.
set -e
export PGDATA=/var/lib/postgresql/data
until [ -d "$PGDATA" ]; do
    rm -rf "$PGDATA.new"
    pg_basebackup --host=db --pgdata="$PGDATA.new" --write-recovery-conf --checkpoint=fast --no-sync \
        && mv "$PGDATA.new" "$PGDATA" || sleep 1
done
rm -f "$PGDATA/postmaster.pid" # after a kill, its process id may belong to another process
exec postgres -c listen_addresses='*' -c unix_socket_directories= -c wal_retrieve_retry_interval=500ms
