# Debian's PostgreSQL under Patroni, without etcd. BASE names another image of Debian 12.
ARG BASE=debian:bookworm-slim
FROM $BASE
RUN mkdir -p /etc/postgresql-common && echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.conf \
 && apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 patroni python3-etcd procps \
 && rm -rf /var/lib/apt/lists/* \
 && install -d -o postgres -g postgres /srv/patroni /srv/patroni/data
COPY entrypoint.sh /
ENV PATH=/usr/lib/postgresql/15/bin:$PATH LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=patroni.yml SYNCHRONOUS=false
USER postgres
WORKDIR /srv/patroni
VOLUME /srv/patroni/data
EXPOSE 5432
ENTRYPOINT ["/bin/sh", "/entrypoint.sh"]
