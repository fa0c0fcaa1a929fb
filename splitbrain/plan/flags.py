"""The command-line flag of each field of a plan, and how options are typed."""

from typing import Final

from splitbrain.plan.plan import Setting

FLAGS: Final = {
    "on": "--on",
    "workload": "--workload",
    "nodes": "--nodes",
    "concurrency": "--concurrency",
    "rate": "--rate",
    "time_limit_s": "--time-limit",
    "op_timeout_s": "--op-timeout",
    "seed": "--seed",
    "nemesis": "--nemesis",
    "target": "--target",
    "partition": "--partition",
    "interval_s": "--interval",
    "duration_s": "--fault-duration",
    "combine": "--combine",
    "quiet_s": "--quiet-period",
    "check_timeout_s": "--check-timeout",
    "check": "--check",
    "stop_on_violation": "--stop-on-violation",
    "world": "--world",
}
"""For each field of a plan that can be set on the command line: its flag."""


THRESHOLDS: Final = {
    "unavailable_s_max": (
        "--unavailable-max",
        "maximum time without a successful read or write under load",
    ),
    "success_share_min": ("--success-min", "minimum fraction of operations that must succeed, such as 0.5"),
}
"""For each field of `Thresholds`: its flag and its help text."""


def format_flag(name: str) -> str:
    """Return an option as it is typed: `--heartbeat-ms` for `heartbeat_ms`."""
    return f"--{name.replace('_', '-')}"


def format_setting(value: Setting) -> str:
    """Format the value of an option as it is typed: "true" for True."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return str(value)
