"""A server that behaves like a product: several processes, its own user, two ports, and a disk that it syncs.

    python3 heartbeat_server.py DATA CLIENT_PORT PEER_PORT HOST...

Two processes: the first serves the client port, its child has its own session and serves the peer port. Both emit
a heartbeat every 10 ms. A third is re-executed every other second. Whoever connects gets one JSON object every 20 ms:
what this process knows about itself.
"""

import json
import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from pathlib import Path

SPAWNED = "import sys, time\nfor _ in range(40): print(time.time(), flush=True); time.sleep(0.05)"
beats = deque(maxlen=3000)
heard = {}
late = {}
latest = {"sync": "never", "spawned": 0.0}


def beat():
    while True:
        beats.append(time.monotonic())
        time.sleep(0.01)


def sync(path):
    """Write and sync again and again; a real server would give up at the first error."""
    while True:
        try:
            with Path(path).open("ab", buffering=0) as file:
                file.write(b"x" * 4096)
                os.fsync(file.fileno())
            latest["sync"] = "done"
        except OSError as error:
            latest["sync"] = error.strerror
        time.sleep(0.02)


def spawn():
    while True:
        with subprocess.Popen([sys.executable, "-c", SPAWNED], stdout=subprocess.PIPE) as child:
            for line in child.stdout:
                latest["spawned"] = float(line)


def listen_to(host, name, port):
    """Keep a connection to another node open, and record when data arrived, and its age."""
    while True:
        try:
            with socket.create_connection((host, port), 1) as connection:
                connection.settimeout(1)
                while piece := connection.recv(1 << 16):
                    heard[f"{host} {name}"] = time.monotonic()
                    if sent := re.findall(rb'"at": ([0-9.]+),', piece):
                        late[f"{host} {name}"] = time.monotonic() - float(sent[-1])
        except OSError:
            time.sleep(0.05)


def serve(port):
    with socket.create_server(("", port)) as server:
        while True:
            connection, _ = server.accept()
            threading.Thread(target=send_state, args=(connection,), daemon=True).start()


def send_state(connection):
    with connection:
        listed = list(beats)
        while True:
            state = {
                "at": time.monotonic(),
                "beats": listed,
                "heard": heard,
                "late": late,
                "wall": time.time(),
                "user": os.getuid(),
                **latest,
            }
            try:
                connection.sendall(json.dumps(state).encode() + b"\n")
            except OSError:
                return
            # Tests read only the first line. The others fill the link, and formatting the heartbeats would take a core.
            listed = " " * 16 * len(beats)
            time.sleep(0.02)


def start(*functions):
    for function, arguments in functions:
        threading.Thread(target=function, args=arguments, daemon=True).start()


if __name__ == "__main__":
    data, client, peer, *hosts = sys.argv[1:]
    print("beating as user", os.getuid(), flush=True)
    if os.fork() == 0:
        os.setsid()
        start((beat, ()), (sync, (f"{data}/child",)))
        serve(int(peer))
    links = [
        (listen_to, (host, name, int(port))) for host in hosts for name, port in (("client", client), ("peer", peer))
    ]
    start((beat, ()), (sync, (f"{data}/parent",)), (spawn, ()), *links)
    serve(int(client))
