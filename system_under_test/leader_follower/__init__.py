"""A small replicated key-value store that follows the Leader and Followers pattern. Each guarantee can be disabled.

One node is the leader. It accepts all writes, orders them by appending them to its write-ahead log, and sends that log
to the followers. They apply it in the same order, and elect a new leader if the old one fails. Options choose how many
nodes must store a write before it is acknowledged, how leaders are elected, and how reads are served. So the
store can run with all of its guarantees, or without any one of them.

By default the protocol is Raft, whose "term" is called a generation here. Comments cite two sources:

- "Raft paper": Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm (extended version), 2014.
- "Raft thesis": Ongaro, Consensus: Bridging Theory and Practice, Stanford University, 2014.

Read `core/` in this order. The first five lines are the pattern, and the others refine it:

    messages.py, node.py                     what a node receives and does: `handle(event, now_ns) -> effects`
    log.py, state.py                         the log, and all state of one node
    election.py, leading.py, roles.py        how a node becomes the leader, and how it steps down
    writes.py, replication.py, responses.py  the write path, from the client to every log and back
    reads.py, rounds.py                      how a leader confirms its leadership before it serves a read
    store.py, commands.py, objects.py        the state machine to which the log is applied
    sessions.py, forwarding.py, fencing.py   retried writes, writes sent to followers, outdated leaders
    lease.py, paxos.py                       reads without messages, another way to elect
    snapshots.py                             how the log is kept short
    membership.py, changes.py, autopilot.py  who belongs to the cluster

`core/` does no input or output. `server/` connects it to sockets (server.py, peers.py, wire.py) and to a disk (wal.py,
state_files.py). Both import only the standard library, so they run in a container that has nothing but Python, and in
the simulation. client.py and system.py connect the store to the harness.

Limitations: the state is held in memory, and every snapshot saves all of it. The addresses of all future members must
be known from the start.
"""
