"""Our container on every node: SSH, the packet filter, and the programs that inject and verify faults there.

    Dockerfile          the layers on the base image
    entrypoint.sh       what the container runs: creates the host key and the chains for faults, and runs sshd
    agent.py            executes the harness's commands
    probe_listener.py   records which probes reached the node
    connect.py          tries connections to the product's ports
    link_queue.py       holds, delays, drops, duplicates and corrupts packets from peers
    process_clocks.py, vdso.*    give the server's processes their own clocks
    faketime_clocks.py, preload.c    shift their clocks with libfaketime, on other architectures
    sync_faults.py      makes writes and syncs fail, do nothing or wait
    file_calls.py       counts the server's file system calls, and holds it at a crash point
    traced.c starts a server once that tracer is there, and lets its other calls pass at full speed
    disk_tool.py        tests the disk, finds the files that the server uses, and damages them
    capture.py          records packets in a pcap file
    sshd.conf           allows only logins with the run's key

The files are sent to the engine as they are. The environment relies on the paths and commands below.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(__file__).parent
FILES: Final = (
    "Dockerfile",
    "agent.py",
    "capture.py",
    "connect.py",
    "disk_tool.py",
    "entrypoint.sh",
    "faketime_clocks.py",
    "file_calls.py",
    "link_queue.py",
    "preload.c",
    "probe_listener.py",
    "process_clocks.py",
    "sshd.conf",
    "sync_faults.py",
    "traced.c",
    "vdso.c",
    "vdso.flags",
    "vdso.ld",
)
ENTRYPOINT: Final = "/opt/splitbrain/node/entrypoint.sh"
LOG_DIRECTORY: Final = "/var/log/splitbrain"
RECEIVED_PROBES_DIRECTORY: Final = "/run/splitbrain/heard"
HOST_KEY_FILE: Final = "/etc/ssh/ssh_host_ed25519_key.pub"
CHAIN: Final = "SPLITBRAIN"
"""The iptables chain, called from INPUT, that holds the partition rules and the traffic counters."""
PROBE_PORT: Final = 7999
DATA_DIRECTORY: Final = "/var/lib/splitbrain"
PYTHON: Final = ("python3", "-I", "-S")
AGENT: Final = (*PYTHON, "/opt/splitbrain/node/agent.py")
QUEUE: Final = 7
"""Number of the packet filter's queue that link_queue.py serves."""
CONFIGURE_LINKS: Final = (*PYTHON, "/opt/splitbrain/node/link_queue.py", str(QUEUE), "/run/splitbrain/links.sock")
CLOCKS: Final = (*PYTHON, "/opt/splitbrain/node/process_clocks.py")
FAKETIME_CLOCKS: Final = (*PYTHON, "/opt/splitbrain/node/faketime_clocks.py")
TOOLS_DIRECTORY: Final = "/opt/splitbrain/tools"
"""Also in the programs' containers: libfaketime, and in `bin` a shell and a few commands for images that lack them."""
SYNC_FAULTS: Final = (*PYTHON, "/opt/splitbrain/node/sync_faults.py", "/run/splitbrain")
FILE_CALLS: Final = (*PYTHON, "/opt/splitbrain/node/file_calls.py")
TRACED: Final = f"{TOOLS_DIRECTORY}/traced"
TRACER_STATE: Final = "/run/splitbrain/file_calls.json"
DISK_TOOL: Final = (*PYTHON, "/opt/splitbrain/node/disk_tool.py")
CONNECT: Final = (*PYTHON, "/opt/splitbrain/node/connect.py")
CAPTURE: Final = (*PYTHON, "/opt/splitbrain/node/capture.py", f"{LOG_DIRECTORY}/packets.pcap", str(32 << 20))
