"""A seeded event loop for a cluster of pure nodes, which checks every safety property after each event.

Messages are delayed, dropped, duplicated and partitioned. Nodes pause, or crash between any two effects and lose
unsynced data. Clients write, compare-and-set and read in all modes. There is no asyncio, socket or disk.

It checks Raft's election safety, log matching, leader completeness and state machine safety. It also checks replies:
acknowledged writes stay, rejected ones never appear, leader reads are not stale, and session tokens are honoured.
"""

from __future__ import annotations

import heapq
from random import Random

from splitbrain.system_under_test.leader_follower.configuration import Configuration
from splitbrain.system_under_test.leader_follower.core import lease
from splitbrain.system_under_test.leader_follower.core.messages import (
    NO_VERSION,
    Append,
    Entry,
    Flush,
    Note,
    Persisted,
    Received,
    Reply,
    Request,
    SaveHardState,
    SaveSnapshot,
    Send,
    Started,
    Tick,
)
from splitbrain.system_under_test.leader_follower.core.node import StoreNode

MS = 1_000_000


class Host:
    """A machine: its durable state, and its node while that is up."""

    def __init__(self, configuration: Configuration) -> None:
        self.configuration = configuration
        self.generation = 0
        self.vote = None
        self.entries: list[Entry] = []
        self.pending: list[Entry] = []
        self.snapshot = None
        self.unsaved_snapshot = None
        self.snapshot_replaces_log = False
        self.node: StoreNode | None = None
        self.incarnation = 0
        self.flush_due = self.sync_due = False
        self.tick_due_ns = None
        self.paused_until = 0
        self.rate = 1.0
        self.wall_offset_ns = 0

    def clocks(self, now: int) -> tuple[int, int]:
        """Monotonic and wall clock of this computer at a true time."""
        return int(now * self.rate), int(now * self.rate) + self.wall_offset_ns


class Pump:
    """`Pump(seed).run()` raises AssertionError if a safety property is violated.

    Args:
        drift: The error of each clock's rate, as a fraction.
        jumps_ms: The largest jump of a wall clock.
        changes: Whether clients also change the membership.
        modes: The operations and read modes that clients choose from.
    """

    def __init__(
        self,
        seed: int,
        nodes: int = 3,
        safe: bool = True,
        crashes: bool = True,
        drift: float = 0.0,
        jumps_ms: int = 0,
        changes: bool = False,
        modes: tuple[str, ...] = ("write", "write", "cas", "leader", "session"),
        **options,
    ) -> None:
        self.random = Random(seed)
        self.jumps_ms = jumps_ms
        self.changes = changes
        self.modes = modes
        self.names = tuple(f"n{i + 1}" for i in range(nodes))
        self.safe = safe
        self.crashes = crashes
        options = {"election_timeout_ms": 150, "heartbeat_ms": 20} | options
        self.hosts = {name: Host(Configuration(name, self.names, **options)) for name in self.names}

        # The event loop. Times are true nanoseconds, and the heap holds (time, sequence, action, arguments).
        self.now = 0
        self.sequence = 0
        self.heap = []

        # Faults. `run` samples the probabilities.
        self.partitioned: set[tuple[str, str]] = set()
        self.faults_enabled = True
        self.drop_chance = self.duplicate_chance = self.crash_chance = 0.0
        self.sync_ms = 6

        # What the nodes have done, for the invariants.
        self.leaders: dict[int, str] = {}  # by generation
        self.entries: dict[tuple[int, int], tuple] = {}  # version -> (command, generation of the previous entry)
        self.applied: dict[int, tuple[int, int]] = {}  # index -> version
        self.committed_in: dict[int, int] = {}  # index -> generation in which it was first applied

        # Client requests and responses. A key's floor is its newest acknowledged version.
        self.next_reference = 0
        self.asked: dict[int, dict] = {}
        self.replies: list[dict] = []
        self.refused_values: set[int] = set()
        self.seen_floor: dict[str, tuple[int, int]] = {}
        self.floors: list[tuple[int, str, tuple[int, int]]] = []  # (time, key, version)
        self.known_generation = 0

        # Counts with which tests show that a run did what they are about.
        self.held = 0  # leases seen
        self.changed = 0  # membership changes
        self.snapshots = 0
        self.installed = 0  # snapshots that replaced a log
        self.fenced = 0

        if drift:
            for host in self.hosts.values():
                host.rate = 1 + self.random.choice([-drift, drift])
        for name in self.names:
            self.start(name)

    # ── running ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def run(self, trouble_ms: int = 2500, calm_ms: int = 2500) -> Pump:
        """Run with faults and clients for `trouble_ms`, then heal everything and run for `calm_ms`."""
        self.drop_chance = self.random.choice([0, 0.02, 0.15])
        self.duplicate_chance = self.random.choice([0, 0.05])
        self.crash_chance = self.random.choice([0, 0.001, 0.004]) if self.crashes else 0
        self.sync_ms = self.random.choice([6, 60])
        self.after(self.random.randrange(300) * MS, self.new_cuts)
        self.after(self.random.randrange(300) * MS, self.new_fault)
        self.after(1, self.client, trouble_ms * MS)
        self.until(trouble_ms * MS)
        self.drop_chance = self.duplicate_chance = self.crash_chance = 0.0
        self.partitioned = set()
        self.faults_enabled = False
        for name in self.names:
            if self.hosts[name].node is None:
                self.start(name)
        self.until(self.now + calm_ms * MS)
        return self

    def until(self, end: int) -> None:
        while self.heap and self.heap[0][0] <= end:
            self.now, _, action, arguments = heapq.heappop(self.heap)
            action(*arguments)
        self.now = end

    def after(self, delay: int, action, *arguments) -> None:
        self.sequence += 1
        heapq.heappush(self.heap, (self.now + delay, self.sequence, action, arguments))

    def new_cuts(self) -> None:
        if not self.faults_enabled:
            return
        kind = self.random.choice(["none", "one-way", "isolate", "halves"])
        self.partitioned = set()
        sender, receiver = self.random.sample(self.names, 2)
        if kind == "isolate":
            side = {sender}
        else:
            side = {name for name in self.names if self.random.random() < 0.5}
        if kind == "one-way":
            self.partitioned = {(sender, receiver)}
        elif kind != "none":
            self.partitioned = {(a, b) for a in self.names for b in self.names if (a in side) != (b in side)}
        self.after(self.random.randrange(100, 600) * MS, self.new_cuts)

    def new_fault(self) -> None:
        """Power off all nodes, or pause one, which gets its messages when it resumes."""
        if not self.faults_enabled:
            return
        if self.crash_chance and self.random.random() < 0.2:
            for name in self.names:
                if self.hosts[name].node is not None:
                    self.die(name)
        elif self.random.random() < 0.5:
            name = self.choose_leader()
            self.hosts[name].paused_until = self.now + self.random.randrange(100, 700) * MS
        if self.jumps_ms:
            host = self.hosts[self.random.choice(self.names)]
            host.wall_offset_ns = self.random.randrange(-self.jumps_ms, self.jumps_ms) * MS
        self.after(self.random.randrange(100, 900) * MS, self.new_fault)

    def client(self, end: int) -> None:
        if self.now >= end:
            return
        self.ask(self.random.choice(self.names), self.random.choice(self.modes))
        if self.changes and self.random.random() < 0.1:
            self.ask_change()
        self.after(self.random.randrange(1, 30) * MS, self.client, end)

    # ── hosts ────────────────────────────────────────────────────────────────────────────────────────────────────────

    def choose_leader(self) -> str:
        """Choose a node that believes that it is the leader, or any node if none does."""
        leaders = [name for name, host in self.hosts.items() if host.node and host.node.state.role == "leader"]
        return self.random.choice(leaders or self.names)

    def start(self, name: str) -> None:
        host = self.hosts[name]
        host.paused_until = 0
        host.incarnation += 1
        host.flush_due = host.sync_due = False
        host.tick_due_ns = None
        host.node = StoreNode(
            host.configuration, self.random, host.generation, host.vote, list(host.entries), host.snapshot
        )
        self.handle(name, Started())

    def die(self, name: str) -> None:
        host = self.hosts[name]
        host.node = None
        host.pending = []
        host.unsaved_snapshot = None
        host.snapshot_replaces_log = False
        self.after(self.random.randrange(1, 500) * MS, self.restart, name)

    def restart(self, name: str) -> None:
        if self.hosts[name].node is None:
            self.start(name)

    def handle(self, name: str, event) -> None:
        host = self.hosts[name]
        if host.node is None:
            return
        if host.paused_until > self.now:
            self.after(host.paused_until - self.now, self.handle_unless_restarted, name, host.incarnation, event)
            return
        before = host.node.state.applied_index
        effects = host.node.handle(event, *host.clocks(self.now))
        self.check_invariants(name, before)
        for effect in effects:
            if not isinstance(effect, Note) and self.random.random() < self.crash_chance:
                self.die(name)
                return
            self.carry_out(name, host, effect)
        self.schedule_work(name, host)

    def handle_unless_restarted(self, name: str, incarnation: int, event) -> None:
        if self.hosts[name].incarnation == incarnation:
            self.handle(name, event)

    def carry_out(self, name: str, host: Host, effect) -> None:
        match effect:
            case SaveHardState(generation, vote):
                host.generation = generation
                host.vote = vote
            case Append(entries):
                host.pending.extend(entries)
            case SaveSnapshot(snapshot, replaces):
                host.unsaved_snapshot = snapshot
                if replaces:
                    host.pending = []
                    host.snapshot_replaces_log = True
            case Send(to, message):
                copies = 2 if self.random.random() < self.duplicate_chance else 1
                for _ in range(copies):
                    if self.random.random() >= self.drop_chance and (name, to) not in self.partitioned:
                        self.after(self.random.randrange(MS // 10, 12 * MS), self.deliver, name, to, message)
            case Reply((_, reference), answer):
                self.on_reply(reference, answer)

    def schedule_work(self, name: str, host: Host) -> None:
        if host.node.wants_flush() and not host.flush_due:
            host.flush_due = True
            self.after(self.random.randrange(MS), self.flush, name, host.incarnation)
        if (host.pending or host.unsaved_snapshot) and not host.sync_due:
            host.sync_due = True
            self.after(self.random.randrange(self.sync_ms * MS), self.sync, name, host.incarnation)
        due = host.node.next_deadline_ns()
        if host.tick_due_ns is None or due < host.tick_due_ns:
            host.tick_due_ns = due
            true_due = int(due / host.rate)
            if host.rate != 1:
                true_due += 1  # round up, so that the host's clock has reached the deadline
            self.after(max(0, true_due - self.now), self.tick, name, host.incarnation, due)

    def deliver(self, source: str, to: str, message) -> None:
        if (source, to) not in self.partitioned:
            self.handle(to, Received(source, message))

    def flush(self, name: str, incarnation: int) -> None:
        if self.hosts[name].incarnation == incarnation:
            self.hosts[name].flush_due = False
            self.handle(name, Flush())

    def sync(self, name: str, incarnation: int) -> None:
        host = self.hosts[name]
        if host.incarnation != incarnation or host.node is None:
            return
        if host.paused_until > self.now:
            self.after(host.paused_until - self.now, self.sync, name, incarnation)
            return
        host.sync_due = False
        versions = self.persist(host)
        if versions:
            self.handle(name, Persisted(*versions[-1]))

    def persist(self, host: Host) -> list[tuple[int, int]]:
        """Write pending entries and a pending snapshot. Returns the versions that became durable, in order."""
        versions = []
        if host.snapshot_replaces_log:
            host.entries = []
            host.snapshot = host.unsaved_snapshot
            host.unsaved_snapshot = None
            host.snapshot_replaces_log = False
            versions.append(host.snapshot.version)
            self.installed += 1
        base = host.snapshot.last_index if host.snapshot else 0
        for entry in host.pending:
            if entry.index > base:
                del host.entries[entry.index - 1 - base :]
                assert entry.index == base + len(host.entries) + 1, "a gap in the log on disk"
                host.entries.append(entry)
            versions.append(entry.version())
        host.pending = []
        if host.unsaved_snapshot is not None:
            host.entries = [entry for entry in host.entries if entry.index > host.unsaved_snapshot.last_index]
            host.snapshot = host.unsaved_snapshot
            host.unsaved_snapshot = None
            self.snapshots += 1
        return versions

    def tick(self, name: str, incarnation: int, due: int) -> None:
        host = self.hosts[name]
        if host.incarnation == incarnation and host.tick_due_ns == due:
            host.tick_due_ns = None
            self.handle(name, Tick())

    # ── clients ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def ask(self, name: str, choice: str, key: str | None = None) -> int:
        self.next_reference += 1
        reference = self.next_reference
        key = key or self.random.choice("ab")
        f = choice if choice in ("write", "cas") else "read"
        # A request writes its own number, so all values differ. A cas expects a recent one.
        old = self.random.randrange(max(1, reference - 20), reference + 1)
        value = reference if f == "write" else [old, reference]
        token = NO_VERSION
        if choice == "session" and self.safe:
            token = max(self.applied.values(), default=NO_VERSION)
        self.asked[reference] = {
            "f": f,
            "key": key,
            "value": value,
            "token": token,
            "floor": self.seen_floor.get(key, NO_VERSION),
            "mode": choice,
            "home": name,
        }
        mode = choice if f == "read" else "leader"
        is_fencing = f != "read" and reference % 2 == 1  # every other write carries the newest known generation
        generation = self.known_generation if is_fencing else 0
        request = Request((0, reference), f, key=key, value=value, mode=mode, token=token, generation=generation)
        self.handle(name, request)
        return reference

    def ask_change(self) -> None:
        """Ask the leader to add or remove a node."""
        f = self.random.choice(["add-node", "remove-node"])
        self.next_reference += 1
        self.asked[self.next_reference] = {"f": f, "key": "", "mode": f, "floor": NO_VERSION}
        request = Request((0, self.next_reference), f, self.random.choice(self.names))
        self.handle(self.choose_leader(), request)

    def on_reply(self, reference: int, answer: dict) -> None:
        asked = self.asked[reference]
        self.replies.append({**asked, **answer, "reference": reference})
        assert "answer" not in asked, f"answered twice: {asked}"
        asked["answer"] = answer
        if answer.get("error") == "older-generation":
            self.fenced += 1
        version_generation, _ = answer.get("version", NO_VERSION)
        self.known_generation = max(self.known_generation, version_generation, answer.get("generation", 0))
        if answer["status"] == "refused" and asked["f"] != "read":
            self.refused_values.add(reference)
        if not self.safe or answer["status"] not in ("ok", "mismatch"):
            return
        if asked["f"] not in ("read", "write", "cas"):
            self.changed += 1
            return
        if asked["f"] == "read" and asked["mode"] == "session":
            assert answer["applied"] >= asked["token"], "a token was not honoured"
            return
        if asked["mode"] == "bounded":
            self.check_bound(asked["key"], answer)
            return
        if asked["mode"] in ("follower", "leader-local"):
            return
        assert answer["version"] >= asked["floor"], f"stale: {answer} to {asked}"
        self.seen_floor[asked["key"]] = max(self.seen_floor.get(asked["key"], NO_VERSION), answer["version"])
        self.floors.append((self.now, asked["key"], answer["version"]))

    def check_bound(self, key: str, answer: dict) -> None:
        """A read must see every version acknowledged more than the bound ago. Fast clocks shorten the bound."""
        configuration = self.hosts[self.names[0]].configuration
        since = self.now - configuration.max_lag_ms * MS * max(1 / host.rate for host in self.hosts.values())
        required = [version for at, floor_key, version in self.floors if floor_key == key and at < since]
        assert answer["version"] >= max(required, default=NO_VERSION), f"beyond the bound: {answer}"

    # ── invariants ───────────────────────────────────────────────────────────────────────────────────────────────────

    def check_invariants(self, name: str, applied_before: int) -> None:
        """Check the properties of figure 3 of the Raft paper on the node that has just handled an event."""
        state = self.hosts[name].node.state
        self.check_log_matching(state)
        if state.role == "leader" and self.leaders.get(state.generation) != name:
            assert state.generation not in self.leaders, f"election safety: two leaders in {state.generation}"
            self.leaders[state.generation] = name
            if self.safe:
                self.check_leader_completeness(state)
        self.check_leases()
        if self.safe:
            self.check_state_machine_safety(state, applied_before)

    def check_log_matching(self, state) -> None:
        """Entries of one version have the same command and predecessor. Only the log's last few entries are checked."""
        log = state.log
        for index in range(max(log.base_index + 1, log.last_index - 8), log.last_index + 1):
            entry = log.entry(index)
            content = (entry.command, log.generation_at(index - 1))
            first_content = self.entries.setdefault(entry.version(), content)
            assert content == first_content or not state.configuration.fencing, "log matching"

    def check_leader_completeness(self, state) -> None:
        """A new leader has every entry that was committed before its generation."""
        for index, version in self.applied.items():
            generation, _ = version
            is_in_snapshot = index < state.log.base_index
            # A candidate whose votes arrive late may come to lead a generation that is over already.
            is_later = self.committed_in[index] > state.generation
            if not is_in_snapshot and not is_later:
                assert state.log.matches(generation, index), f"leader completeness: {version} is missing"

    def check_state_machine_safety(self, state, applied_before: int) -> None:
        """All nodes apply the same entry at each index."""
        assert state.rolled_back == 0, "state machine safety: something applied was taken back"
        for index in range(max(applied_before, state.log.base_index) + 1, state.applied_index + 1):
            version = state.log.entry(index).version()
            assert self.applied.setdefault(index, version) == version, f"state machine safety at {index}"
            self.committed_in.setdefault(index, state.generation)

    def check_leases(self) -> None:
        """Check that at most one node holds a lease at this true time."""
        holders = []
        for name, host in self.hosts.items():
            if host.node is not None:
                state = host.node.state
                state.now_ns, state.wall_ns = host.clocks(self.now)
                if lease.holds(state):
                    holders.append(name)
        self.held += len(holders)
        assert len(holders) <= 1, f"{holders} both hold a lease"

    def check_end(self) -> None:
        """After the quiet period: one leader, equal logs and states, all acknowledged writes, no rejected one."""
        states = [host.node.state for host in self.hosts.values()]
        leaders = [state.configuration.name for state in states if state.role == "leader"]
        assert len(leaders) == 1, f"{leaders} lead"
        states = [self.hosts[name].node.state for name in self.hosts[leaders[0]].node.state.members]
        assert len({(state.log.last_version(), state.applied()) for state in states}) == 1, "logs differ after the calm"
        assert all(state.store.dump() == states[0].store.dump() for state in states), "states differ after the calm"
        present = {self.value(entry) for entry in self.list_entries(states[0])}
        assert not present & self.refused_values, "a refused write is in the log"
        assert not self.lost(), "an acknowledged write is lost"
        reference = self.ask(leaders[0], "write", "z")
        self.until(self.now + 500 * MS)
        assert self.asked[reference]["answer"]["status"] == "ok", "no write goes through after the calm"

    def lost(self) -> list[dict]:
        """Acknowledged writes that the first node's log does not have."""
        logs = [host.node.state.log for host in self.hosts.values()]
        log = logs[0]
        if self.changes:  # the first node may have been removed, so take the most up-to-date log
            log = max(logs, key=lambda log: log.last_version())
        lost = []
        for reply in self.replies:
            if reply["f"] in ("write", "cas") and reply["status"] == "ok":
                generation, index = reply["version"]
                if index >= log.base_index and not log.matches(generation, index):
                    lost.append(reply)
        return lost

    @staticmethod
    def list_entries(state) -> list[Entry]:
        return [state.log.entry(i) for i in range(state.log.base_index + 1, state.log.last_index + 1)]

    @staticmethod
    def value(entry: Entry) -> int | None:
        return entry.command[-1] if entry.command else None
