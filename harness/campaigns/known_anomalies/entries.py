"""Reads the known anomalies, which are data: one TOML file for each product."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Final

import msgspec

from splitbrain import system_under_test
from splitbrain.harness.base.errors import UsageError, suggest_name

FOLDER: Final = Path(system_under_test.__file__).with_name("anomalies")


class KnownAnomaly(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One known anomaly.

    Attributes:
        name: Identifies it on the command line and in the store.
        title: What happens, as a heading.
        product, version: What shows it.
        source: The address of a publication or a manual page that describes it.
        why: Why it happens, and what the control changes.
        expected: What a run should show, as a sentence.
        finds: Kinds of anomalies (`Anomaly.name`). A run must show one of them; no other violation counts.
        run: The arguments of `splitbrain run` that show it, without a seed.
        control: The arguments for the safe configuration, under the same workload and faults.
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
    ci: bool = False


class _AnomalyFile(msgspec.Struct, forbid_unknown_fields=True):
    anomaly: list[KnownAnomaly]


def read_entries() -> list[KnownAnomaly]:
    """Read all entries, sorted by product.

    Raises:
        UsageError: A file is broken, or two entries have the same name.
    """
    entries: dict[str, KnownAnomaly] = {}
    for path in sorted(FOLDER.glob("*.toml")):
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
