"""The server lifecycle: time limits for startup, recovery and shutdown, and how to recognize a crash.

    start ──start_s──▶ ready ── faults ──▶ healed ──recover_s──▶ ready        stop ──stop_s──▶ exited

A system's file declares it as `System.lifecycle`, and `OPTIONS` change it in a plan. Readiness comes from
`System.status` or `--ready-command`.

Exceeding an explicit limit is a violation. Without one, the run waits for a default time. If that is
not enough, the run is untested, and names the option to raise.
"""

from __future__ import annotations

import math
import re
import warnings
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from splitbrain.base.errors import PlanError
from splitbrain.interfaces.conditions import CLOCK_FAULTS, FAULTS, Condition
from splitbrain.interfaces.protocols import Option
from splitbrain.observations.servers import Limit, LimitName
from splitbrain.plan.flags import format_flag

DEFAULT_LIMITS_S: Final[Mapping[LimitName, float]] = {"start": 60.0, "recovery": 15.0, "stop": 30.0}
"""The default timeouts, used where no limit is set."""
DEFAULT_GRACE_S: Final = 60.0
"""How long a run waits for a server after the final reads, if no limit is set for a recovery."""
ESTIMATED_STOP_S: Final = 5.0
"""How long a run waits for a stop if the limits are estimates. Such products survive a kill."""
RUN_S_MIN: Final = 30.0
LIMIT_S_MAX: Final = 86_400
STATUSES: Final = range(256)
HAS_PROCESSES: Final = Condition("an environment that monitors the server processes", lambda run: run.has_processes)
CAN_STOP_SERVERS: Final = Condition(
    "real servers that splitbrain can stop", lambda run: run.has_processes and not run.is_simulated
)


def _build_time_option(name: str, summary: str, applies: Condition | None = None) -> Option:
    return Option(
        name, 0.0, f"{summary}; 0: the system's", minimum=0, maximum=LIMIT_S_MAX, metavar="TIME", applies=applies
    )


NORMAL_EXITS: Final = Option(
    "normal_exits",
    "",
    "allowed exit statuses, such as 0,75, or any; the server is restarted",
    separator=",",
    applies=HAS_PROCESSES,
)
OPTIONS: Final = (
    _build_time_option("start_limit", "time limit for a new cluster to become ready"),
    _build_time_option("recovery_limit", "time limit for reads and writes to recover after each fault"),
    _build_time_option("stop_limit", "time limit for a graceful shutdown", CAN_STOP_SERVERS),
    _build_time_option("election_time", "time that faults wait for a new leader", FAULTS),
    Option("elects", True, "false if there is no automatic failover", applies=FAULTS),
    Option(
        "max_clock_skew",
        0.0,
        "largest clock offset that faults may cause, such as 500ms; 0: no limit",
        minimum=0,
        maximum=LIMIT_S_MAX,
        metavar="TIME",
        applies=CLOCK_FAULTS,
    ),
    Option("converges", True, "false if replicas may diverge permanently; disables replica audits"),
    NORMAL_EXITS,
    Option("crash_log", "", "regular expression for additional log lines that indicate a crash", applies=HAS_PROCESSES),
    Option(
        "harmless_log", "", "regular expression for log lines to exclude from crash detection", applies=HAS_PROCESSES
    ),
)
"""The options that every system has. A plan stores only those that it sets."""


@dataclass(frozen=True, kw_only=True)
class Lifecycle:
    """A system's time limits, allowed exit statuses and crash patterns. Times are in seconds.

    Attributes:
        start_s: The limit from the start of all nodes until the cluster is ready; None if none is set.
        recover_s: The limit from a heal until reads and writes work. After the last, the cluster must be ready too.
        stop_s: The limit from the stop signal until a server has exited. Then it is killed.
        are_estimates: Whether the limits are guesses, which a busy machine may exceed, and not what the system
            guarantees. Then only an outage far longer than both `recover_s` and `start_s` is a violation.
        elect_s: How long it takes until a new leader serves after the old one is gone. It sets the pace of faults.
        elects: Whether it fails over automatically. If not, a run does not wait for a failover, or require one.
        may_lose_majority: Whether it recovers automatically after losing a majority. If not, faults affect one node
            at a time. A hunt then uses no fault scenarios, and keeps the pause of the system's `defaults`.
        converges: Whether its replicas hold the same data once they have caught up (`runs/audit.py`).
        normal_exits: Exit statuses with which a server may exit on its own. The harness restarts it. Any other exit
            is a violation (`harness/health/exits.py`).
        crash_log: Regular expression of log lines that mean a crash, besides the reports of common runtimes.
        harmless_log: Regular expression of log lines to exclude from crash detection.
        planned: The limits that a plan has set. They are never estimates.
    """

    start_s: float | None = None
    recover_s: float | None = None
    stop_s: float | None = None
    are_estimates: bool = False
    elect_s: float = 5.0
    elects: bool = True
    may_lose_majority: bool = True
    converges: bool = True
    normal_exits: Collection[int] = ()
    crash_log: str = ""
    harmless_log: str = ""
    planned: frozenset[LimitName] = frozenset()

    @property
    def start(self) -> Limit:
        return self._build_limit("start", self.start_s)

    @property
    def recovery(self) -> Limit:
        return self._build_limit("recovery", self.recover_s)

    @property
    def stop(self) -> Limit:
        if self.stop_s is None and self.are_estimates:
            return self._build_limit("stop", ESTIMATED_STOP_S)
        return self._build_limit("stop", self.stop_s)

    @property
    def grace_s(self) -> float:
        """The grace period after the final reads for a server that has not recovered in time."""
        if self.recovery.kind == "set":
            return 0.0
        if self.recovery.kind == "estimate":
            return max(self.start.seconds, self.recovery.seconds)
        return max(self.start.seconds, DEFAULT_GRACE_S)

    @property
    def run_s(self) -> float:
        """The default length of a run: three elections and a recovery, rounded up to tens of seconds.

        A scenario waits for an election for at most a third of the run (`faults/schedule/pacing.py`).

        >>> Lifecycle().run_s, Lifecycle(elect_s=8, recover_s=75).run_s
        (30.0, 100.0)
        """
        needed_s = 3 * self.elect_s + self.recovery.seconds
        return max(RUN_S_MIN, 10.0 * math.ceil(needed_s / 10))

    def with_options(self, options: Mapping[str, Any]) -> Lifecycle:
        """Apply a plan's `OPTIONS`. Its times replace these; its exit statuses and patterns are added to these.

        Raises:
            PlanError: An exit status or a pattern is malformed.

        >>> Lifecycle(recover_s=10, are_estimates=True).with_options({"recovery_limit": 90.0}).recovery
        Limit(name='recovery', seconds=90.0, kind='set')
        """
        normal_exits = self.normal_exits
        if statuses := options.get("normal_exits"):
            normal_exits = frozenset({*normal_exits, *_parse_statuses(statuses)})
        return replace(
            self,
            start_s=options.get("start_limit") or self.start_s,
            recover_s=options.get("recovery_limit") or self.recover_s,
            stop_s=options.get("stop_limit") or self.stop_s,
            elect_s=options.get("election_time") or self.elect_s,
            elects=self.elects and options.get("elects", True),
            converges=self.converges and options.get("converges", True),
            normal_exits=normal_exits,
            crash_log=_add_pattern(self.crash_log, "crash_log", options),
            harmless_log=_add_pattern(self.harmless_log, "harmless_log", options),
            planned=self.planned | {name for name in DEFAULT_LIMITS_S if options.get(f"{name}_limit")},
        )

    def _build_limit(self, name: LimitName, seconds: float | None) -> Limit:
        if seconds is None:
            return Limit(name=name, seconds=DEFAULT_LIMITS_S[name], kind="default")
        if self.are_estimates and name not in self.planned:
            return Limit(name=name, seconds=seconds, kind="estimate")
        return Limit(name=name, seconds=seconds, kind="set")


def _parse_statuses(text: str) -> Collection[int]:
    if text == "any":
        return STATUSES
    words = text.replace(",", " ").split()
    if not all(word.isdecimal() and len(word) <= 3 and int(word) in STATUSES for word in words):
        raise PlanError(f"--normal-exits must be numbers from 0 to 255, such as 0,75, or any; not {text!r}.")
    return frozenset(map(int, words))


def _add_pattern(pattern: str, option: str, options: Mapping[str, Any]) -> str:
    """Return a pattern that also matches what the option's does."""
    added = options.get(option)
    if not added:
        return pattern
    group = f"(?:{added.removeprefix('(?i)')})"  # case is ignored anyway, and such a flag cannot stand in a group
    try:
        with warnings.catch_warnings(action="error"):  # such as that [[:alpha:]] does not mean a letter here
            re.compile(added.encode())
            matches_any_line = re.search(group.encode(), b"") is not None
    except (re.error, OverflowError, RecursionError, ValueError, Warning) as error:
        problem = error.msg if isinstance(error, re.error) else error
        raise PlanError(
            f"{format_flag(option)} must be a regular expression, not {added[:200]!r}: {problem}."
        ) from error
    if matches_any_line:
        raise PlanError(f"{format_flag(option)} {added!r} matches an empty line, so it would match every line.")
    if pattern.endswith(group):  # a test's system may be resolved again
        return pattern
    return f"{pattern}|{group}" if pattern else group
