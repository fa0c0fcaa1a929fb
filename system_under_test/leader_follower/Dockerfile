# One node of the leader-follower store: Python's standard library and this code, on the image that all nodes share.
ARG BASE
FROM ${BASE}
RUN command -v python3 >/dev/null \
    || (apt-get update && apt-get install --yes --no-install-recommends python3 && rm -rf /var/lib/apt/lists/*)
# The container is new after every restart, and gets these files again. Compiling them here saves that at each start;
# the hashes keep the result valid although the files' times change.
COPY splitbrain /splitbrain/splitbrain
RUN python3 -m compileall -q --invalidation-mode checked-hash /splitbrain/splitbrain
