"""`splitbrain cleanup`: remove what a killed harness left behind.

    splitbrain cleanup                                                   on this machine and its Docker engine
    splitbrain cleanup --on ssh --machines root@10.0.0.1,root@10.0.0.2   on remote machines

Resources of live runs on this machine are left alone. A machine reached over SSH does not know whether it is in use, so
cleaning it terminates any run there.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from pkgutil import resolve_name

from splitbrain.archive.store import resolve_latest
from splitbrain.base import output
from splitbrain.base.errors import UsageError
from splitbrain.interfaces import arguments
from splitbrain.interfaces.arguments import Parser
from splitbrain.interfaces.environment_kind import CleanupRequest, all_environments, find_environment


def build_parser() -> Parser:
    kinds = {name: kind for name, kind in all_environments().items() if kind.clean}
    parser = Parser(
        prog="splitbrain cleanup",
        description="Undo what killed or failed runs left behind: heal their faults, and remove their test data,"
        " containers, networks, disks, namespaces and directories.",
    )
    parser.add_argument(
        "--on",
        choices=tuple(kinds),
        help="where to clean up: this machine and its Docker engine (docker, compose), this machine only"
        " (local, running), or remote machines (ssh) (default: docker, or local if there is no Docker socket)",
    )
    parser.add_argument("--run", type=_parse_run_id, help="remove only what belongs to this run: its ID or directory")
    parser.add_argument("--all", action="store_true", help="also remove what belongs to live runs")
    parser.add_argument("--images", action="store_true", help="also remove the images that were built")
    remote = {name: kind for name, kind in kinds.items() if kind.is_remote}
    options = {}
    for kind in remote.values():
        with suppress(ImportError):  # a plugin that lacks a library must not prevent cleaning elsewhere
            options.update({option.name: option for option in kind.options})  # several may share one
    arguments.add_options(parser, f"machines, for --on {' or '.join(remote)}", tuple(options.values()))
    parser.warn_if_ignored(
        "--images",
        reason="it needs --on docker",
        when=lambda args: args.on and "base_image" not in kinds[args.on].takes,
    )
    parser.warn_if_ignored(
        "--all", reason="remote machines are always cleaned completely", when=lambda args: args.on in remote
    )
    return parser


def _parse_run_id(text: str) -> str:
    """A run's directory is named after its ID, and `latest` is a link to it."""
    return Path(os.path.realpath(resolve_latest(Path(text)))).name or text


def _choose_environment() -> str:
    from splitbrain.harness.environments.docker.engine import DEFAULT_SOCKET, find_engine

    if find_engine()["base_url"] == DEFAULT_SOCKET and not os.access(DEFAULT_SOCKET.removeprefix("unix://"), os.W_OK):
        output.warn("No Docker engine is accessible, so containers are not cleaned up.")
        return "local"
    return "docker"


def main(argv: Sequence[str]) -> int:
    """Undo leftovers, and list them; returns 0. Raises `UndoError` if one is still in effect."""
    args = build_parser().parse_args(argv)
    args.on = args.on or _choose_environment()
    kind = find_environment(args.on)
    manual: list[str] = []
    request = CleanupRequest(
        run_id=args.run,
        everything=args.all,
        images=args.images,
        options=arguments.collect_given_options(args),
        report_manual=manual.append,
    )
    if request.options and not kind.is_remote:
        raise UsageError(f"splitbrain cleanup: --on {args.on} cleans no other machines; for those, use --on ssh.")
    removed = 0
    try:
        for sentence in resolve_name(kind.clean)(request):
            sys.stdout.write(f"{sentence}\n")
            removed += 1
    finally:
        sys.stdout.writelines(f"{sentence}\n" for sentence in manual)
    for run_id in sorted(request.skipped):
        sys.stdout.write(
            f"The run {run_id} was left alone: it is alive, or was started in another container or on another machine."
            f" To remove it: splitbrain cleanup --run {run_id} --all\n"
        )
    if kind.is_remote:
        return 0
    if removed or request.skipped or manual:
        sys.stdout.write(f"{removed} removed.\n")
    elif args.run:
        sys.stdout.write(f"Nothing was left behind under the run ID {args.run!r}.\n")
    else:
        sys.stdout.write("Nothing was left behind.\n")
    return 0
