# A web service on PostgreSQL with a standby. MISTAKE=retry or MISTAKE=standby enables a bug in app.py.
x-image: &image
  build: {context: ., args: {BASE: "${BASE:-debian:bookworm-slim}"}}
  init: true

services:
  app:
    <<: *image
    command: [python3, /service/app.py]
    environment: {MISTAKE: "${MISTAKE:-}"}
    expose: [8080]
  db: # at SIGTERM, PostgreSQL would wait for the application to disconnect
    <<: *image
    command: [sh, /service/primary.sh]
    expose: [5432]
    stop_signal: SIGINT
  standby:
    <<: *image
    command: [sh, /service/standby.sh]
    expose: [5432]
    stop_signal: SIGINT
