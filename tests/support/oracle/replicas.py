"""Random histories of sessions on replicas that lag behind a log and sometimes misbehave.

Every value is new. A write goes to the end of the log, or, where the system misbehaves, anywhere; its version is its
place there. A read shows some prefix of the log, mostly one that its session may see.
"""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from splitbrain.history.op import Op


class Sessions:
    """Generates small histories with consecutive event indices and distinct processes."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)
        self.events: list[Op] = []
        self.next_value = 1
        self.free_process = 0

    def history(self, most: int = 8, keys: int = 2, versions: str = "none", part: int = 0) -> list[Op]:
        """Return the events of one history.

        Args:
            most, keys: upper limits on the numbers of operations and keys.
            versions: "none", "global" or "key": places in the log of all keys, or of one.
            part: a prefix that makes the keys unique.
        """
        random = self.random
        start = len(self.events)
        error_rate = random.choice((0, 0.1, 0.4, 0.8))
        timeout_rate = random.choice((0, 0, 0.2))
        names = [f"{part}.{number}" for number in range(self._draw_between(1, keys))]
        processes = [self.free_process + number for number in range(random.choice((1, 2, 2, 3, 3, 4)))]
        self.free_process += 20
        session = f"s{part}" if random.random() < 0.15 else None
        log: list[tuple[str, int]] = []
        seen_length = dict.fromkeys(processes, 0)  # of the log's prefix that each process has seen
        lag = random.choice((0, 0.3, 0.7))
        left = random.choice((most, most, max(2, most // 2)))
        running: dict[int, tuple[str, str, int | None]] = {}

        def misbehaves() -> bool:
            return random.random() < error_rate

        while (left and processes) or running:
            candidates = processes if left and processes else list(running)
            process = random.choice(candidates)
            if process not in running:
                left -= 1
                self._invoke(process, running, names, session)
                continue
            f, key, value = running.pop(process)
            kind = self._draw_outcome(timeout_rate)
            if f == "write":
                if kind == "ok" or (kind == "info" and random.random() < 0.6):
                    place = len(log)
                    if misbehaves():
                        place = self._draw_between(0, len(log))
                    log.insert(place, (key, value))
                if kind == "ok":
                    seen_length[process] = 0 if misbehaves() else len(log)
            elif kind == "ok":
                shortest = 0 if misbehaves() else seen_length[process]
                length = len(log)
                if random.random() < lag or misbehaves():
                    length = self._draw_between(shortest, len(log))
                seen_length[process] = max(seen_length[process], length)
                value = dict(log[:length]).get(key)
                if random.random() < error_rate * 0.2:
                    values_of_all_keys = [logged for _, logged in log]
                    value = random.choice(values_of_all_keys or [None])
            if kind == "info":
                processes.remove(process)
            self._emit(process, kind, f, key, value, session)
        self._add_versions(start, log, versions)
        return self.events[start:]

    def _draw_between(self, low: int, high: int) -> int:
        """Return a number from `low` to `high`, both included."""
        return low + int(self.random.random() * (high + 1 - low))

    def _draw_outcome(self, timeout_rate: float) -> str:
        if self.random.random() < timeout_rate:
            return "info"
        if self.random.random() < 0.05:
            return "fail"
        return "ok"

    def _invoke(self, process: int, running: dict[int, tuple[str, str, int | None]], names: list[str], session: object):
        key = self.random.choice(names)
        value = None
        f = "read"
        if self.random.random() < 0.45:
            f = "write"
            value = self.next_value
            self.next_value += 1
        running[process] = f, key, value
        self._emit(process, "invoke", f, key, value, session)

    def _emit(self, process: int, kind: str, f: str, key: str, value: int | None, session: object) -> None:
        index = len(self.events)
        time_ns = index * 10**6
        op = Op(index=index, time=time_ns, process=process, type=kind, f=f, key=key, value=value, session=session)
        self.events.append(op)

    def _add_versions(self, start: int, log: list[tuple[str, int]], versions: str) -> None:
        """Add versions to the events, now that the log is complete."""
        if versions == "none":
            return
        place: dict[object, int] = {}
        for number, (key, value) in enumerate(log):
            earlier = log[:number]
            if versions == "key":
                earlier = [name for name, _ in earlier if name == key]
            place[value] = len(earlier) + 1
        for index in range(start, len(self.events)):
            op = self.events[index]
            if op.type == "ok":
                version = (1, place.get(op.value, 0))
                self.events[index] = replace(op, version=version)
