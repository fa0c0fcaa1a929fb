# One image for all applications and databases. BASE is a Debian 12.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update \
    && apt-get install --yes --no-install-recommends nodejs postgresql-15 python3 redis-server \
    && rm -rf /var/lib/apt/lists/*
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
COPY postgres.sh /
WORKDIR /app
