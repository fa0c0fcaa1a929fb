# Our container on every node, beside the product's. The base image is a Debian (or a child of one); what it has already
# is not fetched. The compiler stays behind in a stage of its own. On a processor that vdso.c does not know there is no
# vdso.bin, and clocks are shifted with libfaketime. The programs' containers mount a copy of /tools (TOOLS_DIRECTORY).
ARG BASE
FROM ${BASE} AS compiler
RUN set -- busybox-static gcc libc6-dev libfaketime \
    && { dpkg --status "$@" >/dev/null 2>&1 || { apt-get update && apt-get install --yes --no-install-recommends "$@"; }; }
COPY vdso.c vdso.flags vdso.ld /vdso/
RUN cd /vdso && gcc @vdso.flags -o vdso.bin vdso.c || echo "vdso.bin could not be made"
COPY preload.c /
RUN mkdir -p /tools/bin && cd /tools \
    && gcc -O2 -shared -fPIC -pthread -o preload.so /preload.c -ldl -lrt \
    && cp /usr/lib/*/faketime/libfaketime.so.1 /bin/true /bin/busybox . \
    && for name in sh cat cp env find ls mkdir mv rm sleep sync; do ln -s ../busybox "bin/$name"; done
COPY traced.c /
RUN gcc -O2 -static -s -o /tools/traced /traced.c

FROM ${BASE}
RUN if ! { [ -x /usr/sbin/sshd ] && command -v iptables-restore && command -v ip && command -v ping \
            && command -v ps && command -v strace && python3 -c 'import ctypes'; }; then \
        printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d && chmod 755 /usr/sbin/policy-rc.d \
        && apt-get update \
        && apt-get install --yes --no-install-recommends \
            ca-certificates iproute2 iptables iputils-ping openssh-server procps python3 strace \
        && rm -rf /var/lib/apt/lists/*; \
    fi \
    && rm -f /etc/ssh/ssh_host_* \
    && mkdir -p /run/sshd /run/splitbrain/heard /var/lib/splitbrain /var/log/splitbrain
COPY entrypoint.sh probe_listener.py connect.py link_queue.py process_clocks.py sync_faults.py disk_tool.py capture.py \
        agent.py faketime_clocks.py file_calls.py sshd.conf /opt/splitbrain/node/
COPY --from=compiler /vdso/ /opt/splitbrain/node/
COPY --from=compiler /tools/ /opt/splitbrain/tools/
RUN chmod 755 /opt/splitbrain/node/*.sh
CMD ["/opt/splitbrain/node/entrypoint.sh"]
