# Debian's Valkey. BASE names another image of Debian 12.
ARG BASE=debian:bookworm-slim
FROM $BASE
RUN echo 'deb http://deb.debian.org/debian bookworm-backports main' >/etc/apt/sources.list.d/backports.list \
 && apt-get update \
 && apt-get install -y --no-install-recommends valkey-server \
 && rm -rf /var/lib/apt/lists/*
USER valkey
WORKDIR /var/lib/valkey
VOLUME /var/lib/valkey
EXPOSE 6379
CMD ["valkey-server", "--repl-diskless-sync-delay", "0"]
