"""Registers the secrets that enter through a plan or its environment, so that `base/redaction.py` removes them."""

from __future__ import annotations

import os
import re
from typing import Final

from splitbrain.base import passwords, redaction
from splitbrain.harness.clients import http_requests
from splitbrain.harness.clients.urls import UrlClients
from splitbrain.harness.planning.test import Test
from splitbrain.interfaces.environment_kind import Environment
from splitbrain.plan import Plan
from splitbrain.plan.plan import Fields, build_plan

LABELLED_VARIABLE: Final = re.compile(r"""(?:(?P<label>[\w.-]+)["']? *[:=] *["']?(?:\w+ )?)?\$\{(?P<name>\w+)\}""")
"""A variable in a request, with the name of its header, parameter or field."""


def register_secrets(fields: Plan | Fields) -> None:
    """Register the credentials in a plan's options and commands, and the value of every variable in its requests."""
    plan = fields if isinstance(fields, Plan) else build_plan(fields)
    for name, values in plan.find_passwords().items():
        for value in values:
            redaction.add(value, name)
    of_groups = [value for group in plan.list_groups().values() for value in group.list_options().values()]
    for text in [*plan.options.values(), *of_groups, *plan.list_fault_commands()]:
        if isinstance(text, str):
            redaction.add_text(text)
    for option in http_requests.OPTIONS:
        for match in LABELLED_VARIABLE.finditer(str(plan.options.get(option.name, ""))):
            value = os.environ.get(match["name"], "")
            if not _is_public(value, plan):
                redaction.add(value, match["label"] or match["name"])


def _is_public(value: str, plan: Plan) -> bool:
    """Whether a variable holds a name that the plan's commands spell out anyway, such as that of a namespace."""
    return passwords.is_distinctive(value) and value in _join_public_texts(plan)


def _join_public_texts(plan: Plan) -> str:
    masked = plan.masked()
    return " ".join(map(str, [masked.system, *masked.options.values(), *masked.list_fault_commands()]))


def register_ambient_secrets(test: Test, environment: Environment) -> None:
    """Register the target's credentials, and those in our own variables, which drivers and commands inherit."""
    from splitbrain.harness.health import log_pattern  # `run --help` must not wait for NumPy

    plan, system = test.plan, test.system
    if isinstance(test.clients, UrlClients):
        test.clients.register_secrets()
    redaction.add_environment(os.environ)
    environment.register_secrets(plan.options)
    redaction.mark_public(_join_public_texts(plan))
    # Checkers read logs after redaction, so the words that they look for must stay.
    patterns = [log_pattern.PATTERN, *system.events.values()]
    redaction.mark_public(" ".join([*patterns, system.lifecycle.crash_log, system.lifecycle.harmless_log]))
