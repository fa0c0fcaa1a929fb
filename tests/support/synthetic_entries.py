"""An entry of the known anomalies that runs in the simulation."""

from __future__ import annotations

from splitbrain.harness.campaigns.nightly import known_anomalies as entries

ENTRY = """
[[anomaly]]
name = "own-writes"
title = "A session misses its writes"
product = "practice"
version = "1"
source = "https://example.org"
why = "Followers lag."
expected = "Reads miss writes."
finds = ["read-your-writes"]
run = "{run}"
control = "{control}"
"""


def write_entry(run: str = "unsafe", control: str = "safe") -> None:
    (entries.DIRECTORY / "practice.toml").write_text(ENTRY.format(run=run, control=control))
