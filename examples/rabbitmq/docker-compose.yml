# Three nodes of RabbitMQ. BASE names another Debian image to build on.
x-rabbit: &rabbit
  image: splitbrain-example-rabbitmq
  pull_policy: never
  healthcheck:
    test: [CMD, bash, -c, ": > /dev/tcp/127.0.0.1/5672"]
    interval: 2s
    start_period: 5m

# Each node waits for the one before it. Nodes that start concurrently may form separate clusters.
services:
  rabbit1:
    <<: *rabbit
    hostname: rabbit1
    build:
      context: .
      network: host
      args: {BASE: "${BASE:-debian:bookworm-slim}"}
  rabbit2:
    <<: *rabbit
    hostname: rabbit2
    depends_on: {rabbit1: {condition: service_healthy}}
  rabbit3:
    <<: *rabbit
    hostname: rabbit3
    depends_on: {rabbit2: {condition: service_healthy}}
