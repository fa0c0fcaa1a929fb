"""`splitbrain init`: look at the current directory, and write a starter plan."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from splitbrain.base.errors import UsageError
from splitbrain.harness.cli.init import image, plans
from splitbrain.harness.cli.init.system_file import write_system
from splitbrain.interfaces.arguments import Parser
from splitbrain.plan.plan import find_compose_file
from splitbrain.workloads.starters import LANGUAGES, format_starter

DESCRIPTION: Final = """Create plan.toml, a starter test plan for this directory. In a Compose file,
this finds the databases and the web service. No file is overwritten."""
EXAMPLES: Final = """examples:
  splitbrain init                      a plan for this directory
  splitbrain init deploy/compose.yaml  a plan for this Compose file
  splitbrain init db/Dockerfile        a plan for the image that it builds
  splitbrain init --image my-valkey    a plan for this image
  splitbrain init --client client.mjs  a plan, and a client program
  splitbrain init my-store             a system definition in Python
"""


def build_parser() -> Parser:
    parser = Parser(prog="splitbrain init", description=DESCRIPTION, epilog=EXAMPLES)
    parser.add_argument(
        "subject", nargs="?", metavar="FILE|NAME", help="a Compose file, a Dockerfile, or the name of a new system"
    )
    parser.add_argument("--image", help="the image to test; with a Dockerfile, its name (default: my-server)")
    parser.add_argument(
        "--client", type=Path, metavar="FILE", help="also write a client program: client.py, client.mjs or client.go"
    )
    parser.add_argument("--workload", "-w", help="the workload of the client program (default: register)")
    return parser


def main(argv: Sequence[str]) -> int:
    """Write the files, and print the next steps; returns 0.

    Raises:
        UsageError: A file exists already, or the Compose file cannot be read.
    """
    args = build_parser().parse_args(argv)
    starter = _choose_starter(args.client, args.workload)
    is_dockerfile = image.is_dockerfile(Path(args.subject or ""))
    if args.image and args.subject and not is_dockerfile:
        raise UsageError(f"Specify either --image or {args.subject}.")
    if args.subject and not is_dockerfile and not args.subject.endswith((".yml", ".yaml")):
        if starter:
            raise UsageError(f"A system in Python needs no client program: leave out {args.subject}.")
        sys.stdout.write(write_system(args.subject))
        return 0
    if starter and Path(plans.PLAN_FILE).exists():
        _write_new_files({str(starter.file): format_starter(starter.workload, starter.file.suffix)})
        sys.stdout.write(
            f"Wrote {starter.file}. Fill in its functions, and name it in the options of {plans.PLAN_FILE}:\n\n"
            f"  {starter.format_option()}\n"
        )
        for command in starter.list_build_commands():
            sys.stdout.write(f"\nBuild it with: {command}\n")
        return 0

    draft = _choose_draft(args.subject, args.image, starter)
    files = {plans.PLAN_FILE: draft.plan}
    if draft.starter:
        files[str(draft.starter.file)] = format_starter(draft.starter.workload, draft.starter.file.suffix)
    _write_new_files(files)
    builds = draft.starter.list_build_commands() if draft.starter else []
    commands = "".join(f"  {command}\n" for command in [*builds, *draft.commands])
    sys.stdout.write(f"Wrote {' and '.join(files)}. {draft.advice}\n\n{commands}")
    return 0


def _choose_draft(subject: str | None, image_name: str | None, starter: plans.Starter | None) -> plans.Draft:
    """Return a plan for what the user has named, or else for this directory's Compose file or Dockerfile."""
    if image_name and not subject:
        return image.draft_for_image(image_name, starter)
    file = Path(subject or find_compose_file() or "Dockerfile")
    if not subject and not file.exists():
        return plans.draft_without_compose(starter)
    if image.is_dockerfile(file):
        return image.draft_for_dockerfile(file, image_name or "my-server", starter)
    return plans.draft_for_compose(file, starter)


def _choose_starter(file: Path | None, workload: str | None) -> plans.Starter | None:
    """Return the client program that either option asks for."""
    if file is None and workload is None:
        return None
    usual = plans.Starter()
    starter = plans.Starter(file or usual.file, workload or usual.workload)
    if starter.file.suffix not in LANGUAGES:
        raise UsageError(f"--client: the name must end in {', '.join(LANGUAGES)}. For another language, port one.")
    return starter


def _write_new_files(files: Mapping[str, str]) -> None:
    for name in files:
        if Path(name).exists() or Path(name).is_symlink():
            raise UsageError(f"{name} exists. Rename or remove it, and try again.")
    for name, text in files.items():
        try:
            Path(name).write_text(text, encoding="utf-8")
        except OSError as error:
            raise UsageError(f"{name} cannot be written: {error.strerror}.") from error
