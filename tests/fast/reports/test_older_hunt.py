"""A hunt that was stored before its report had all of today's fields can still be read."""

import msgspec

from splitbrain.verdicts.hunt import HuntReport

OLDER = """{
    "title": "etcd on docker", "outcome": "violation", "seed": 1, "seconds": 9, "rounds": 1, "decided": 1,
    "outcomes": {"violation": 1}, "operations": 5, "faults": 1, "first_finding_s": 9,
    "findings": [{"anomaly": "lost-write", "guarantee": "durability", "headline": "A write was lost", "sentence": "",
                  "promised": null, "round": 1, "found_s": 9, "means": "", "run": "r", "plan": "p"}],
    "rows": [{"group": "faults", "name": "kill", "drawn": 0, "total": {}, "cells": []}],
    "learned": [], "columns": [], "blind_spots": [], "problems": [], "repeated": 0, "page": ""
}"""


def test_an_older_report_still_names_its_finding_and_its_rows() -> None:
    report = msgspec.json.decode(OLDER, type=HuntReport)
    assert report.headline == "A write was lost"
    assert report.describe_gaps() == ["Faults never drawn: kill."]
