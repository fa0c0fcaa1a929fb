"""Writes the reference pages that come from the code: `make reference`.

The pages are committed, so that they can be read without building the site. A test fails when one is stale.
"""

from __future__ import annotations

import argparse
import inspect
import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from importlib import import_module
from itertools import groupby
from pathlib import Path
from typing import Final

from splitbrain.base import registry
from splitbrain.harness import cli
from splitbrain.harness.analysis import suites
from splitbrain.harness.analysis.installed_kinds import list_installed_kinds
from splitbrain.harness.campaigns.nightly.known_anomalies import KnownAnomaly, read_entries
from splitbrain.harness.cli import demo, matrix, run_options, runs
from splitbrain.harness.cli.listing import find_workloads
from splitbrain.harness.faults.catalogue import general_faults, usable_faults
from splitbrain.harness.faults.fault import FaultKind
from splitbrain.harness.runs.repeat_command import format_value
from splitbrain.harness.runs.resolve import select
from splitbrain.interfaces.arguments import Parser, add_options
from splitbrain.interfaces.environment_kind import all_environments
from splitbrain.interfaces.protocols import Option
from splitbrain.interfaces.system import System
from splitbrain.verdicts.fault_facts import FaultFacts

HERE: Final = Path(__file__).parent
NOTICE: Final = "<!-- `make reference` writes this page from the code. Change the code, not the page. -->"

Blocks = Iterator[str]
"""The headings, paragraphs and tables of a page."""


def render_pages() -> dict[str, str]:
    """Return the Markdown of each page, by its file name."""
    pages = {
        "commands.md": describe_commands(),
        "systems.md": describe_systems(),
        "workloads.md": describe_workloads(),
        "environments.md": describe_environments(),
        "faults.md": describe_faults(),
        "checkers.md": describe_checkers(),
        "known-anomalies.md": describe_known_anomalies(),
    }
    return {name: "\n\n".join([NOTICE, *blocks]) + "\n" for name, blocks in pages.items()}


# ── commands ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def describe_commands() -> Blocks:
    """Every command with its arguments, from the parsers that read them."""
    yield "# Commands"
    yield (
        "`splitbrain COMMAND --help` prints the same in a terminal. Every command takes `--debug`, which shows the"
        " traceback of an error, and `--plugin FILE`, which loads [a plugin](plugins.md)."
        " [Exit codes](exit-codes.md) has its own page."
    )
    overview = [[f"[{name}](#splitbrain-{name})", escape(summary)] for name, summary in cli.COMMANDS.items()]
    yield format_table(["command", "what it does"], overview)

    for name in cli.COMMANDS:
        yield f"## splitbrain {name}"
        if name == "run":
            yield from _describe_run()
        elif name == "runs":
            yield "List and summarize stored runs. Without a further word, it lists them."
            yield from _describe_subcommands(name, {word: runs.module_of(word) for word in runs.COMMANDS})
        else:
            yield from _describe_parser(import_module(cli.module_of(name)).build_parser())
        if name == "demo":
            yield from _describe_subcommands(name, {word: demo.module_of(word) for word in demo.COMMANDS})


def _describe_run() -> Blocks:
    """`run` has three parsers. The options of systems, workloads and environments are left to their pages."""
    selection = select({})
    parser = run_options.build_parser(selection, selection.plan)
    yield (
        "Test a system. Each [system](systems.md), [workload](workloads.md) and [environment](environments.md) adds"
        " options of its own. The defaults below are those for the practice store; other systems change some."
    )
    yield format_text_block(run_options.USAGE)
    for group in parser._action_groups:
        if not (group.title or "").startswith(("options", "your own server")):
            yield from _describe_group(group)
    yield format_text_block(run_options.EXAMPLES)
    yield "### splitbrain run --matrix"
    yield from _describe_parser(matrix.build_parser())


def _describe_subcommands(command: str, modules: dict[str, str]) -> Blocks:
    for name, module in modules.items():
        yield f"### splitbrain {command} {name}"
        yield from _describe_parser(import_module(module).build_parser())


def _describe_parser(parser: argparse.ArgumentParser) -> Blocks:
    yield escape(parser.description or "")
    if parser.usage:
        yield format_text_block(parser.usage)
    # The first two groups are argparse's own: the positional arguments, and the options without a heading.
    positional, plain, *titled = parser._action_groups
    yield from _describe_arguments([*positional._group_actions, *plain._group_actions])
    for group in titled:
        yield from _describe_group(group)
    if parser.epilog:
        yield format_text_block(parser.epilog)


def _describe_group(group: argparse._ArgumentGroup) -> Blocks:
    if group._group_actions and group.title:
        yield f"**{escape(group.title[0].upper() + group.title[1:])}**"
        yield from _describe_arguments(group._group_actions)


def _describe_arguments(actions: Sequence[argparse.Action]) -> Blocks:
    """Yield a table of these arguments, or nothing if there are none besides --help."""
    rows = []
    for action in actions:
        if action.dest != "help" and action.help != argparse.SUPPRESS:
            rows.append([_format_usage(action), _format_help(action)])
    if rows:
        yield format_table(["argument", "meaning"], rows)


def _format_usage(action: argparse.Action) -> str:
    """An argument as it is typed, such as "`--workload`, `-w` NAME"."""
    placeholder = action.metavar
    if isinstance(placeholder, tuple):  # an option with several values
        placeholder = " ".join(placeholder)
    if not action.option_strings:
        return placeholder or action.dest.upper()
    flags = format_names(action.option_strings)
    if action.nargs == 0:
        return flags
    return f"{flags} {placeholder or 'VALUE'}"


def _format_help(action: argparse.Action) -> str:
    template = action.help or ""
    choices = [str(choice) for choice in action.choices or ()]
    meaning = escape(template % {"default": action.default, "choices": ", ".join(choices)})
    if choices and "%(choices)s" not in template:
        return f"{meaning}; one of {format_names(choices)}"
    return meaning


def _describe_options(options: Sequence[Option]) -> Blocks:
    """Yield a table of the options of a system, a workload or an environment, as --help words them."""
    parser = Parser(add_help=False)
    add_options(parser, "options", options)
    yield from _describe_arguments(parser._actions)


# ── systems, workloads and environments ──────────────────────────────────────────────────────────────────────────────


def describe_systems() -> Blocks:
    """Every system with its versions, defaults, workloads and options."""
    systems = {name: registry.load("systems", name) for name in registry.names("systems")}
    yield "# Systems"
    yield (
        "These are the names that `splitbrain run NAME` takes. [Products](products.md) says how each is set up."
        " `splitbrain run NAME --matrix --dry-run` prints what a system guarantees in which configuration."
    )
    overview = [[f"[{name}](#{name})", escape(registry.summary(system))] for name, system in systems.items()]
    yield format_table(["system", "what it is"], overview)
    for name, system in systems.items():
        yield f"## {name}"
        facts = [[label, text] for label, text in _list_system_facts(name, system).items() if text]
        yield format_table(["fact", "value"], facts)
        yield from _describe_options(system.options)


def _list_system_facts(name: str, system: System) -> dict[str, str]:
    """Return Markdown by label; "" where a fact does not apply to the system."""
    plan = select({"system": name}).plan
    facts = {
        "default version": system.version,
        "versions with a recipe": ", ".join(system.versions),
        "oldest version": system.oldest_version,
        "official image": format_names([system.image.format(version="VERSION")] if system.image else []),
        "programs of a node": format_names(system.programs),
        "needs on `local` and `ssh`": format_names(system.executables),
        "workloads": format_names(find_workloads(name)),
        "faults of its own": format_names(fault for fault, kind in usable_faults().items() if kind.system == name),
        "default run": f"`--on {plan.on} --nodes {plan.nodes} --workload {plan.workload}"
        f" --time-limit {format_value(plan.time_limit_s)}`",
    }
    if system.guarantees is not None:
        facts["guarantees in its guarantee table"] = format_names(system.guarantees.guarantees)
    return facts


def describe_workloads() -> Blocks:
    """Every workload with its operations and options."""
    yield "# Workloads"
    yield (
        "A workload says what the clients do. `--workload NAME` chooses one, and [Systems](systems.md) says which ones"
        " each system can run. [Histories](histories.md) defines the operations."
        " The examples show what a [client program](client-protocol.md) gets (→) and answers (←), without the fields"
        " `id` and `timeout_ms`. Each begins with a new key."
        " `splitbrain init --client client.py --workload NAME` writes a starter with them."
    )
    for name in registry.names("workloads"):
        workload = registry.load("workloads", name)
        yield f"## {name}"
        yield format_sentence(workload.summary)
        operations = f"Operations: {format_names(sorted(workload.operations))}."
        if workload.optional_operations:
            operations += f" A system may lack {format_names(sorted(workload.optional_operations))}."
        yield operations
        yield from _describe_options(workload.options)
        for example in workload.examples:
            yield example.rule
            lines = [f"    → {each.format_request()}\n    ← {each.format_answer()}" for each in example.exchanges]
            yield "\n".join(lines)


def describe_environments() -> Blocks:
    """Every environment with its options."""
    yield "# Environments"
    yield (
        "An environment is where the nodes run. `--on NAME` chooses one. `splitbrain doctor NAME` says whether it works"
        " on your machine, and which faults it can inject there."
    )
    for name, kind in all_environments().items():
        yield f"## {name}"
        yield format_sentence(kind.summary)
        yield from _describe_options(kind.options)


# ── faults and checkers ──────────────────────────────────────────────────────────────────────────────────────────────


FAULT_COLUMNS = ("what happens", "[effect](#facts)", "[damage](#facts)")


def describe_faults() -> Blocks:
    """Every fault type, under the fault interface that injects it."""
    yield "# Faults"
    yield (
        "These are the names that `--nemesis` takes for partitions, crashes, clock skew, broken disks and other faults."
        " `splitbrain doctor ENVIRONMENT` says which of them work on your machine."
        " [How faults work](../explanation/faults.md) explains how each is injected, and what proves it."
    )
    # A fault appears under the first heading that fits. Faults of disks also need "processes", so disks come before.
    headings = {
        "net": "Network",
        "clients": "Between clients and servers",
        "disks": "Disks",
        "clocks": "Clocks",
        "processes": "Processes and machines",
        "membership": "Members",
    }
    unlisted = general_faults()
    for need, heading in headings.items():
        names = [name for name, kind in unlisted.items() if need in kind.needs]
        yield f"## {heading}"
        rows = [[f"`{name}`", *list_fault_cells(unlisted.pop(name))] for name in names]
        yield format_table(["fault", *FAULT_COLUMNS], rows)
    assert not unlisted, f"these faults fit under no heading: {', '.join(unlisted)}"

    yield "## Faults of one system"
    rows = []
    for name, kind in usable_faults().items():
        if kind.system:
            rows.append([f"`{name}`", f"[{kind.system}](systems.md#{kind.system})", *list_fault_cells(kind)])
    yield format_table(["fault", "system", *FAULT_COLUMNS], rows)

    yield "## Real events"
    yield "A fault should do to a server what the real event does, and nothing more. These are the known differences."
    rows = [[f"`{name}`", escape(kind.real_event), escape(kind.differs)] for name, kind in usable_faults().items()]
    yield format_table(["fault", "the real event", "where ours differs"], rows)

    yield "## Facts"
    yield "Checkers and reports know a fault only by its facts, and never by its name."
    facts = inspect.getdoc(FaultFacts) or ""
    _, _, attributes = facts.partition("Attributes:")
    entries = re.split(r"\n {4}(\w+): ", attributes)[1:]  # name, meaning, name, meaning, ...
    meanings = zip(entries[::2], entries[1::2], strict=True)
    yield format_table(["fact", "meaning"], [[f"`{name}`", escape(" ".join(text.split()))] for name, text in meanings])


def list_fault_cells(kind: FaultKind) -> list[str]:
    """Return the cells of a fault type under FAULT_COLUMNS."""
    effect = f"{kind.effect}, and loses unsynced data" if kind.loses_unsynced else kind.effect
    damage = f"{kind.damage}, and voids all guarantees" if kind.voids_guarantees else kind.damage
    return [escape(kind.summary), effect, damage]


def describe_checkers() -> Blocks:
    """Every checker and model with its cost and source, and the anomalies that they report."""
    listing = suites.describe_all()
    yield "# Checkers"
    yield (
        "Each workload and each model brings its checkers. `--check NAMES` chooses others. In the costs, n is the"
        " number of operations, s the number of sessions, and k the largest number of concurrent operations. A search"
        " is exponential in k at worst. [Performance](../explanation/performance.md) has measurements."
    )
    yield "## Checkers by name"
    yield "A checker's role says what its answer means for the outcome. A violation counts in every role."
    yield format_table(
        ["role", "if the checker cannot decide"],
        [
            ["guarantee", "the run is inconclusive"],
            ["advisory", "the outcome is not affected"],
            ["measure", "the run is inconclusive; it gives figures, and checks only the limits that you set"],
            ["coverage", "the run is untested"],
        ],
    )
    rows = []
    for checker in listing["checkers"]:
        rows.append(
            [f"`{checker['name']}`", *(escape(checker[fact]) for fact in ("summary", "role", "cost", "source"))]
        )
    yield format_table(["checker", "what it checks", "role", "cost", "method or source"], rows)

    yield "## Models"
    yield "A model says what the operations of a history mean. `splitbrain check --model NAME` names it."
    yield "Where several have the same operations, see [which model to choose](histories.md#which-model-to-choose)."
    rows = []
    for model in listing["models"]:
        rows.append([f"`{model['name']}`", *(escape(model[fact]) for fact in ("summary", "checkers", "cost"))])
    yield format_table(["model", "what it is", "its checkers", "cost"], rows)

    yield "## Anomalies"
    yield (
        "`verdict.json` uses these names. The most severe one, which is first here, gives a run its headline, unless"
        " another one is a bug. The cause says which settings"
        " [excuse it](../how-to/writing-a-checker.md#choose-the-cause)."
    )
    kinds = sorted(list_installed_kinds(), key=lambda kind: (-kind.severity, kind.name))
    rows = [[f"`{kind.name}`", escape(kind.headline), kind.cause] for kind in kinds]
    yield format_table(["anomaly", "headline", "cause"], rows)


# ── known anomalies ───────────────────────────────────────────────────────────────────────────────────────────────────

ANOMALIES_INTRODUCTION: Final = """\
What real [products](products.md) do not guarantee, or once failed to keep. Each anomaly has a command that shows it, and
a control: the safe configuration, which stays valid under the same workload and [faults](../explanation/faults.md).
Where no configuration is safe, the control has another fault type.

`splitbrain demo anomalies` runs them all, or the anomalies and products that you name. It needs Docker, and commands
with `--disk loop` need root. `--list` runs nothing:

```console
$ splitbrain demo anomalies etcd --list
```

- An anomaly gets up to three attempts, with the seeds 1, 2 and 3. A seed decides the operations and the faults, but
  not a product's timing, so your numbers will differ. A violation of another kind than expected does not count.
- A control must be valid in two runs, and never show a violation. Up to two runs that are untested or inconclusive are
  replaced by further runs.

To add or change an anomaly, edit its product's file in `system_under_test/anomalies/`. Run it, and write what you saw
into `seen` and `seen_in_control`."""


def describe_known_anomalies() -> Blocks:
    """Every known anomaly with its source, its commands, and what they showed."""
    yield "# Known anomalies"
    yield ANOMALIES_INTRODUCTION
    for product, entries in groupby(read_entries(), key=lambda entry: entry.product):
        yield f"## {product}"
        for entry in entries:
            yield from _describe_known_anomaly(entry)


def _describe_known_anomaly(entry: KnownAnomaly) -> Blocks:
    kinds = " or ".join(f"`{name}`" for name in entry.finds)
    yield f"### {entry.title}"
    yield f"`{entry.name}`, in {entry.product} {entry.version}. Source: <{entry.source}>"
    yield textwrap.fill(" ".join(entry.why.split()), 120, break_long_words=False, break_on_hyphens=False)
    yield f"```\nsplitbrain run {entry.run}\n```"
    yield f"**Expected:** {entry.expected} ({kinds})"
    yield f"**Seen:** {entry.seen}."
    yield "The control:"
    yield f"```\nsplitbrain run {entry.control}\n```"
    yield f"**Seen:** {entry.seen_in_control}."


# ── Markdown ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def escape(text: str) -> str:
    """Make one line of Markdown from the text of a help. Its `code spans` stay as they are."""
    parts = " ".join(text.split()).split("`")
    # Every second part is inside a span.
    parts[::2] = [re.sub(r"[\\*<\[$]", r"\\\g<0>", part) for part in parts[::2]]
    return "`".join(parts)


def format_sentence(summary: str) -> str:
    """A summary as a sentence, with a capital letter and a full stop."""
    return escape(summary[0].upper() + summary[1:].removesuffix(".") + ".")


def format_names(names: Iterable[str]) -> str:
    """The names as code spans, with commas between them."""
    return ", ".join(f"`{name}`" for name in names)


def format_text_block(text: str) -> str:
    """A fenced block, which keeps its line breaks."""
    return f"```text\n{text.strip()}\n```"


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table whose cells are Markdown already."""
    lines = ["| " + " | ".join(headings) + " |", "|" + "---|" * len(headings)]
    for row in rows:
        cells = [cell.replace("|", r"\|") for cell in row]
        lines.append("| " + " | ".join(cells) + " |")
    return "\n".join(lines)


if __name__ == "__main__":
    for file_name, markdown in render_pages().items():
        (HERE / file_name).write_text(markdown, encoding="utf-8")
