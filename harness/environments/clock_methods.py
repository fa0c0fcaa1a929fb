"""Chooses how `docker` and `local` skew a server's clock, and reports what each method cannot do.

vdso           patches the running processes (`process_clocks.py`): any program, but only on x86-64
libfaketime    is loaded when a program starts (`faketime_clocks.py`): any architecture, but not every program
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from splitbrain.interfaces.conditions import CLOCK_FAULTS
from splitbrain.interfaces.protocols import Option
from splitbrain.interfaces.system import Deployment

CLOCK_METHOD: Final = Option(
    name="clock_method",
    default="auto",
    help="docker, local: how clock skew is injected; auto: vdso on x86-64, else libfaketime",
    choices=("auto", "vdso", "libfaketime"),
    applies=CLOCK_FAULTS,
)
X86_64: Final = "x86_64"
REMEDY: Final = "use --clock-method vdso on an x86-64 machine"


def uses_faketime(options: Mapping[str, Any], architecture: str) -> bool:
    """Whether clocks are shifted with libfaketime on this architecture, as `uname -m` prints it."""
    method = options.get(CLOCK_METHOD.name, "auto")
    if method == "auto":
        return architecture != X86_64
    return bool(method == "libfaketime")


def find_unsupported_clocks(options: Mapping[str, Any], architecture: str, system: Deployment | None) -> dict[str, str]:
    """Return "problem; remedy" for "clocks" or for their "rates", if the chosen method cannot change them."""
    if not uses_faketime(options, architecture):
        if architecture == X86_64:
            return {}
        return {"clocks": f"vdso needs x86-64, not {architecture}; use --clock-method libfaketime"}
    if system is not None and not system.uses_libc_clock:
        return {"clocks": describe_unreachable(f"{system.name} reads the time without the C library")}
    if options.get("clocks") == "all":
        return {"clocks": f"libfaketime shifts only wall clocks; omit --clocks all, or {REMEDY}"}
    return {"rates": f"with libfaketime, clocks only jump; {REMEDY}"}


def describe_unreachable(reason: str) -> str:
    """The "problem; remedy" for a server whose clock cannot be skewed for this reason; "" if there is no reason."""
    if not reason:
        return ""
    return f"libfaketime cannot reach the server, because {reason}; {REMEDY}"
