"""The coverage requirement of a rolling upgrade: every node was upgraded, and both versions served together."""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

import numpy as np

from splitbrain.harness.health.recorded_run import (
    CoverageRequirement,
    RecordedRun,
    Rows,
)
from splitbrain.history.operations import UNKNOWN_NODE
from splitbrain.observations.final_responses import (
    served_concurrently,
)
from splitbrain.verdicts.result import CoverageGap

VERSION_FAILURES_MIN: Final = 5
"""How many operations must fail at the nodes of one version before the versions count as incompatible."""


def _need_every_node_upgraded(run: RecordedRun) -> Iterator[CoverageGap]:
    untouched = []
    for node in run.plan.node_names():
        upgrade = run.upgrades.get(node)
        if upgrade is None or upgrade.started_ns is None:
            untouched.append(node)
        elif upgrade.step == "refuted":
            yield CoverageGap(
                f"After its upgrade, {node} reported the version {upgrade.new}.",
                "Check which version the image contains.",
            )
        elif upgrade.step != "confirmed":
            yield CoverageGap(f"{node} never responded after its upgrade.", "Look at its log.")
    if untouched:
        yield CoverageGap(f"The upgrade never reached {', '.join(untouched)}.", "Raise --time-limit.")


def _need_service_with_mixed_versions(run: RecordedRun) -> Iterator[CoverageGap]:
    starts_ns = [upgrade.started_ns for upgrade in run.upgrades.values() if upgrade.started_ns is not None]
    if len(starts_ns) < 2:
        return
    operations = run.operations
    mixed = (operations.invoke_ns > min(starts_ns)) & (operations.response_ns < max(starts_ns))
    if not np.any(run.served & mixed):
        yield CoverageGap("No operation succeeded while the nodes ran different versions.", "Raise --time-limit.")
    elif _have_versions_served_concurrently(run, min(starts_ns)):
        yield from _find_isolated_versions(run)


def _have_versions_served_concurrently(run: RecordedRun, until_ns: int) -> bool:
    """If only the leader responds, the responses cannot show whether the versions are compatible."""
    if run.only_leader_answers:
        return False
    rows = run.served & (run.operations.response_ns < until_ns)
    successes = [run.history.events[index] for index in run.operations.completion[rows].tolist()]
    return served_concurrently([op for op in successes if op.node])


def _find_isolated_versions(run: RecordedRun) -> Iterator[CoverageGap]:
    """Versions that cannot talk to each other still serve, on the side that has the leader.

    So there must be one stage of the upgrade, between the starts of two nodes, in which both versions serve.
    """
    operations = run.operations
    starts = [(upgrade.started_ns, upgrade.node) for upgrade in run.upgrades.values() if upgrade.started_ns is not None]
    has_node = operations.node != UNKNOWN_NODE
    at_new_version = np.zeros(len(operations), dtype=bool)
    failing_version = ""
    for (begin_ns, node), (end_ns, _) in pairwise(sorted(starts)):
        at_new_version |= run.select_node(node)
        in_stage = has_node & (operations.invoke_ns > begin_ns) & (operations.invoke_ns < end_ns)
        sent_to = {"new": in_stage & at_new_version, "old": in_stage & ~at_new_version}
        idle_versions = [version for version, rows in sent_to.items() if not np.any(run.served & rows)]
        if not idle_versions:
            return
        if len(idle_versions) == 1:
            [version] = idle_versions
            rejection_count = np.count_nonzero(sent_to[version] & _select_undisturbed(run, node))
            if rejection_count >= VERSION_FAILURES_MIN:
                failing_version = version

    detail = "The old and the new version never served requests together"
    if failing_version:
        advice = "Look at the logs: the versions may be incompatible."
        yield CoverageGap(
            f"{detail}: without any fault, the nodes of the {failing_version} version served nothing.", advice
        )
    else:
        yield CoverageGap(f"{detail}.", is_tolerated=True, caveat="the versions were not seen to work together")


def _select_undisturbed(run: RecordedRun, node: str) -> Rows:
    """The operations that began outside all faults, after this node had come back and before the next one stopped."""
    invoke_ns = run.operations.invoke_ns
    back_ns = run.upgrades[node].answered_ns
    if back_ns is None:
        return np.zeros(len(invoke_ns), dtype=bool)
    rows: Rows = invoke_ns > back_ns
    for upgrade in run.upgrades.values():
        if upgrade.stopping_ns is not None and upgrade.stopping_ns > back_ns:
            rows &= invoke_ns < upgrade.stopping_ns
    for fault in run.faults:
        stop_ns = fault.stop_ns or math.inf
        rows &= (invoke_ns < fault.start_ns) | (invoke_ns > stop_ns)
    return rows


UPGRADED: Final = CoverageRequirement(
    needs=(_need_every_node_upgraded, _need_service_with_mixed_versions),
    describe=lambda _run: "Every node was upgraded and responded afterwards.",
)
