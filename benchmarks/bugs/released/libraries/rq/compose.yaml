x-image: &image
  image: splitbrain-libraries
  build: {context: .., args: {BASE: "${BASE:-debian:bookworm-slim}"}}
  init: true

services:
  app:
    <<: *image
    command: [python3, app.py]
    environment: {PYTHONPATH: "deps/${VERSION}"}
    volumes: [".:/app:ro"]
    depends_on: [db]
    expose: [8080]
  worker: # RQ quits after most connection errors, and Docker's restart policy would wait up to a minute
    <<: *image
    command: [sh, -c, "while true; do python3 worker.py; sleep 1; done"]
    environment: {PYTHONPATH: "deps/${VERSION}"}
    volumes: [".:/app:ro"]
    depends_on: [db]
  db:
    <<: *image
    command: redis-server --protected-mode no --dir /var/lib/redis --appendonly yes --appendfsync always
    expose: [6379]
