"""Writes the result of `splitbrain shrink`: a short TOML plan that can be committed as a regression test."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import Final

import msgspec
import tomli_w

from splitbrain.base.output import escape_line
from splitbrain.harness.planning.selection import select
from splitbrain.harness.planning.spec import find_changed_fields, find_unused
from splitbrain.harness.planning.test import Test
from splitbrain.plan import Plan

COMMENT_WIDTH: Final = 100
ALWAYS_WRITTEN: Final = ("workload", "on", "nodes", "time_limit_s")
"""The defaults of these fields depend on the others."""


def format_plan(plan: Plan, test: Test, comments: Sequence[str] = ()) -> str:
    """Return a plan as TOML, without its passwords and without the settings that have their default.

    Args:
        test: Has the plan's system and workload. Unless it is simulated, the seed is left out, so that every run has
            different timing.
        comments: Sentences for the top of the file.
    """
    selection = select(plan, system=test.system, workload=test.workload)
    fields = find_changed_fields(selection)
    for path in find_unused(fields, selection):
        table, _, name = path.rpartition(".")
        settings = fields[table] if table else fields
        del settings[name]

    names = {*fields, *ALWAYS_WRITTEN, "seed"} - {"services"}  # `resolve` finds those again
    if not test.environment.is_simulated:
        names.remove("seed")
    masked = msgspec.to_builtins(plan.masked())
    masked["options"] = {name: masked["options"][name] for name in fields.get("options", ())}
    masked["thresholds"] = {name: bound for name, bound in masked["thresholds"].items() if bound is not None}
    written = {name: value for name, value in masked.items() if name in names and value != {}}

    lines = [line for comment in comments for line in textwrap.wrap(escape_line(comment), COMMENT_WIDTH)]
    return "".join(f"# {line}\n" for line in lines) + tomli_w.dumps(written)
