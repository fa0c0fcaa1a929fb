"""Explains that a run's options don't promise the guarantee that it violated, and which option would.

For example: "postgres with --replication async does not promise read-your-writes; --replication remote-apply does."
"""

from __future__ import annotations

from splitbrain.harness.interfaces.arguments import format_flag, format_setting
from splitbrain.harness.plan import Setting
from splitbrain.harness.promises.promise import Configuration, Faults, Promises
from splitbrain.harness.verdicts.guarantees import level_of


def find_promising_option(
    promises: Promises, configuration: Configuration, faults: Faults, guarantee: str, anomaly: str = ""
) -> tuple[str, Setting] | None:
    """Find a single option change that makes the system promise a guarantee, trying the safest values first.

    Args:
        configuration: The value of every dimension.
        faults: The kinds of fault that happened.
        guarantee: The one that the run broke.
        anomaly: The kind of anomaly that broke it; "" for any.

    Returns:
        None if changing a single option does not suffice.
    """
    for name, values in promises.dimensions.items():
        for value in values:
            changed = {**configuration, name: value}
            if promises.possible(changed) and promises.promise(changed, faults, guarantee, anomaly).holds:
                return name, value
    return None


def describe_unpromised(
    system: str, promises: Promises, configuration: Configuration, faults: Faults, guarantee: str
) -> str:
    """Say in a sentence that a guarantee is not promised. If changing a single option would promise it, name that.

    Args:
        system: The name of the system.
        promises, configuration, faults, guarantee: As for `find_promising_option`.

    Returns:
        "" if the guarantee was promised, or if the system says nothing about it.
    """
    is_level = "transactions" in promises.guarantees and level_of(guarantee) is not None
    if guarantee not in promises.guarantees and not is_level:
        return ""
    promise = promises.promise(configuration, faults, guarantee)
    if promise.holds:
        return ""
    option = find_promising_option(promises, configuration, faults, guarantee)
    if option is not None:
        name, value = option
        now = format_option(name, configuration[name])
        better = format_option(name, value)
        return f"{system} with {now} does not promise {guarantee}; {better} does."
    return f"{system} does not promise {guarantee} here: {promise.reason}."


def format_option(name: str, value: Setting) -> str:
    """Format an option as it is typed: "--replication async"."""
    return f"{format_flag(name)} {format_setting(value)}"
