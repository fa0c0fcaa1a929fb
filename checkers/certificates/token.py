"""Re-checks verdicts on session tokens. A read carries the session's token and the version its node had applied.

token-ignored     the token of `read` is newer than the applied version
token-dishonest   `write` shows that the key had a version that is newer than `read` returned, and already applied
valid             neither holds for any read
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from splitbrain.checkers.certificates import Checks
from splitbrain.checkers.certificates.accesses import Access, accesses_of
from splitbrain.checkers.certificates.events import by_key
from splitbrain.harness.base.deadline import checkpoint
from splitbrain.harness.history import History
from splitbrain.harness.history.op import Version
from splitbrain.harness.history.verdict import Anomaly, Verdict


def verify_token(history: History, verdict: Verdict) -> Checks:
    """Check all reads that report an applied version, or each anomaly."""
    accesses = accesses_of(history)
    if verdict.answer == "valid":
        return [lambda: _check_valid([*accesses.by_index.values()], accesses.initial, verdict.certificate["reads"])]
    return [partial(_check_anomaly, accesses.by_index, accesses.initial, anomaly) for anomaly in verdict.anomalies]


def _check_anomaly(by_index: Mapping[int, Access], initial: bytes, anomaly: Anomaly) -> str:
    read = by_index[anomaly.certificate["read"]]
    applied, confirmed = _applied(read), False
    if applied is not None and anomaly.rule == "token-ignored":
        confirmed = _ignores_token(read)
    elif applied is not None and anomaly.rule == "token-dishonest":
        write = by_index[anomaly.certificate["write"]]
        shown = _proven_version(write, initial)
        confirmed = write.key == read.key and shown is not None and _version(read) < shown <= applied
    return "" if confirmed else f"{read.invoke} is not {anomaly.rule}."


def _check_valid(accesses: Sequence[Access], initial: bytes, reads: int) -> str:
    known = [access for access in accesses if _applied(access) is not None]
    if len(known) != reads:
        return f"{len(known)} reads report an applied version, not {reads}."
    if ignored := [access.invoke for access in known if _ignores_token(access)]:
        return f"{ignored[0]} was answered before its token was reached."
    for of_key in by_key(accesses).values():
        checkpoint()
        proven = (_proven_version(access, initial) for access in of_key)
        versions = [(shown, 0, shown, 0) for shown in proven if shown is not None]
        claims = [
            (applied, 1, _version(access), access.invoke)
            for access in of_key
            if (applied := _applied(access)) is not None
        ]
        newest: Version = (-1, -1)  # up to each claim, in the order of versions
        for _, is_claim, version, index in sorted([*versions, *claims]):
            if is_claim and version < newest:
                return f"{index} returned something older than its node had."
            newest = newest if is_claim else max(newest, version)
    return ""


def _applied(access: Access) -> Version | None:
    """The version that the answering node had applied, if this is a read that reports it."""
    end: Any = access.operation.end
    is_reported = access.operation.f == "read" and end is not None and end.applied is not None
    return (end.applied[0], end.applied[1]) if is_reported else None


def _ignores_token(access: Access) -> bool:
    end: Any = access.operation.end
    return end.token is not None and tuple(end.token) > tuple(end.applied)


def _version(access: Access) -> Version:
    return access.operation.version or (-1, -1)


def _proven_version(access: Access, initial: bytes) -> Version | None:
    """The version that an operation shows its key to have had."""
    shows = access.operation.kind == "ok" and _version(access) != (-1, -1) and (access.wrote or access.value != initial)
    return _version(access) if shows else None
