"""`splitbrain cleanup` for each built-in environment. Each function yields one sentence per removal."""

from __future__ import annotations

from collections.abc import Iterable

from splitbrain.base import undo_log
from splitbrain.base.errors import UsageError
from splitbrain.harness.environments.docker.leftovers import remove_leftovers
from splitbrain.harness.environments.ssh.environment import build_ssh_settings, list_machines
from splitbrain.harness.environments.ssh.fleet import clean_machines
from splitbrain.interfaces.environment_kind import CleanupRequest


def clean_local(request: CleanupRequest) -> Iterable[str]:
    """Undo the changes that are recorded in this machine's undo logs."""

    def is_wanted(change: undo_log.Change) -> bool:
        # The control runs of a hunt's run have its id as a prefix.
        return request.run_id in (None, change.run_id, change.run_id.rpartition("-")[0])

    if not request.everything:
        request.skipped.update(run_id for run_id in undo_log.list_live_runs() if request.run_id in (None, run_id))
    changes = undo_log.undo_leftovers(is_wanted, includes_live=request.everything, report_manual=request.report_manual)
    return map(str, changes)


def clean_docker(request: CleanupRequest) -> Iterable[str]:
    """Clean the Docker engine and this machine. Containers go first, since they may use disks in the undo log."""
    try:
        with undo_log.excluding_other_cleanups():
            removed = remove_leftovers(
                run_id=request.run_id, everything=request.everything, images=request.images, on_skip=request.skipped.add
            )
        yield from removed
    finally:  # even if no Docker engine responds
        yield from clean_local(request)


def clean_remote(request: CleanupRequest) -> Iterable[str]:
    """Clean each machine over SSH.

    Raises:
        UsageError: No machines are specified, or only one run is to be removed.
    """

    if request.run_id:
        raise UsageError("splitbrain cleanup: --on ssh stops every run on the machines, so it does not take --run.")
    machines = list_machines(request.options)
    if not machines:
        raise UsageError(
            "splitbrain cleanup: --on ssh needs machines; specify them with --machines or --machines-file."
        )
    sentences = clean_machines(machines, build_ssh_settings(request.options))
    cleaned = set(map(str, machines))

    def is_cleaned(change: undo_log.Change) -> bool:
        return change.affects(cleaned) and cleaned.issuperset(change.entry.targets)

    list(undo_log.undo_leftovers(is_cleaned, report_manual=lambda _text: None))
    return sentences
