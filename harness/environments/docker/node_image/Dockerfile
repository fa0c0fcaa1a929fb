# Our container on every node, beside the product's. The base image is a Debian (or a child of one); what it has already
# is not fetched. The compiler stays behind in a stage of its own. Where there is none, or the machine is of another kind
# than vdso.c knows, there is no vdso.bin, and clock faults are refused.
ARG BASE
FROM ${BASE} AS compiler
COPY vdso.c vdso.flags vdso.ld /vdso/
RUN { command -v gcc >/dev/null || { apt-get update && apt-get install --yes --no-install-recommends gcc; }; \
        cd /vdso && gcc @vdso.flags -o vdso.bin vdso.c; } \
    || echo "vdso.bin could not be made; clock faults will be missing"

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
        file_calls.py sshd.conf /opt/splitbrain/node/
COPY --from=compiler /vdso/ /opt/splitbrain/node/
RUN chmod 755 /opt/splitbrain/node/*.sh
CMD ["/opt/splitbrain/node/entrypoint.sh"]
