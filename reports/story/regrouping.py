"""Searches the history for anomalies that are easier to understand than what the checkers report.

A checker reports what its algorithm trips over, such as a cycle of transactions. The same history often shows something
simpler: an appended value that is gone (`lists.py`), a lock with two holders (`locks.py`), or a deleted value that came
back (`kv_reads.py`). This module runs those searches, and changes the groups of anomalies to match.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from splitbrain.harness.history import History
from splitbrain.harness.verdicts.anomalies import find_kind, list_anomalies
from splitbrain.harness.verdicts.guarantees import TRANSACTIONS
from splitbrain.harness.verdicts.result import Result
from splitbrain.harness.verdicts.verdict import AnomalyKind
from splitbrain.reports.story.examples import AnomalyExample
from splitbrain.reports.story.groups import OPS_MAX, with_parts
from splitbrain.reports.story.kinds import LOCK_ORDER, LOST_APPEND, MISSED_APPEND, with_count
from splitbrain.reports.story.kv_reads import explain_gets
from splitbrain.reports.story.lists import find_missing_appends
from splitbrain.reports.story.locks import find_double_holders
from splitbrain.reports.story.structure import AnomalyGroup, NodeRow


def regroup(
    groups: Sequence[AnomalyGroup], result: Result, history: History, nodes: Mapping[str, NodeRow]
) -> tuple[list[AnomalyGroup], dict[str, Sequence[AnomalyExample]]]:
    """Return the new groups, and the examples that the searches found, by the name of their group."""
    if history.header.order == "session":
        return list(groups), {}  # the searches need an order between the events of different clients
    search = _ExampleSearch(groups, result, history, nodes)
    search.add_missing_appends()
    search.recount_lock_holders()
    search.split_off_explained_gets()
    return search.groups, search.examples


class _ExampleSearch:
    """Holds the groups and the examples, which each search changes in turn."""

    def __init__(
        self, groups: Sequence[AnomalyGroup], result: Result, history: History, nodes: Mapping[str, NodeRow]
    ) -> None:
        self.groups = list(groups)
        self.examples: dict[str, Sequence[AnomalyExample]] = {}
        self._result = result
        self._history = history
        self._nodes = nodes

    def add_missing_appends(self) -> None:
        """Put groups of lost and of missed appends first, if transactions broke strict serializability."""
        broken = [verdict for verdict in self._result.verdicts if verdict.guarantees.get(TRANSACTIONS) == "invalid"]
        if not broken or self._history.header.level not in ("", "strict-serializable"):
            return
        appends = find_missing_appends(self._history)
        if appends is None:
            return
        for kind, examples in ((MISSED_APPEND, appends.missed), (LOST_APPEND, appends.gone)):
            if examples:
                self.examples[kind.name] = examples
                group = AnomalyGroup(
                    name=kind.name,
                    guarantee="strict-serializable",
                    checker=broken[0].checker,
                    promises=("strict-serializable", TRANSACTIONS),
                )
                self.groups.insert(0, self._recount(group, kind, examples, total=appends.total))

        # That a client missed its own append says more than that some client missed one.
        missed_own_writes = self._find_group("missed-own-write")
        if missed_own_writes is not None and self.groups[0].name == MISSED_APPEND.name:
            self.groups.remove(missed_own_writes)
            self.groups.insert(0, missed_own_writes)

    def recount_lock_holders(self) -> None:
        """Count only the grants that overlap. If there are none, say that the grants are merely out of order."""
        for position, group in enumerate(self.groups):
            if group.name != "two-holders":
                continue
            examples = find_double_holders(self._history.operations, group.keys or (None,))
            self.examples[group.name] = examples
            if examples:
                kind = find_kind(group.name, group.guarantee, self._result.verdicts)
                self.groups[position] = self._recount(group, kind, examples)
            else:
                self.groups[position] = with_count(group, LOCK_ORDER, group.count, at_least=group.at_least)

    def split_off_explained_gets(self) -> None:
        """Move the gets of a key-value store that a simple rule explains into groups of their own, which come first."""
        general = self._find_group("non-linearizable")
        if self._history.header.model != "kv" or general is None:
            return
        anomalies = [
            finding.anomaly for finding in list_anomalies(self._result) if finding.anomaly.name == general.name
        ]
        examples_by_kind: dict[AnomalyKind, list[AnomalyExample]] = {}
        for kind, example in explain_gets(self._history, anomalies):
            examples_by_kind.setdefault(kind, []).append(example)

        new_groups = []
        for kind, examples in examples_by_kind.items():
            self.examples[kind.name] = examples
            new_groups.append(self._recount(general, kind, examples))
        unexplained_count = general.count - sum(group.count for group in new_groups)
        if unexplained_count > 0:
            kind = find_kind(general.name, general.guarantee, self._result.verdicts)
            new_groups.append(with_count(general, kind, unexplained_count, at_least=general.at_least))
        self.groups.remove(general)
        self.groups = new_groups + self.groups

    def _find_group(self, name: str) -> AnomalyGroup | None:
        return next((group for group in self.groups if group.name == name), None)

    def _recount(
        self, group: AnomalyGroup, kind: AnomalyKind, examples: Sequence[AnomalyExample], total: int = 0
    ) -> AnomalyGroup:
        """Return the group with these examples as its anomalies."""
        decisive = [(example.missed or example.decisive).index for example in examples]
        keys = tuple(dict.fromkeys(key for example in examples for key in example.keys))
        group = with_count(group, kind, len(examples), total)
        group = replace(group, keys=keys or group.keys, ops=tuple(decisive[:OPS_MAX]))
        return with_parts(group, kind, self._history.operations, decisive, self._nodes, self._result.duration_ns)
