"""The simulated environment: servers, clients and faults run in one thread, on virtual time, from one seed.

- `environment`: the entry point, `SimEnvironment(seed)`
- `world`: settings for the scheduler, delays, disks and clocks
- `cluster`, `fault_interfaces`: the nodes of one run, and how faults act on them
- `node`, `process`, `clock`: a host with the API that its server sees, the server's process, and the host's clocks
- `base_loop`, `timers`, `scheduling`: an event loop whose clock jumps to the next deadline
- `loop`: that loop with a network
- `handles`: tasks and futures with a deterministic order in sets
- `topology`, `link`: hosts, and the one-way links between them
- `network`: handshakes, ports and probes on those links
- `server`, `transport`, `pipe`, `datagram`: TCP listeners, connections, and UDP sockets
- `disk`, `file`, `disk_failures`: a disk that loses unsynced data, and its other failures
- `guard`, `rejections`: keep real time, randomness and files away from simulated servers
- `spinning`: ends a run whose server never awaits
- `trace`, `compare`: a digest of all events, and the first difference between runs
"""
