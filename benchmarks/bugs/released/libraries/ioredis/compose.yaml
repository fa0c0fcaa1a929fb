x-image: &image
  image: splitbrain-libraries
  build: {context: .., args: {BASE: "${BASE:-debian:bookworm-slim}"}}
  init: true

services:
  app:
    <<: *image
    command: [node, app.js]
    environment: {NODE_PATH: "deps/${VERSION}/node_modules"}
    volumes: [".:/app:ro"]
    depends_on: [db]
    expose: [8080]
  db:
    <<: *image
    command: redis-server --protected-mode no --dir /var/lib/redis --appendonly yes --appendfsync always
    expose: [6379]
