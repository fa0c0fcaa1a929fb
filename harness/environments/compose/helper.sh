#!/bin/sh
# Runs in a helper container, which shares the network of one of the user's containers.
# Creates the iptables chain for partitions and listens for probes. Arguments: the chain's name and the probe port.
# The harness holds stdin open. When it closes, the script removes the chain, so that no rule outlives the harness.
# Without a port, it only removes the chain, and fails if that is still there.
set -u
name=$1
port=${2:-}

# chain IPTABLES TABLE CALLER: creates our chain, and makes the built-in chain CALLER jump to it.
chain() {
    "$1" -w 5 -t "$2" -N "$name" && "$1" -w 5 -t "$2" -I "$3" -j "$name"
}

# unchain IPTABLES TABLE CALLER: undoes `chain`, even if that ran partly, twice or not at all.
unchain() {
    while "$1" -w 5 -t "$2" -D "$3" -j "$name" 2>/dev/null; do :; done
    "$1" -w 5 -t "$2" -F "$name" 2>/dev/null
    "$1" -w 5 -t "$2" -X "$name" 2>/dev/null
}

clean() {
    unchain iptables filter INPUT
    unchain iptables raw PREROUTING
    unchain iptables nat PREROUTING
    unchain ip6tables filter INPUT
}

clean
if [ -z "$port" ]; then
    rules=$(iptables-save) || exit 1
    case "$rules $(ip6tables-save 2>/dev/null)" in
    *":$name "*) exit 1 ;;
    *) exit 0 ;;
    esac
fi
trap clean EXIT
chain iptables filter INPUT && chain iptables raw PREROUTING || exit 1
# This fails on a kernel without IPv6, which needs no such chain.
chain ip6tables filter INPUT 2>/dev/null
# Only connection faults need this one, and they report it if it is missing.
chain iptables nat PREROUTING 2>/dev/null
mkdir -p /run/splitbrain/heard
python3 -I -S /opt/splitbrain/node/probe_listener.py "$port" /run/splitbrain/heard &
cat >/dev/null
