# splitbrain with the drivers of all products. It needs only the engine's socket and a directory for results:
#
#     docker build -t splitbrain .
#     docker run --rm -it -v /var/run/docker.sock:/var/run/docker.sock -v "$PWD:$PWD" -w "$PWD" splitbrain run etcd
#
# BASE is a Debian 12. Name another where there is no registry, or where apt and pip need your mirrors and certificates.
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS python
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends ca-certificates curl python3 tini \
 && rm -rf /var/lib/apt/lists/*

FROM python AS build
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends python3-venv
RUN python3 -m venv /opt/splitbrain
COPY requirements.lock /source/
RUN /opt/splitbrain/bin/pip install --no-cache-dir --require-hashes --only-binary :all: --no-deps -r /source/requirements.lock
COPY . /source/
RUN /opt/splitbrain/bin/pip install --no-cache-dir --no-build-isolation --no-deps /source

FROM python
COPY --from=build /opt/splitbrain /opt/splitbrain
COPY .ci/image-entrypoint /usr/local/bin/
ENV PATH=/opt/splitbrain/bin:$PATH LANG=C.UTF-8
WORKDIR /results
# tini passes Ctrl-C and `docker stop` on, and collects the processes that clients leave behind.
ENTRYPOINT ["tini", "--", "sh", "/usr/local/bin/image-entrypoint"]
CMD ["--help"]
