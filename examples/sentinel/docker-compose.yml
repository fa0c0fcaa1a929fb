# Valkey with three separate Sentinels. A Sentinel needs a fixed address for the first primary.
x-node: &node
  build: {context: ../image, network: host, args: {BASE: "${BASE:-debian:bookworm-slim}"}}
x-replica: &replica
  <<: *node
  command: valkey-server --protected-mode no --repl-diskless-sync-delay 0 --replicaof 10.83.0.100 6379
  depends_on: [db1]
x-sentinel: &sentinel
  <<: *node
  command: >
    sh -c "printf 'sentinel monitor db 10.83.0.100 6379 2\nsentinel down-after-milliseconds db 2000\n' >sentinel.conf
    && exec valkey-server sentinel.conf --sentinel"
  depends_on: [db2, db3]

services:
  db1:
    <<: *node
    command: valkey-server --protected-mode no --repl-diskless-sync-delay 0
    networks: {default: {ipv4_address: 10.83.0.100}}
  db2: *replica
  db3: *replica
  sentinel1: *sentinel
  sentinel2: *sentinel
  sentinel3: *sentinel

networks: {default: {ipam: {config: [{subnet: 10.83.0.0/24}]}}}
