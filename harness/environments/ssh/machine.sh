#!/bin/sh
# Prepares a machine for a run, and cleans it afterwards. The harness sends this script over SSH and runs it as root.
#
#     machine.sh prepare RUN CHAIN PORT    reject a machine that is in use, make directories and the chain for partitions
#     machine.sh listen PORT               start the listener that records which probes reach this machine
#     machine.sh clean CHAIN               kill the programs, remove the directories and chains, and print "clean"
#
# `prepare` exits with 3 if it rejects the machine.
# Everything that a run creates is below these four directories, and in two chains of the packet filter.
set -eu
code=/opt/splitbrain
data=/var/lib/splitbrain
log=/var/log/splitbrain
run=/run/splitbrain
PATH="$PATH:/usr/sbin:/sbin"

# chain TABLE CALLER NAME: creates the chain NAME, and makes the built-in chain CALLER jump to it.
chain() {
    iptables -w 5 -t "$1" -N "$3"
    iptables -w 5 -t "$1" -I "$2" -j "$3"
}

# unchain TABLE CALLER NAME: undoes `chain`, even if that ran partly, twice or not at all.
unchain() {
    while iptables -w 5 -t "$1" -D "$2" -j "$3" 2>/dev/null; do :; done
    iptables -w 5 -t "$1" -F "$3" 2>/dev/null || true
    iptables -w 5 -t "$1" -X "$3" 2>/dev/null || true
}

verb=$1
shift
case $verb in
    prepare)
        [ "$(id -u)" -eq 0 ] || { echo "not root here; pass --sudo, or log in as root" >&2; exit 3; }
        for program in python3 iptables iptables-restore tar setsid bash pkill ping; do
            command -v "$program" >/dev/null || { echo "there is no $program here; install it" >&2; exit 3; }
        done
        # Create the directory and its marker atomically: `clean` never removes a directory without the marker.
        new=$code.$$
        mkdir "$new"
        echo "$1" >"$new/run"
        if [ -e "$code" ] || ! mv -T "$new" "$code" 2>/dev/null; then
            rm -rf "$new"
            [ -e "$code/run" ] || { echo "there is a $code here that is none of ours; move it away" >&2; exit 3; }
            echo "in use by the run $(cat "$code/run"); if that is over: splitbrain cleanup --on ssh" >&2
            exit 3
        fi
        rm -rf "$data" "$log" "$run"
        mkdir -p "$code/files" "$data" "$log" "$run/heard" "$run/programs"
        chmod 755 "$code"       # programs may run as other users
        chmod 700 "$code/files" # they may hold the run's password
        unchain filter INPUT "$2"
        unchain raw PREROUTING "$2"
        chain filter INPUT "$2"
        chain raw PREROUTING "$2"
        ;;
    listen)
        setsid sh -c 'echo $$ >/run/splitbrain/listener.pid; exec python3 -I -S "$@"' sh \
            "$code/node/probe_listener.py" "$1" "$run/heard" </dev/null >/dev/null 2>&1 &
        tries=250
        while [ "$tries" -gt 0 ] && [ ! -e "$run/listening" ]; do
            tries=$((tries - 1))
            sleep 0.02
        done
        [ -e "$run/listening" ] || { echo "the probe listener did not start" >&2; exit 1; }
        ;;
    clean)
        rm -rf "$code".[0-9]*
        [ -e "$code/run" ] || { echo clean; exit 0; }
        [ ! -e "$code/node/server.py" ] || python3 -I -S "$code/node/server.py" kill || true
        [ ! -s "$run/listener.pid" ] || kill -9 "$(cat "$run/listener.pid")" 2>/dev/null || true
        [ ! -e "$code/node/link_queue.py" ] || pkill -KILL -f "$code/node/link_queue[.]py" || true
        unchain filter INPUT "$1"
        unchain raw PREROUTING "$1"
        rm -rf "$data" "$log" "$run" "$code"
        echo clean
        ;;
    *)
        echo "no such verb: $verb" >&2
        exit 2
        ;;
esac
