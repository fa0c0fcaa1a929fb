"""Builds one row for each guarantee, for `decide`. This is the only place that says whether a guarantee was tested.

    ✓ linearizability   All 6 keys are linearizable.
    ✗ read-your-writes  2,535 violations in 4,546 reads.
    – durability        Not checked.

A guarantee is tested if a checker checked it, or a stronger one. A session guarantee needs its own checker, and a read
that had an obligation (`Verdict.obligations`). If clients use several nodes, that read must have gone to another node,
unless the user declared that only the leader serves reads.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from splitbrain.base.words import format_count
from splitbrain.harness.health.activity import REPLICA_READS
from splitbrain.verdicts.anomalies import describe_count_limit, explain_unclear, sort_worst_first
from splitbrain.verdicts.hierarchy import (
    OBJECTS,
    OF_SESSIONS,
    find_covering,
    format_options_to_test,
    is_tested_by,
    level_of,
)
from splitbrain.verdicts.result import Finding, GuaranteeRow, RowOutcome
from splitbrain.verdicts.verdict import NO_READS_CHECKED, Verdict

if TYPE_CHECKING:
    from splitbrain.harness.health.recorded_run import RecordedRun

_ORDER: Final = {name: position for position, name in enumerate(OBJECTS)}


class _Wording(NamedTuple):
    """The operation that gives a read an obligation, and what a session must do for that."""

    cause: str
    steps: str


_WORDINGS: Final = {
    "read-your-writes": _Wording("a write", "read a key after its own write was acknowledged"),
    "monotonic-reads": _Wording("a read", "read a written key twice"),
    "monotonic-writes": _Wording("a write", "wrote twice before a read of the second key"),
    "writes-follow-reads": _Wording("a write", "read a written key, and then wrote a key that was read"),
}
_USUAL_WORDING: Final = _Wording("a related operation", "read a written key that it had used before")


class Scope(NamedTuple):
    """What a run or a check was meant to test.

    Attributes:
        named: The guarantees that the user named.
        omitted: The guarantees that the workload usually checks, and that the user left out.
        run: None for a history file.
    """

    named: Sequence[str] = ()
    omitted: Sequence[str] = ()
    run: RecordedRun | None = None


def build_rows(verdicts: Sequence[Verdict], findings: Sequence[Finding], scope: Scope) -> list[GuaranteeRow]:
    """List the named guarantees, then the others that were checked, then those that were left out."""
    by_name: dict[str, list[Verdict]] = {name: [] for name in scope.named}
    for name, verdict in _list_checked(verdicts, scope.named):
        by_name.setdefault(name, []).append(verdict)

    rows = []
    for name, own in by_name.items():
        stronger = [v for v in verdicts if v.role == "guarantee" and is_tested_by(name, v.guarantees, v.level)]
        # The violation of a stronger guarantee says nothing about a weaker one.
        deciding = own or [v for v in stronger if v.answer != "invalid" or find_covering(list(v.guarantees), [name])]
        if deciding:
            worst, *_ = sort_worst_first(sorted(deciding, key=lambda each: bool(explain_unclear(each, findings))))
            rows.append(_build_row(name, worst, findings, scope.run))
        else:
            detail = f"Checked only as a part of {stronger[0].checker}." if stronger else "Not checked."
            advice = f"Test {name} in another run, with {format_options_to_test(name)}."
            rows.append(GuaranteeRow(guarantee=name, outcome="untested", detail=detail, advice=advice))

    # Without names, any guarantee will do, except durability, which only accompanies the one that a workload is for.
    is_vacuous = all(row.outcome == "untested" or row.guarantee == "durability" for row in rows)
    required = scope.named or (by_name if is_vacuous else ())
    omitted = [name for name in scope.omitted if name not in by_name]
    rows += [GuaranteeRow(guarantee=name, outcome="untested", detail="Not checked.") for name in omitted]
    return [replace(row, is_required=row.guarantee in required) for row in rows]


def _list_checked(verdicts: Sequence[Verdict], named: Sequence[str]) -> Iterator[tuple[str, Verdict]]:
    """Yield each guarantee with the verdict, or the part of one, that is about it."""
    for verdict in verdicts:
        if verdict.checker not in named and not _gets_row(verdict):
            continue
        parts = {}
        if verdict.answer != "unknown":  # the parts of a withdrawn verdict still have their answers
            parts = {guarantee: part for part in verdict.parts for guarantee in part.guarantees}
        included = [name for name in named if name in parts or name in verdict.guarantees]
        for name in dict.fromkeys([*_name_rows(verdict, named), *included]):
            yield name, replace(parts.get(name, verdict), obligations=verdict.obligations, caveat=verdict.caveat)


def _name_rows(verdict: Verdict, named: Sequence[str]) -> list[str]:
    if verdict.checker in named:  # one row for "pram", and not also for its three parts
        return [verdict.checker]
    if verdict.level:  # the plan may name it by a synonym, such as "PL-SI"
        return [name for name in named if level_of(name) == level_of(verdict.level)] or [verdict.level]
    if not verdict.guarantees:  # such as "log-pattern"
        return [verdict.checker]
    return sorted(verdict.guarantees, key=lambda name: (_ORDER.get(name, len(_ORDER)), name))


def _gets_row(verdict: Verdict) -> bool:
    """Whether a verdict gets a row. A check of the run itself, such as of its logs, does only if it did not pass."""
    if verdict.answer == "valid":
        return bool(verdict.guarantees)
    return verdict.answer == "invalid" or verdict.role == "guarantee"


def _build_row(name: str, verdict: Verdict, findings: Sequence[Finding], run: RecordedRun | None) -> GuaranteeRow:
    def build(outcome: RowOutcome, detail: str, advice: str = "") -> GuaranteeRow:
        return GuaranteeRow(guarantee=name, outcome=outcome, detail=detail, checker=verdict.checker, advice=advice)

    answer = verdict.guarantees.get(name, verdict.answer)
    if answer == "invalid":
        if reason := explain_unclear(verdict, findings):
            return build("inconclusive", f"Unclear, because {reason}. The checker says: {verdict.summary}")
        limit = describe_count_limit(verdict)
        detail = f"{verdict.summary} {limit.capitalize()}." if limit else verdict.summary
        return build("violation", detail + _describe_routing(name, run))
    if answer == "unknown":
        return build("inconclusive", verdict.reason or verdict.summary)
    if verdict.caveat == NO_READS_CHECKED:
        detail = "Not tested. On registers, this guarantee alone constrains no read."
        return build("untested", detail, "Add monotonic-reads to --check.")

    # A name that only stands for several guarantees, such as "sessions", needs each of them.
    for guarantee in [name] if name in verdict.obligations else verdict.obligations:
        obligations = verdict.obligations[guarantee]
        cause, steps = _WORDINGS.get(guarantee, _USUAL_WORDING)
        if not obligations.reads:
            return build("untested", f"Not tested. No session {steps}.", _advise_on_obligations(steps, run))
        if run is not None and run.may_read_replicas and not obligations.on_other_node:
            detail = f"Not tested. No session was seen to move to another replica between {cause} and a read."
            return build("untested", detail, _advise_on_replicas(run).rstrip())
    # A session also changes nodes if followers forward its writes, while only the leader serves reads.
    if verdict.obligations and run is not None and run.may_read_replicas and (nodes := run.unread_replicas):
        detail = f"Not tested. Every read at {', '.join(nodes)} failed, and only one node at a time served reads."
        return build("untested", detail, _advise_on_replicas(run).rstrip())
    if name in verdict.obligations and run is not None:
        return build("valid", _describe_obligations(name, verdict, run))
    is_direct = name == verdict.checker or name in verdict.guarantees or level_of(name)
    detail = verdict.summary if is_direct else f"Follows from {verdict.level or verdict.checker}."
    if name == "durability" and run is not None and _has_spared_the_leader(run):
        return build("valid", f"{detail} The leader was never killed or replaced.")
    return build("valid", detail)


def _has_spared_the_leader(run: RecordedRun) -> bool:
    """Whether a fixed leader ran throughout, so that even writes that it keeps only in memory survived."""
    if not run.has_fixed_leader or run.changes_of_leader != 0 or run.servers is None:
        return False
    restarted = {server_exit.node for server_exit in run.exits}
    for fault in run.faults:
        if fault.facts.crashes:
            restarted.update(fault.nodes or run.plan.node_names())  # a custom fault may name no node
    return restarted.isdisjoint(run.servers.leaders)


def _describe_routing(name: str, run: RecordedRun | None) -> str:
    """Say that sessions moved between nodes, if they did. A user who gave only a URL may not expect that."""
    if run is None or name not in OF_SESSIONS or not {"client", "read"} <= run.plan.options.keys():
        return ""
    has_moved = run.plan.workload == "session" and run.may_read_replicas and len(run.answering) > 1
    return f" Sessions moved between nodes (--read {run.plan.options['read']})." if has_moved else ""


def _describe_obligations(name: str, verdict: Verdict, run: RecordedRun) -> str:
    obligations = verdict.obligations[name]
    cause, _ = _WORDINGS.get(name, _USUAL_WORDING)
    if not obligations.on_other_node:
        return f"Checked {format_count(obligations.reads, 'read')} after {cause}; none went to another replica."
    checked = f"Checked {format_count(obligations.on_other_node, 'read')} after {cause}"
    if run.servers is not None and run.servers.are_nodes_assumed:
        return f"{checked}. The client does not report whether another replica responded."
    return f"{checked} on another node."


def _advise_on_obligations(steps: str, run: RecordedRun | None) -> str:
    if run is None:
        return "If a field identifies the sessions, add --names session=FIELD. Otherwise record more of each session."
    if run.plan.workload != "session":
        return "Use -w session."
    return f"Record a history in which one session {steps}."


def _advise_on_replicas(run: RecordedRun) -> str:
    declaration = "If only the leader serves reads, declare that with --only-leader-answers true."
    if run.plan.options.get("read") in REPLICA_READS:
        declaration = ""
    if not run.answering:
        return f"Let the client report the node that responded. {declaration}"
    if run.plan.workload != "session":
        return f"Use -w session, whose clients move between nodes. {declaration}"
    if "read" in run.plan.options:
        return f"Choose a value of --read that uses the replicas. {declaration}"
    return f"Use a --client program that reads from the node that each request names. {declaration}"
