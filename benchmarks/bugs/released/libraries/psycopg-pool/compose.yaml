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
  db:
    <<: *image
    command: [sh, /postgres.sh]
    user: postgres
    stop_signal: SIGINT
    expose: [5432]
