#!/bin/sh
# The main program of our container on a node, run by Docker's init. It creates the iptables chains for faults, starts
# the probe listener, and then becomes sshd.
# The product has a container of its own, which joins this one's network and processes.
# Takes SPLITBRAIN_AUTHORIZED_KEY, SPLITBRAIN_CHAIN and SPLITBRAIN_PROBE_PORT from the environment.
set -eu
mkdir -p /root/.ssh /run/sshd /run/splitbrain/heard /var/lib/splitbrain /var/log/splitbrain
chmod 700 /root/.ssh
printf '%s\n' "$SPLITBRAIN_AUTHORIZED_KEY" >/root/.ssh/authorized_keys
iptables -w 5 -N "$SPLITBRAIN_CHAIN"
iptables -w 5 -I INPUT -j "$SPLITBRAIN_CHAIN"
# This fails on a kernel without IPv6, which needs no such chain.
{ ip6tables -w 5 -N "$SPLITBRAIN_CHAIN" && ip6tables -w 5 -I INPUT -j "$SPLITBRAIN_CHAIN"; } 2>/dev/null || true
iptables -w 5 -t raw -N "$SPLITBRAIN_CHAIN"
iptables -w 5 -t raw -I PREROUTING -j "$SPLITBRAIN_CHAIN"
while :; do
    python3 -I -S /opt/splitbrain/node/probe_listener.py "$SPLITBRAIN_PROBE_PORT" /run/splitbrain/heard || true
    sleep 1
done &
rm -f /etc/ssh/ssh_host_*
ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key </dev/null
# Wait up to ten seconds for the probe listener, so that a node that accepts SSH also receives probes.
tries=500
while [ "$tries" -gt 0 ] && [ ! -e /run/splitbrain/listening ]; do
    tries=$((tries - 1))
    sleep 0.02
done
exec /usr/sbin/sshd -D -e -f /opt/splitbrain/node/sshd.conf
