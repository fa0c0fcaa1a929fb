"""Decides session guarantees for a trace, from the cheapest method to the most expensive.

reads with known writes    `likely_order`, else `exact`
ambiguous reads            `counters.guess_logs`, else `bounds`, else `attribution`
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np

from splitbrain.base.deadline import DeadlineExceeded
from splitbrain.checkers.sessions import bounds, counters, exact, likely_order
from splitbrain.checkers.sessions.attribution import AttributionSearch
from splitbrain.checkers.sessions.definition import RYW, Rules
from splitbrain.checkers.sessions.elements import trace_elements
from splitbrain.checkers.sessions.exact import Findings
from splitbrain.checkers.sessions.explain import SessionExplainer
from splitbrain.checkers.sessions.trace import NOTHING, ReadTrace, build_trace
from splitbrain.history import History
from splitbrain.history.operations import NEVER

TimeoutCheck = Callable[[], bool]
Decision = tuple[Findings, dict[str, Any]]
"""The findings, and the certificate if there is no violation."""
Method = Callable[[ReadTrace, Rules, TimeoutCheck, int], Decision]
"""Decides a trace without its ambiguous reads. The last argument is how many cycles to find at most."""


def trace_history(history: History) -> ReadTrace:
    """Trace the reads of any model to their writes, as far as they are unambiguous."""
    trace = build_trace(history, needs_all_versions=False)
    return counters.trace_counters(trace) if trace.accesses.datatype == "counter" else trace_elements(trace)


def decide(trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck, method: Method) -> Decision:
    """Decide whether some attribution of the ambiguous reads passes `method`."""
    if trace.accesses.datatype == "counter" and len(trace.ambiguous):
        for guess in counters.guess_logs(trace, rules):
            findings, certificate = method(guess, rules, is_out_of_time, 1)
            if not findings:
                return findings, certificate | _encode_attribution(trace, guess)
    findings, certificate = method(trace, rules, is_out_of_time, 1)
    if RYW in rules:
        findings.missing_own_write = trace.missing_own_write.tolist()
    if findings.why_inconclusive or not len(trace.ambiguous):
        return findings, certificate
    try:
        pasts = bounds.list_pasts(trace, rules)
        findings.always_stale = bounds.find_stale_reads(trace, rules, pasts)
        if findings:
            return findings, certificate
        return _search(trace, rules, is_out_of_time, method, AttributionSearch(trace, rules, pasts))
    except DeadlineExceeded:
        return findings or _give_up(trace), {}


def _search(
    trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck, method: Method, search: AttributionSearch
) -> Decision:
    while (proposal := search.propose()) is not None:
        findings, certificate = method(proposal, rules, is_out_of_time, len(trace))
        if not findings and not findings.why_inconclusive:
            return findings, certificate | _encode_attribution(trace, proposal)
        if is_out_of_time():
            return _give_up(trace), {}
        explain = SessionExplainer(proposal, rules)
        for violation in (*(explain.read(findings, read) for read in findings.reads), *explain.others(findings)):
            search.reject(violation.accesses)
    return Findings(refutation=sorted(search.refutation or ())), {}


def _give_up(trace: ReadTrace) -> Findings:
    advice = "increment by 1" if trace.accesses.datatype == "counter" else "write each value once"
    return Findings(
        why_inconclusive=f"the time ran out in the search for the writes that {len(trace.ambiguous):,} reads reflect."
        f" Raise --check-timeout, or {advice}."
    )


def _encode_attribution(trace: ReadTrace, attributed: ReadTrace) -> dict[str, Any]:
    """Describe what each ambiguous read reflects: its source, or -1, and updates[start:stop]."""
    reads = trace.ambiguous
    source = attributed.source[reads]
    updates = attributed.updates
    columns = {
        "reads": trace.name[reads],
        "sources": np.where(source >= 0, trace.name[source], -1),
        "starts": updates.start[reads],
        "stops": updates.stop[reads],
        "updates": trace.name[updates.items],
    }
    return {"attribution": {name: column.tolist() for name, column in columns.items()}}


def find_order(trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck, cycles_max: int) -> Decision:
    """Decide whether some order of the writes explains every read.

    The fast path tries one likely order, and looks for reads that their own session proves stale. On 50,000
    operations it takes 0.1 to 0.4 s; `exact` alone takes 1 to 6 s.
    """
    certificate: dict[str, Any] = {"asked": rules.encode()}
    has_versions = _has_versions(trace)
    rank = trace.version if has_versions else likely_order.rank_writes_by_time(trace)
    if not likely_order.explains_all_reads(trace, rules, rank):
        if not trace.updates and len(stale := likely_order.find_stale_reads(trace, rules)):
            return Findings(stale=stale.tolist()), certificate
        findings = exact.check(trace, rules, is_out_of_time, cycles_max)
    elif has_versions:
        return Findings(), certificate | {"by": "versions"}
    else:
        writes = trace.writes[rank[trace.writes] > NOTHING]
        findings = Findings(order=writes[np.argsort(rank[writes])])
    if findings.order is not None:
        certificate |= {"by": "order", "order": trace.name[findings.order].tolist()}
    elif findings.orders:
        names = trace.history.operations.names
        orders = [[names[session], trace.name[order].tolist()] for session, order in findings.orders.items()]
        certificate |= {"by": "orders", "orders": orders}
    return findings, certificate


def _has_versions(trace: ReadTrace) -> bool:
    """Whether every write that happened has a version."""
    if not trace.trusted[trace.keys].all():
        return False
    others = trace.writes[trace.version[trace.writes] == NOTHING]
    return bool(np.all(trace.response[others] == NEVER) and not np.isin(trace.source, others).any())


def find_causal_order(trace: ReadTrace, rules: Rules, is_out_of_time: TimeoutCheck, cycles_max: int) -> Decision:
    """One order for all sessions implies causality. Only if none exists, check the reads one by one."""
    findings, certificate = find_order(trace, rules, is_out_of_time, 1)
    if not findings or findings.why_inconclusive:
        return findings, certificate
    findings = exact.find_overwritten_reads(trace, rules, is_out_of_time, cycles_max)
    certificate = {"asked": rules.encode(), "by": "closure"}
    if findings.order is not None:
        certificate["order"] = trace.name[findings.order].tolist()
    return findings, certificate
