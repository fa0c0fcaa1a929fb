#!/bin/sh
# Configures Patroni, and restarts it when it exits, as systemd would. PostgreSQL outlives a killed Patroni.
set -eu
: "${PATRONI_NAME:?}" "${PATRONI_ETCD3_HOSTS:?}" "${PATRONI_SUPERUSER_PASSWORD:?}"
ip=$(hostname -i)
cat >patroni.yml <<END
scope: demo
restapi: {listen: "0.0.0.0:8008", connect_address: "$ip:8008"}
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 5
    synchronous_mode: $SYNCHRONOUS
    synchronous_mode_strict: $SYNCHRONOUS
    postgresql: {use_pg_rewind: true}
  initdb: [data-checksums]
postgresql:
  listen: 0.0.0.0:5432
  connect_address: $ip:5432
  data_dir: /srv/patroni/data/pg
  parameters: {password_encryption: md5}  # clients reconnect often, and SCRAM would overload a small machine
  basebackup: {checkpoint: fast}
  pg_hba: [local all all trust, host all all all md5, host replication all all md5]
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: "$PATRONI_SUPERUSER_PASSWORD"}
END
trap 'pkill -x patroni; wait; exit' TERM
while true; do
    patroni patroni.yml &
    wait $! || true
    sleep 5
done
