"""Verifies verdicts on session tokens.

Definition (after the version vectors in section 4 of Terry et al., "Session guarantees for weakly consistent replicated
data", 1994). A session sends the newest version that it knows, its token, with each read. A node responds only once it
has applied that version, and its response reflects every write up to the version that it reports as applied.

    token-ignored     the token of `read` is newer than the applied version
    token-dishonest   `write` shows that the key had a version that is newer than `read` returned, and already applied
    valid             neither holds for any read; `reads` is the number of reads that report an applied version

An acknowledged operation shows that its key had the version in its response. A read of the initial value is the
exception, because the key may never have been written.
"""

from bisect import bisect_right
from collections.abc import Sequence
from functools import partial
from typing import Final

from splitbrain.base.deadline import check_deadline
from splitbrain.checkers.certificates import Checks, describe_rule_not_violated
from splitbrain.checkers.certificates.accesses import Accesses, TracedAccess, accesses_of
from splitbrain.history import History
from splitbrain.history.op import Version
from splitbrain.verdicts.verdict import Anomaly, Verdict

NO_VERSION: Final = (-1, -1)
"""Older than every version."""


def verify_token(history: History, verdict: Verdict) -> Checks:
    """Check all reads that report an applied version, or each anomaly."""
    accesses = accesses_of(history)
    if verdict.answer == "valid":
        return [lambda: _check_valid(accesses, verdict.certificate["reads"])]
    return [partial(_check_anomaly, accesses, anomaly) for anomaly in verdict.anomalies]


def _check_anomaly(accesses: Accesses, anomaly: Anomaly) -> str:
    read = accesses.by_index[anomaly.certificate["read"]]
    if anomaly.rule == "token-ignored" and _ignores_token(read):
        return ""
    if anomaly.rule == "token-dishonest":
        write = accesses.by_index[anomaly.certificate["write"]]
        if _misses_applied_write(read, write, accesses.initial):
            return ""
    return describe_rule_not_violated(read.invoke, anomaly.rule)


def _misses_applied_write(read: TracedAccess, write: TracedAccess, initial: bytes) -> bool:
    applied = _applied_version(read)
    missed = _proven_version(write, initial)
    if applied is None or missed is None:
        return False
    return write.key == read.key and _returned_version(read) < missed <= applied


def _check_valid(accesses: Accesses, claimed_read_count: int) -> str:
    reads = [access for access in accesses.by_index.values() if _applied_version(access) is not None]
    if len(reads) != claimed_read_count:
        return f"{len(reads)} reads report an applied version, not {claimed_read_count}."
    for read in reads:
        if _ignores_token(read):
            return f"the read {read.invoke} was served before its node had reached the token."
    for of_key in accesses.by_key.values():
        check_deadline()
        if problem := _check_applied_versions(of_key, accesses.initial):
            return problem
    return ""


def _check_applied_versions(of_key: Sequence[TracedAccess], initial: bytes) -> str:
    """Check that each read of a key returned the newest version that its node had applied."""
    versions = []  # that the key is known to have had
    for access in of_key:
        proven = _proven_version(access, initial)
        if proven is not None:
            versions.append(proven)
    versions.sort()
    for read in of_key:
        applied = _applied_version(read)
        if applied is None:
            continue
        applied_count = bisect_right(versions, applied)
        if applied_count and _returned_version(read) < versions[applied_count - 1]:
            return f"the read {read.invoke} returned something older than its node had applied."
    return ""


def _applied_version(access: TracedAccess) -> Version | None:
    """The version that the responding node had applied, if this is a read that reports it."""
    end = access.operation.end
    if access.operation.f != "read" or end is None or end.applied is None:
        return None
    return end.applied[0], end.applied[1]


def _ignores_token(read: TracedAccess) -> bool:
    end = read.operation.end
    applied = _applied_version(read)
    if end is None or end.token is None or applied is None:
        return False
    return tuple(end.token) > applied


def _returned_version(access: TracedAccess) -> Version:
    return access.operation.version or NO_VERSION


def _proven_version(access: TracedAccess, initial: bytes) -> Version | None:
    """The version that an operation shows its key to have had."""
    version = _returned_version(access)
    if access.operation.kind != "ok" or version == NO_VERSION:
        return None
    if not access.wrote and access.value == initial:
        return None  # the key may never have been written
    return version
