"""Turns published anomalies of real products into the configurations of a nightly run.

The anomalies are data: one TOML file for each product. Each has a run that shows it, and a control that must hold.
"""

from __future__ import annotations

from collections.abc import Sequence
from importlib.resources import files
from pathlib import Path
from typing import Annotated, Final

import msgspec

from splitbrain.base.errors import UsageError, suggest_name
from splitbrain.harness.campaigns.nightly.campaign import ConfigurationRun, NightlyConfiguration
from splitbrain.plan import Plan

DIRECTORY: Final = Path(str(files("splitbrain.system_under_test") / "anomalies"))
ATTEMPTS: Final = 3
"""The maximum number of runs that try to reproduce an anomaly."""
CONTROLS: Final = 2
"""How many runs of its control must be valid."""
SPARE_CONTROLS: Final = 2
"""How many untested or inconclusive runs of a control are replaced. A violation is never replaced."""


class KnownAnomaly(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One known anomaly.

    Attributes:
        name: Identifies it on the command line.
        title: What happens, as a heading.
        product, version: The product that has the anomaly.
        source: The URL of a publication or a manual page that describes it.
        why: Why it happens, and what the control changes.
        expected: What a run should show, as a sentence.
        finds: Anomaly types (`Anomaly.name`). A run must show one of them; no other violation counts.
        run: The arguments of `splitbrain run` that show it, without a seed.
        control: The arguments for the safe configuration, under the same workload and faults.
        seen, seen_in_control: What these commands showed when they were last run, with the date.
        ci: Whether the integration tests run it for its product.
    """

    name: Annotated[str, msgspec.Meta(pattern=r"^[a-z0-9][a-z0-9.-]*$")]
    title: str
    product: str
    version: str
    source: str
    why: str
    expected: str
    finds: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    run: str
    control: str
    seen: str = "not run yet"
    seen_in_control: str = "not run yet"
    ci: bool = False


class _AnomalyFile(msgspec.Struct, forbid_unknown_fields=True):
    anomaly: list[KnownAnomaly]


def read_entries() -> list[KnownAnomaly]:
    """Read all entries, sorted by product.

    Raises:
        UsageError: A file is broken, or two entries have the same name.
    """
    entries: dict[str, KnownAnomaly] = {}
    for path in sorted(DIRECTORY.glob("*.toml")):
        try:
            content = msgspec.toml.decode(path.read_bytes(), type=_AnomalyFile)
        except msgspec.MsgspecError as error:
            raise UsageError(f"{path} is broken: {error}.") from error
        for entry in content.anomaly:
            if entry.name in entries:
                raise UsageError(f"{path}: two anomalies are called {entry.name!r}. Rename one.")
            entries[entry.name] = entry
    return sorted(entries.values(), key=lambda entry: entry.product)


def select_entries(names: Sequence[str]) -> list[KnownAnomaly]:
    """Return the entries that have one of these names or products. No names select all entries.

    Raises:
        UsageError: A name is unknown.
    """
    entries = read_entries()
    known = {entry.name for entry in entries} | {entry.product for entry in entries}
    for name in names:
        if name not in known:
            raise UsageError(f"There is no known anomaly or product {name!r}.{suggest_name(name, known)}")
    if not names:
        return entries
    return [entry for entry in entries if entry.name in names or entry.product in names]


def build_configurations(entry: KnownAnomaly, run: Plan, control: Plan, controls: int) -> list[NightlyConfiguration]:
    """Build the two configurations of an entry from the plans of its commands. `controls` runs must be valid."""
    attempt = ConfigurationRun(name=entry.name, plan=run, expect="shows", finds=entry.finds)
    safe = ConfigurationRun(name=f"the control of {entry.name}", plan=control, expect="holds")
    return [
        NightlyConfiguration(attempt, runs=ATTEMPTS, enough=1),
        NightlyConfiguration(safe, runs=controls + SPARE_CONTROLS, enough=controls),
    ]
