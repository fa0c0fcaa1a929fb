# One image for the application and for both databases. BASE is a Debian 12.
ARG BASE=debian:bookworm-slim
FROM ${BASE}
RUN apt-get update \
    && apt-get install --yes --no-install-recommends postgresql-15 python3 python3-psycopg \
    && rm -rf /var/lib/apt/lists/*
ENV PATH=/usr/lib/postgresql/15/bin:$PATH
COPY app.py primary.sh standby.sh /service/
USER postgres
