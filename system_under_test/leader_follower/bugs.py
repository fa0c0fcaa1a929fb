"""Seeded bugs: each is one safeguard of the store that can be disabled by name.

    splitbrain run --bug no-fencing --nemesis partition --target leader
    python benchmarks/runs/seeded_bugs.py no-fencing

Seeded bugs test the harness itself. For each, `benchmarks/runs/_bug_cases.py` names a real system that had it, and a
setting in which it must be detected.

In the code, each bug is a condition such as `if configuration.has_bug("no-fencing")`, which is true only if the `bug`
option lists it. If a second safeguard would mask the bug, both are disabled, and the description says so.

Limitations: only one known bug is seeded at a time, and only in this store. Finding them all shows that these workloads
and faults expose such bugs. It says nothing about other types.
"""

from __future__ import annotations

from collections.abc import Iterable

BUGS = {
    "no-fencing": "Followers accept entries from any leader, and a leader ignores a newer one or a lost quorum.",
    "apply-before-commit": "A follower applies entries when it receives them, before they are committed.",
    "reordered-apply": "A follower that has several committed entries to apply applies the newest first.",
    "divergent-tail-kept": "A follower whose log disagrees with the leader's keeps its own entries.",
    "ack-on-receive": "A follower acknowledges entries when it receives them, before they are on its disk.",
    "minority-quorum": "A majority is half of the nodes, rounded down.",
    "no-up-to-date-check": "A node votes for a candidate whose log is behind its own.",
    "longest-log-wins": "A voter compares lengths of logs only, not the generations of their last entries.",
    "votes-twice": "A node votes for more than one candidate in a generation.",
    "vote-not-persisted": "Generation and vote are not persisted, so a restarted node forgets them.",
    "trial-votes-counted": "Late pre-vote responses count as votes in the real election.",
    "old-generation-counted": (
        "A new leader appends no no-op entry, and commits an older leader's entries once a majority has them."
    ),
    "read-without-confirmation": (
        "A leader serves reads locally, without contacting a majority, and stays the leader without a quorum."
    ),
    "read-before-own-entry": (
        "A new leader serves reads immediately, before it has committed an entry of its own generation."
    ),
    "token-ignored": "A session read is served immediately, ignoring the session's token.",
    "token-without-generation": (
        "A session read waits only until the node's log reaches its token's index, ignoring the generation and what has"
        " been applied."
    ),
    "stale-hints": (
        "A node always redirects to the first leader that it followed, and clients follow such hints indefinitely."
    ),
    "cas-outside-log": "The leader evaluates a compare-and-set when the request arrives, and logs a plain write.",
    "doubt-told-as-rejection": (
        "A leader that steps down or times out reports a write as failed, although it is in the log."
    ),
    "ack-before-fsync": "An entry counts as durable when it is written, before it is synced.",
    "torn-tail-accepted": "A torn frame at the end of the log is not truncated, and new ones are written after it.",
    "checksum-ignored": "A starting node does not verify the checksums of its log and its snapshot.",
    "increment-outside-log": "The leader computes an increment when the request arrives, and logs the sum.",
    "duplicate-on-retry": "Retried requests are not deduplicated, so they are applied again.",
    "dequeue-outside-log": (
        "The leader returns the head of a queue on request, before the entry that removes it is committed."
    ),
    "lock-released-by-other": "Any client can release a lock, with any token.",
    "partial-transaction": "The last key that a transaction wrote changes only after the next entry.",
    "snapshot-loses-last-entry": "A snapshot claims to hold one entry more than it does.",
    "snapshot-wrong-generation": "A node that loads a snapshot gives its last entry the node's current generation.",
    "changes-overlap": "A membership change starts while another one is uncommitted.",
    "lease-too-long": "A leader trusts its lease four times as long as its followers promised.",
    "lease-on-wall-clock": "Leases are measured on wall clocks, which jump.",
    "lease-not-honoured": "Followers help to elect another leader although they promised the old one a lease.",
}
"""What the store does wrong, by the value of `--bug`."""


def reject_unknown(names: Iterable[str]) -> None:
    """Raise ValueError for the first name that is not a seeded bug."""
    for name in sorted(names):
        if name not in BUGS:
            raise ValueError(f"there is no seeded bug {name!r}; there are {', '.join(BUGS)}")
