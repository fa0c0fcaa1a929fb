"""The results that an environment reports to `splitbrain doctor`."""

from __future__ import annotations

from typing import Literal

import msgspec


class Diagnosis(msgspec.Struct, frozen=True):
    """The result of one check.

    Attributes:
        capability: What was checked, such as "engine" or a fault.
        detail: What the check found. For a fault that works, the option that it needs, if any.
        remedy: What to do if the capability is not available.
        kind: The environment cannot work without a "requirement", but it can without an "extra" or a "fault".
    """

    environment: str
    capability: str
    available: bool
    detail: str
    remedy: str = ""
    kind: Literal["requirement", "extra", "fault"] = "requirement"

    @property
    def is_obstacle(self) -> bool:
        """Whether this prevents the environment from working at all."""
        return self.kind == "requirement" and not self.available
