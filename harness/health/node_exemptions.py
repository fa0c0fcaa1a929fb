"""The type of an exemption, and the exemptions that let a server exit, stay down or fail a probe.

Stopping is the right response to a disk that fails, to damaged files, to a lack of memory, and to being removed from
the cluster. That is not an anomaly, and a run must know it while it waits for its servers. So `NODE_SOURCES` need
only the faults and the exits so far. The exemptions for what checkers find are in `harness/analysis/exemptions.py`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, Literal

from splitbrain.base.words import join_words
from splitbrain.history.functions import ACCESSES
from splitbrain.observations.faults import FaultWindow
from splitbrain.observations.servers import CLUSTER, ServerExit
from splitbrain.plan import Plan
from splitbrain.plan.groups import number_nodes

SERVER_EXIT: Final = "server-exit"
SERVER_NOT_BACK: Final = "server-not-back"
"""The names of the two anomaly types that `NODE_SOURCES` are about."""
END_OF_RUN: Final = math.inf
GRACE_S: Final = 5.0
"""How long after the healing a server that ran into temporary damage may take to exit."""


@dataclass(frozen=True, kw_only=True)
class Exemption:
    """A rule under which some anomalies do not count as bugs.

    Attributes:
        reason: A clause, such as "no system guarantees anything after corrupt-1".
        effect: "expected": the system may do this. "unclear": neither a bug nor a pass, so the run is untested.
        kinds: The names of the anomalies that it covers; None for all.
        keys: Their `Anomaly.key`, which is the node in an anomaly of a server; None for all.
        from_ns, until_ns: It covers the anomalies that are proven in this range, which includes both ends.
    """

    reason: str
    effect: Literal["expected", "unclear"] = "expected"
    kinds: Collection[str] | None = None
    keys: Sequence[Any] | None = None
    from_ns: int = 0
    until_ns: float = END_OF_RUN

    def covers(self, kind: str, key: Any, proven_ns: float) -> bool:
        """Whether an anomaly lies in its scope and in its time range."""
        is_in_scope = (self.kinds is None or kind in self.kinds) and (self.keys is None or key in self.keys)
        return is_in_scope and self.from_ns <= proven_ns <= self.until_ns


def pick_exemption(exemptions: Iterable[Exemption]) -> Exemption | None:
    """Pick the one that decides among several that apply: "expected" before "unclear", and then the earliest."""
    return min(exemptions, key=lambda each: (each.effect == "unclear", each.from_ns, each.reason), default=None)


def to_ns(seconds: float) -> int:
    """Convert the time of an exit, an audit or a slow stop."""
    return round(seconds * 1e9)


# ── questions ────────────────────────────────────────────────────────────────────────────────────────────────────────


def find_exit_exemption(server_exit: ServerExit, faults: Sequence[FaultWindow]) -> str:
    """Return why a server was allowed to exit, as in "after disk-full-2 began"; "" if it was not."""
    exemptions = _list_node_exemptions(faults, [server_exit])
    exemption = pick_exemption(each for each in exemptions if _covers_exit(each, server_exit))
    return "" if exemption is None else exemption.reason


def may_stay_down(node: str, faults: Sequence[FaultWindow], exits: Sequence[ServerExit] = ()) -> bool:
    """Whether this node need not serve at the end. Nor need one that was allowed to exit and was not restarted."""
    if any(each.covers(SERVER_NOT_BACK, node, END_OF_RUN) for each in _list_node_exemptions(faults, exits)):
        return True
    final_exits = [each for each in exits if each.node == node and each.back_s is None and not each.is_normal]
    return any(find_exit_exemption(server_exit, faults) for server_exit in final_exits)


def find_probe_exemption(
    probe: str, node: str, plan: Plan, faults: Sequence[FaultWindow], exits: Sequence[ServerExit]
) -> Exemption | None:
    """Return the exemption for a probe that fails on a node or on the CLUSTER; None if the probe must pass.

    Damage to a minority makes a cluster-wide outage only unclear. The other nodes could serve, but few systems
    guarantee that a leader with a damaged disk steps down.
    """
    down = [name for name in plan.all_node_names() if may_stay_down(name, faults, exits)]
    reason = f"{join_words(down)} may stay down after the faults" if down else ""
    if node in down:
        return Exemption(reason=reason)
    if probe not in ACCESSES:
        return Exemption(reason=reason) if down and node == CLUSTER else None
    if leaves_no_majority(down, plan):
        return Exemption(reason=reason)
    if down and node == CLUSTER:
        return Exemption(reason=reason, effect="unclear")
    damaging = [fault for fault in faults if fault.facts.damage in ("until restarted", "permanent")]
    if damaging and probe == "writes":
        return Exemption(reason=f"a cluster may turn read-only after {damaging[0].id}", effect="unclear")
    return None


def leaves_no_majority(lost: Collection[str], plan: Plan) -> bool:
    """Whether at most half of the replicas, or of the nodes of a group, remain without the lost ones."""
    sets = [plan.node_names(), *number_nodes(plan.list_groups(), plan.nodes).values()]
    return any(2 * sum(node in lost for node in nodes) >= len(nodes) for nodes in sets)


def _list_node_exemptions(faults: Sequence[FaultWindow], exits: Sequence[ServerExit]) -> list[Exemption]:
    return [exemption for source in NODE_SOURCES for exemption in source(faults, exits)]


def _covers_exit(exemption: Exemption, server_exit: ServerExit) -> bool:
    return exemption.covers(SERVER_EXIT, server_exit.node, to_ns(server_exit.noticed_s))


# ── sources ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def _lasting_damage(faults: Sequence[FaultWindow], _exits: Sequence[ServerExit]) -> Iterator[Exemption]:
    """Exempt the servers that a fault may have damaged. If it voids all guarantees, replication can spread that."""
    for fault in faults:
        facts = fault.facts
        if facts.voids_guarantees or facts.damage == "permanent" or (facts.damage != "none" and fault.stop_ns is None):
            yield _since(fault, (SERVER_EXIT, SERVER_NOT_BACK), None if facts.voids_guarantees else fault.nodes)


def _exits_under_healed_damage(faults: Sequence[FaultWindow], exits: Sequence[ServerExit]) -> Iterator[Exemption]:
    """A restart on a repaired disk ends the exemption; a restart to rejoin the cluster does not."""
    for fault in faults:
        damage = fault.facts.damage
        if damage in ("none", "permanent") or fault.stop_ns is None:
            continue
        lasts = damage == "until restarted" and not fault.is_unmet
        end_ns = END_OF_RUN if lasts else fault.stop_ns + to_ns(GRACE_S)
        for node in fault.nodes:
            starts_ns = [to_ns(server_exit.started_s) for server_exit in exits if server_exit.node == node]
            until_ns = end_ns if damage == "while recovering" else min(end_ns, _until_restart(fault, starts_ns))
            yield _since(fault, (SERVER_EXIT,), (node,), until_ns)


def _rejections_until_restart(faults: Sequence[FaultWindow], exits: Sequence[ServerExit]) -> Iterator[Exemption]:
    """Allow a server to reject requests from a failed disk write until its next start."""
    for fault in faults:
        if fault.facts.damage != "until restarted":
            continue
        for node in fault.nodes:
            starts_ns = [to_ns(each.back_s) for each in exits if each.node == node and each.back_s is not None]
            starts_ns += [each.healing_ns for each in faults if each.facts.effect == "kills" and node in each.nodes]
            starts_ns += [each.start_ns for each in faults if each.facts.effect == "restarts" and node in each.nodes]
            yield _since(fault, (SERVER_NOT_BACK,), (node,), _until_restart(fault, starts_ns))


def _explained_exits(_faults: Sequence[FaultWindow], exits: Sequence[ServerExit]) -> Iterator[Exemption]:
    """Exempt an exit that follows an observed disk failure, or whose status the system declares as normal."""
    for server_exit in exits:
        if server_exit.has_bad_disk or server_exit.is_normal:
            yield Exemption(
                reason="after its disk had failed" if server_exit.has_bad_disk else "as the system declares",
                kinds=(SERVER_EXIT,),
                keys=(server_exit.node,),
                from_ns=to_ns(server_exit.noticed_s),
                until_ns=to_ns(server_exit.noticed_s),
            )


def _since(
    fault: FaultWindow, kinds: Collection[str], nodes: Sequence[str] | None, until_ns: float = END_OF_RUN
) -> Exemption:
    reason = f"after {fault.id} began"
    return Exemption(reason=reason, kinds=kinds, keys=nodes, from_ns=fault.start_ns, until_ns=until_ns)


def _until_restart(fault: FaultWindow, starts_ns: Iterable[int]) -> float:
    """Return the last time before the first of these starts that came once the healing had begun."""
    return min((start_ns - 1 for start_ns in starts_ns if start_ns >= fault.healing_ns), default=END_OF_RUN)


NODE_SOURCES: Final = (_lasting_damage, _exits_under_healed_damage, _rejections_until_restart, _explained_exits)
