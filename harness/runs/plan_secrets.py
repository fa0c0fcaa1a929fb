"""Registers the secrets that enter through a plan, so that `base/redaction.py` removes them."""

from __future__ import annotations

import os
import re
from typing import Final

from splitbrain.harness.base import redaction
from splitbrain.harness.plan import Plan
from splitbrain.harness.products import http_requests

LABELLED_VARIABLE: Final = re.compile(r"""(?:(?P<label>[\w.-]+)["']? *[:=] *["']?(?:\w+ )?)?\$\{(?P<name>\w+)\}""")
"""A variable in a request, with the name of its header, parameter or field."""


def register_secrets(plan: Plan) -> None:
    """Register the credentials in a plan's options and commands, and the value of every variable in its requests."""
    for name, values in plan.find_passwords().items():
        for value in values:
            redaction.add(value, name)
    commands = [command for own in plan.list_own_faults().values() for command in own.list_commands().values()]
    for text in [*plan.options.values(), *commands]:
        if isinstance(text, str):
            redaction.add_text(text)
    for option in http_requests.OPTIONS:
        for match in LABELLED_VARIABLE.finditer(str(plan.options.get(option.name, ""))):
            redaction.add(os.environ.get(match["name"], ""), match["label"] or match["name"])
