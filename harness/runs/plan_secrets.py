"""Registers the secrets that enter through a plan or its environment, so that `base/redaction.py` removes them."""

from __future__ import annotations

import os
import re
from typing import Final

from splitbrain.harness.base import redaction
from splitbrain.harness.interfaces.environment_kind import Environment
from splitbrain.harness.interfaces.system import System
from splitbrain.harness.plan import Plan
from splitbrain.harness.products import http_requests

LABELLED_VARIABLE: Final = re.compile(r"""(?:(?P<label>[\w.-]+)["']? *[:=] *["']?(?:\w+ )?)?\$\{(?P<name>\w+)\}""")
"""A variable in a request, with the name of its header, parameter or field."""


def register_secrets(plan: Plan) -> None:
    """Register the credentials in a plan's options and commands, and the value of every variable in its requests."""
    for name, values in plan.find_passwords().items():
        for value in values:
            redaction.add(value, name)
    for text in [*plan.options.values(), *plan.list_fault_commands()]:
        if isinstance(text, str):
            redaction.add_text(text)
    for option in http_requests.OPTIONS:
        for match in LABELLED_VARIABLE.finditer(str(plan.options.get(option.name, ""))):
            redaction.add(os.environ.get(match["name"], ""), match["label"] or match["name"])


def register_ambient_secrets(plan: Plan, system: System, environment: Environment) -> None:
    """Register the target's credentials, and those in our own variables, which drivers and commands inherit."""
    redaction.add_environment(os.environ)
    environment.register_secrets(plan.options)
    public_values = [plan.system, *plan.masked().options.values(), *system.events.values()]
    redaction.mark_public(" ".join(map(str, public_values)))
